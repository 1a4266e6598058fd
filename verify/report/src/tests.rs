//! Compares the tables, the verdict and the HTML page with stored output, and tests the rules that
//! decide whether a row passes.

use std::fs;
use std::path::{Path, PathBuf};

use crate::diagram::{Act, DEADLOCK, Diagram, Row, Story};
use crate::html::{Report, Scope};
use crate::table::failures::{self, Outcome};
use crate::table::{
    Declared, Failure, Golden, ModelRow, Searched, Size, Topic, model_table, rules, summary,
};

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Asserts that `file` contains `text`. With `BIGLOCK_GOLDEN` set, writes the file first.
#[track_caller]
pub(crate) fn assert_stored(file: &Path, text: &str) {
    if std::env::var_os("BIGLOCK_GOLDEN").is_some() {
        fs::write(file, text).unwrap();
    }
    assert!(
        fs::read_to_string(file).unwrap().lines().eq(text.lines()),
        "{} differs. Run `BIGLOCK_GOLDEN=1 cargo test -p biglock-verify-report`, and read the diff",
        file.display()
    );
}

fn row(name: &str, level: &str, limit: Option<&str>) -> ModelRow {
    ModelRow {
        searched: Searched::of(50_000, (level == "messages").then_some(30)),
        exhausted: level != "simulation",
        bounds: limit.map(|limit| (limit.into(), 7)).into_iter().collect(),
        ..ModelRow::new(name, level, "a < b holds", "2 threads".into())
    }
}

fn deadlock(name: &str, steps: usize) -> ModelRow {
    let rows = vec![Row::Did(0, Act::Sleeps("a leader".into())); steps];
    let drawing = Diagram::new(vec!["task".into()], Story::Threads(rows), DEADLOCK);
    let mut row = row(name, "threads", None);
    row.failure = Some(Failure {
        message: DEADLOCK.into(),
        diagram: Some(drawing.text()),
        drawing: Some(drawing),
    });
    row
}

fn declared(name: &'static str, topic: Topic, rules: &'static [&'static str]) -> Declared {
    Declared {
        name,
        size: Size::Default,
        topic,
        rules,
    }
}

#[test]
fn the_output_of_every_kind_of_check_is_as_stored() {
    let model = |name, limit| row(name, "threads", limit);
    let mut rows = vec![
        model("one-thread", None),
        model("one-phase", Some("the search runs from one wake-up")),
        deadlock("expected", 1),
        deadlock("large", 3),
        deadlock("small", 1),
        model("complete", None),
        model("preemptions", Some("the search samples the interleavings")),
        model("threads", Some("the client cannot start all the threads")),
        model("scenarios", Some("a fixed sample of random scenarios")),
        model("partial", Some("the node yields")),
        row("course", "course", None),
        row("checker", "checker", None),
        row("orders", "messages", Some("crashes")),
        row(&"long_name_".repeat(7), "simulation", None),
    ];
    rows[0].sizes = "1 thread".into();
    rows[1].goals.insert("a node wins".into(), 20_000);
    rows[2].expect("deadlock");
    let topic = |row: &ModelRow| match (&row.name[..], &row.level[..]) {
        ("large" | "small", _) => Topic::Elections,
        ("partial", _) => Topic::Pairs,
        ("expected", _) | (_, "course") => Topic::Course,
        (_, "checker") => Topic::Checker,
        (_, "messages") => Topic::Orders,
        _ => Topic::Lock,
    };
    let searches = rows.iter().filter(|row| row.is_search());
    let checks =
        Vec::from_iter(searches.map(|row| declared(row.name.clone().leak(), topic(row), &[])));
    let outcomes = Vec::from_iter(rows.iter().cloned().map(Outcome::from));
    let stored = Golden::parse("complete 9\ngone 1\nlarge 1");
    let parts = [
        summary::topic_table(&rows, &checks, &["orders".into()]),
        summary::verdict(&rows, false).join("\n"),
        model_table(&rows),
        summary::verdict(&rows, true).join("\n"),
        failures::text(&outcomes, false, failures::verify_command).unwrap(),
        stored.note(&rows, |name| name != "gone").unwrap(),
        serde_json::to_string_pretty(&[&rows[1], &rows[12]]).unwrap(),
    ];
    assert_stored(
        &root().join("verify/report/data/results.txt"),
        &(parts.join("\n\n") + "\n"),
    );
}

#[test]
fn a_row_fails_unless_its_search_ended_as_declared() {
    let passes = |mut row: ModelRow, change: fn(&mut ModelRow)| {
        change(&mut row);
        row.judge();
        row.passed()
    };
    let holds = || row("a", "threads", None);
    assert!(!passes(holds(), |row| row.exhausted = false));
    assert!(!passes(holds(), |row| row.goals = [("a goal".into(), 0)].into()));
    assert!(!passes(holds(), |row| row.expect("deadlock")));
    assert!(passes(deadlock("a", 1), |row| row.expect("deadlock")));
    assert!(!passes(deadlock("a", 1), |row| row.expect("two leaders")));
    let mut crashed = holds();
    crashed.fail("the process ended without a result: deadlock");
    assert!(!passes(crashed, |row| row.expect("deadlock")));
}

#[test]
fn only_the_counts_of_passing_rows_are_stored_and_compared() {
    let mut rows = [row("a", "threads", None), deadlock("b", 1)];
    let mut counts = Golden::parse("a 1\nb 2\ngone 3\n");
    counts.bless(&rows, |name| name != "gone");
    assert_eq!(counts.print(), "a 50000\nb 2\n");
    Golden::parse("a 1").compare(&mut rows);
    assert!(!rows[0].passed());
}

#[test]
fn a_wrong_declaration_of_rules_is_an_error() {
    for (name, ids, error) in [
        ("a", &[][..], "a must name the rules"),
        ("a", &["absent"], "has no rule absent"),
        ("a", &["lock-1"], "no model or exploration checks lock-2"),
        ("a-deep", &["lock-1"], "exactly the deep checks"),
    ] {
        let found = rules::listing(&[declared(name, Topic::Lock, ids)]).unwrap_err();
        assert!(found.contains(error), "{found}");
    }
}

#[test]
fn a_report_draws_its_failures_and_replaces_only_its_own_files() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    fs::write(at("logo.svg"), "<svg/>").unwrap();
    let report = Report::begin(dir.path(), "cargo verify").unwrap();
    let rows = [row("good", "threads", None), deadlock("bad", 1)];
    report.models(&rows, &Scope::default()).unwrap();
    let page = fs::read_to_string(report.page()).unwrap();
    for part in [
        "Failed: <a href=\"#bad",
        "1 of 2 models hold",
        "a &lt; b",
        "<svg",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
    assert!(at("bad.svg").exists());
    Report::begin(dir.path(), "").unwrap();
    assert!(!at("bad.svg").exists() && at("logo.svg").exists());

    fs::write(at("index.html"), "my own page").unwrap();
    let error = Report::begin(dir.path(), "").unwrap_err();
    assert!(error.contains("choose another directory"), "{error}");
    assert_eq!(fs::read_to_string(at("index.html")).unwrap(), "my own page");
}
