//! Tests the catalogue with the real pages of the planted bugs.

use super::*;
use crate::tests::{assert_stored, root};

/// No diff may depend on paths, comments, indentation or line endings.
#[test]
fn every_change_applies_even_after_unrelated_edits() {
    let source = Source::read(&root()).unwrap();
    let rewritten = |(path, text): (&Path, &str)| {
        let lines = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.starts_with("//"));
        let text = lines
            .map(|line| format!("// New.\r\n\t{line}\r\n"))
            .collect();
        (Path::new("moved").join(path), text)
    };
    let other = Source::of(source.files().map(rewritten));
    let code = |(_, text): (PathBuf, String)| code::of_lines(text.lines()).concat();
    let (bugs, mut errors) = (read(&root()).unwrap(), Vec::new());
    assert!(bugs.len() >= 200, "the catalogue has {} pages", bugs.len());
    for bug in bugs {
        match bug.plant_in(&source) {
            Ok(here) => {
                let there = bug.plant_in(&other).unwrap().into_iter();
                assert!(here.into_iter().map(code).eq(there.map(code)), "{}", bug.id);
            }
            Err(why) => errors.push(why),
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n\n"));
}

#[test]
fn the_pages_of_the_course_show_their_stored_counterexamples() {
    for bug in read(&root()).unwrap() {
        let bless = format!("run `cargo verify bugs {} --exact --bless`", bug.id);
        assert_eq!(bug.picture.is_some(), bug.is_of_course(&root()), "{bless}");
        let Some(mut picture) = bug.picture.clone() else {
            continue;
        };
        let says = bug
            .by_who_draws()
            .map_or(bug.says.clone(), |other| other.says);
        let Some(drawing) = picture.drawing.clone() else {
            assert!(picture.text.contains(&says), "{bless}");
            continue;
        };
        assert!(drawing.says(&says), "{bless}");
        crate::output::layout::assert_fits(&drawing.screen_text());
        picture.text = drawing.text();
        let page = fs::read_to_string(&bug.page).unwrap();
        let page = stored_diagram::with_diagram(&page, &picture.without_line_numbers(), &bug.check);
        assert_stored(&bug.page, &page);
        if bug.id == "M1" {
            assert_stored(
                &root().join("docs/lost-wake-up.svg"),
                &drawing.svg_file("M1"),
            );
        }
    }
}

#[test]
fn every_page_names_a_check_that_misses_its_bug() {
    for bug in read(&root()).unwrap() {
        let compiles = !matches!(bug.check, Check::Compiler(_));
        assert_eq!(!bug.unseen.is_empty(), compiles, "{}", bug.id);
        assert!(
            !bug.checks().any(|check| bug.unseen.contains(check)),
            "{}",
            bug.id
        );
    }
}

#[test]
fn a_bug_counts_once_for_the_first_kind_of_check_that_finds_it() {
    let bug = |id: &str, check: &str| {
        let also = "| also found by | the test `t` of `p --test lab`, which says `s` |";
        let page =
            format!("# {id}: x\r\n| found by | {check} |\n| says | s |\n{also}\n```diff\n@@\n```");
        Bug::parse(Path::new("x.md"), &page)
    };
    assert!(bug("X1", "luck").is_err());
    let bugs = [
        bug("B1", "the model `several`"),
        bug("X1", "the model `one`"),
        bug("X2", "the test `t` of `p --test node`"),
    ];
    let row = |name, sizes: &str| crate::table::ModelRow::new(name, "threads", "", sizes.into());
    let rows = [&row("several", "2 threads"), &row("one", "1 thread")];
    let table = |rows: [&str; 7]| {
        format!(
            "| found by |\n|-|\n| a | {} |\nEnd\n",
            rows.join(" |\n| a | ")
        )
    };
    let counted = table([
        "1 | 1", "1 | 0", "0 | 0", "1 | 0", "0 | 0", "0 | 0", "3 | 1",
    ]);
    assert_eq!(
        with_tally(&table(["9 | 9"; 7]), &bugs.map(Result::unwrap), &rows),
        counted
    );
}
