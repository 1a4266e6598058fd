//! Tests rewriting outdated diffs.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::*;
use crate::catalogue::{self, Bug};

/// In these tests, `|` stands for a line break.
fn lines(text: &str) -> String {
    text.replace('|', "\n") + "\n"
}

fn source(text: &str) -> Source {
    Source::of([("a.rs".into(), lines(text))])
}

#[test]
fn paths_line_numbers_and_context_come_from_the_source() {
    let old = lines("--- a/old.rs|+++ b/old.rs|@@| gone|-b // Old.|+x|+y|@@|-j|@@|-l|+z");
    let new = "--- a/a.rs|+++ b/a.rs|@@ -1,5 +1,6 @@| a|-b // New.|+x|+y| c| d| e|\
               @@ -7,6 +8,5 @@| g| h| i|-j| k|-l|+z";
    let source = source("a|b // New.|c|d|e|f|g|h|i|j|k|l");
    assert_eq!(updated(&old, &source), Ok(lines(new)));
}

#[test]
fn the_context_grows_until_the_place_is_unambiguous() {
    let source = source("first|//|//|//|twice|a|b|c|d|e|f|second|//|//|//|twice");
    let new = "--- a/a.rs|+++ b/a.rs|@@ -11,6 +11,6 @@| f| second| //| //| //|-twice|+x";
    let old = lines("@@| second|-twice|+x");
    assert_eq!(updated(&old, &source), Ok(lines(new)));
}

#[test]
fn only_the_diff_of_a_page_changes_and_only_if_it_applies() {
    let directory = tempfile::tempdir().unwrap();
    let page = directory.path().join("X1-x.md");
    let text = |diff| {
        let table = "| found by | the model `m` |\n| says | s |";
        format!("# X1: x\n\n{table}\n\n```diff\n{}```\n\nEnd\n", lines(diff))
    };
    let update = |code| {
        let bug = Bug::parse(&page, &fs::read_to_string(&page).unwrap()).unwrap();
        bug.update_diff(&source(code))
    };
    fs::write(&page, text("@@|-a|+b")).unwrap();
    // The fence of a doc test must not end the diff.
    assert_eq!(update("/// ```|a"), Ok(true));
    assert_eq!(update("/// ```|a"), Ok(false));
    assert!(update("c").unwrap_err().contains("no longer applies"));
    let new = text("--- a/a.rs|+++ b/a.rs|@@ -1,2 +1,2 @@| /// ```|-a|+b");
    assert_eq!(fs::read_to_string(&page).unwrap(), new);
}

#[test]
fn git_plants_the_same_bugs_with_the_updated_diffs() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let source = Source::read(&root).unwrap();
    let copy = tempfile::tempdir().unwrap();
    let git = |arguments: &[&str]| {
        let mut git = Command::new("git");
        let output = git.current_dir(&copy).args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    git(&["init"]);
    for bug in catalogue::read(&root).unwrap() {
        // Another test reports the diffs that no longer apply.
        let Ok(planted) = bug.plant_in(&source) else {
            continue;
        };
        for (path, _) in &planted {
            let text = fs::read_to_string(root.join(path)).unwrap();
            let path = copy.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text.replace("\r\n", "\n")).unwrap();
        }
        let patch = updated(&bug.diff, &source).expect(&bug.id);
        fs::write(copy.path().join("patch"), patch).unwrap();
        git(&["apply", "--whitespace=nowarn", "patch"]);
        for (path, text) in planted {
            let by_git = fs::read_to_string(copy.path().join(path)).unwrap();
            assert!(by_git.lines().eq(text.lines()), "{}", bug.id);
        }
    }
}
