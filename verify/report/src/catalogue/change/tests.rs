//! Tests applying a diff to source code that has changed since the diff was made.

use super::*;

/// A diff without paths or line numbers. `|` separates the lines of a hunk.
fn diff(hunks: &[&str]) -> String {
    let hunk = |hunk: &&str| format!("@@\n{}\n", hunk.replace('|', "\n"));
    hunks.iter().map(hunk).collect()
}

/// Applies the hunks to the files `0.rs`, `1.rs` and so on. Returns `path: content` for each
/// changed one.
fn planted(hunks: &[&str], files: &[&str]) -> Result<Vec<String>, String> {
    let file =
        |(nth, text): (usize, &&str)| (format!("{nth}.rs").into(), text.replace('|', "\n") + "\n");
    let source = Source::of(files.iter().enumerate().map(file));
    let shown = |(path, text): (PathBuf, String)| {
        format!("{}: {}", path.display(), text.trim_end().replace('\n', "|"))
    };
    Ok(apply(&diff(hunks), &source)?
        .into_iter()
        .map(shown)
        .collect())
}

#[track_caller]
fn assert_planted(hunks: &[&str], files: &[&str], expected: &[&str]) {
    assert_eq!(planted(hunks, files).unwrap(), expected);
}

#[track_caller]
fn assert_refused(hunks: &[&str], files: &[&str], parts: &[&str]) {
    let error = planted(hunks, files).unwrap_err();
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
}

#[test]
fn removed_lines_that_occur_once_need_neither_path_nor_context() {
    let hunk = [" a();|-b();|+new();| c();"];
    assert_planted(&hunk, &["a();|c();", "x();|b();"], &["1.rs: x();|new();"]);
}

#[test]
fn comments_indentation_and_wrapping_play_no_part() {
    let hunk = ["-// Former words.|-b(one, two);|-c(); // Why.|+new();"];
    for (file, expected) in [
        ("b(one, two);|c();", "0.rs: new();"),
        (
            "// New.|\t b(one, two); // New.||/* New. */|  c();",
            "0.rs: // New.|new();",
        ),
        ("b(|    one,|    two,|);|c();|d();", "0.rs: new();|d();"),
    ] {
        assert_planted(&hunk, &[file], &[expected]);
    }
}

#[test]
fn a_comment_or_a_part_of_a_line_or_another_string_is_no_place() {
    let files = [
        "// b(\"x y\");",
        "ab(\"x y\");",
        "b(\"x y\"); c();",
        "b(\"xy\");",
    ];
    let parts = ["`b(\"x y\");`", "fits nowhere", "`git diff`"];
    assert_refused(&["-b(\"x y\");"], &files, &parts);
}

#[test]
fn the_context_decides_between_several_places() {
    let hunk = [" a();|-b();|+new();| c();"];
    let other = "x();|b();|y();";
    assert_planted(
        &hunk,
        &[other, "a();|b();|z();"],
        &["1.rs: a();|new();|z();"],
    );
    assert_planted(
        &hunk,
        &[other, "a();|z();|b();"],
        &["1.rs: a();|z();|new();"],
    );
    assert_planted(
        &hunk,
        &["b();|a();|b();|c();"],
        &["0.rs: b();|a();|new();|c();"],
    );
}

#[test]
fn ambiguity_is_an_error_with_the_places_and_the_remedy() {
    let hunk = [" a();|-b();| }"];
    let parts = ["ambiguous", "`b();`", "0.rs:2, 1.rs:3", "lines of context"];
    assert_refused(&hunk, &["a();|b();|}", "// c|a();|b();|}"], &parts);
    // A bracket alone decides nothing.
    assert_refused(&hunk, &["x();|b();|}", "y();|z();|b();"], &parts);
    assert_refused(&hunk, &["b();"; 10], &["7.rs:1, and 2 more"]);
}

#[test]
fn the_context_places_an_insertion() {
    let hunk = [" a();| // Former.|+new();| b();"];
    for (file, expected) in [
        ("a();|/// New.|b();", "0.rs: a();|new();|/// New.|b();"),
        ("a();|x();", "0.rs: a();|new();|x();"),
        ("//! Title.|b();", "0.rs: //! Title.|new();|b();"),
    ] {
        assert_planted(&hunk, &[file], &[expected]);
    }
    assert_planted(&hunk, &["a();", "a();|b();"], &["1.rs: a();|new();|b();"]);
    assert_refused(&hunk, &["a();|x();|b();"], &["ambiguous", "0.rs:2, 0.rs:3"]);
    assert_refused(&hunk, &["x();"], &["insertion of `new();`", "fits nowhere"]);
    let long = [" a();| b();|+new();| c();| d();"];
    assert_refused(&long, &["x();|b();|y();"], &["fits nowhere"]);
}

#[test]
fn hunks_and_their_parts_can_move_to_other_files_and_change_their_order() {
    let hunks = ["-a();|+one();| b();|-c();|+two();", "-d();|+three();"];
    let expected = ["0.rs: three();|one();", "2.rs: two();"];
    assert_planted(&hunks, &["d();|a();", "b();", "c();"], &expected);
}

#[test]
fn a_removed_item_takes_its_documentation_along() {
    let file = ["impl A {|/// New|/// words.|fn b() {}|}"];
    assert_planted(&["-fn b() {}"], &file, &["0.rs: impl A {|}"]);
}

#[test]
fn two_edits_of_the_same_line_are_an_error() {
    let hunks = ["-a();|+one();", "-a();|+two();"];
    assert_refused(&hunks, &["a();"], &["overlaps", "0.rs:1"]);
}

#[test]
fn a_line_without_a_sign_is_an_error() {
    assert_refused(&["-a();|b();"], &["a();"], &["`b();` is no line of a hunk"]);
}

#[test]
fn a_diff_must_change_code() {
    for hunk in ["-// One.|+// Two.| a();", "-a();|+  a(); // Why."] {
        assert_refused(&[hunk], &["a();"], &["changes no code"]);
    }
    let new_file = "--- /dev/null\n+++ b/new.rs\n@@ -0,0 +1,1 @@\n+a();\n";
    let error = apply(new_file, &Source::of([])).unwrap_err();
    assert!(error.contains("only changes files"), "{error}");
}
