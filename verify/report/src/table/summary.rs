//! The results of a run on one screen: a row for each topic, and the verdict.

use std::collections::BTreeMap;

use super::terminal::{aligned, left, right, verdict_cell};
use super::{Declared, Extent, ModelRow, Topic};
use crate::output::words::{many, that_hold, thousands};

const OUTSIDE_THE_PHASE: &str =
    "    Before and after that phase, the threads run in one fixed order.";

fn total(rows: &[&ModelRow]) -> u64 {
    rows.iter().map(|row| row.searched.count()).sum()
}

/// Whether this search covered less than it was designed to. The run then reports "Passed in part".
pub fn is_partial(row: &ModelRow) -> bool {
    row.found.is_none() && Extent::of(row) == Extent::Partial
}

/// Formats the summary table, with one line per topic. `checks` gives each search's topic. A row
/// that is not listed in `checks` is counted as a simulator test.
///
/// A topic does not pass if one of its searches is named in `cancelled`.
pub fn topic_table(rows: &[ModelRow], checks: &[Declared], cancelled: &[String]) -> String {
    let topic_of = |name: &str| {
        let check = checks.iter().find(|check| check.name == name);
        check.map_or(Topic::Simulator, |check| check.topic)
    };
    let mut topics: BTreeMap<Topic, Vec<&ModelRow>> = BTreeMap::new();
    for row in rows {
        topics.entry(topic_of(&row.name)).or_default().push(row);
    }
    let cells = topics.into_iter().map(|(topic, rows)| {
        let first = rows[0];
        let failed = rows.iter().filter(|row| !row.passed()).count();
        let cancelled = cancelled
            .iter()
            .filter(|name| topic_of(name) == topic)
            .count();
        let result = match failed {
            1.. => format!("{failed} FAILED"),
            0 if cancelled > 0 => format!("{cancelled} cancelled"),
            0 if first.is_sample() => "sampled".into(),
            0 if rows.iter().any(|row| is_partial(row)) => "in part".into(),
            0 if rows.iter().any(|row| row.found.is_some()) => "as expected".into(),
            0 => "passed".into(),
        };
        let seconds: f64 = rows.iter().map(|row| row.seconds).sum();
        vec![
            left(topic.title()),
            right(rows.len()),
            right(thousands(total(&rows))),
            left(super::rows::unit_after(total(&rows), first.unit())),
            verdict_cell(&result, failed == 0 && cancelled == 0),
            right(format!("{seconds:.1}")),
        ]
    });
    aligned(
        &["topic", "checks", "searched", "", "result", "seconds"],
        cells,
    )
    .join("\n")
}

/// Builds a sentence like "2 of 3 models hold in every interleaving: 500 executions." Returns
/// `None` if `rows` is empty.
fn sentence(rows: &[&ModelRow], what: &str, how: &str, unit: &str, end: &str) -> Option<String> {
    let passed = rows.iter().filter(|row| row.passed()).count();
    let (all, size) = (that_hold(rows.len(), what), many(total(rows), unit));
    (!rows.is_empty()).then(|| format!("{passed} of {all} {how}: {size}{end}."))
}

/// Returns the lines of the verdict on loom searches. Groups the rows by how complete their
/// searches were, and writes one sentence per group. Also lists the limits of the bounded and the
/// partial searches.
///
/// `what` is the noun for a row, such as "model". `caveat` is a clause that limits the claim of
/// every sentence. `end` is appended to the sentence about the complete searches.
pub fn of_threads(rows: &[&ModelRow], what: &str, caveat: &str, end: &str) -> Vec<String> {
    let mut groups: BTreeMap<Extent, Vec<&ModelRow>> = BTreeMap::new();
    for row in rows {
        groups.entry(Extent::of(row)).or_default().push(row);
    }
    let (mut lines, single) = (Vec::new(), format!("one-thread {what}"));
    for (extent, rows) in groups {
        let (noun, end) = match extent {
            Extent::Complete => (what, end),
            Extent::CaseList if !rows.iter().any(|row| row.has_limits()) => (&single[..], ""),
            _ => (what, ""),
        };
        let how = format!("{}{caveat}", extent.phrase());
        lines.extend(sentence(&rows, noun, &how, "execution", end));
        match extent {
            Extent::OnePhase => lines.push(OUTSIDE_THE_PHASE.into()),
            Extent::Bounded | Extent::Partial => lines.extend(reasons(&rows, extent, what)),
            _ => {}
        }
    }
    lines
}

/// Lists the limits that give these searches their `extent`, with one indented line per limit.
fn reasons(rows: &[&ModelRow], extent: Extent, what: &str) -> Vec<String> {
    let mut limits: BTreeMap<&str, usize> = BTreeMap::new();
    for limit in rows.iter().flat_map(|row| row.bounds.keys()) {
        if Extent::with_limit(limit) == extent {
            *limits.entry(limit).or_default() += 1;
        }
    }
    let lines = limits.into_iter().map(|(limit, count)| match rows.len() {
        1 => format!("    Here, {limit}."),
        all if count == all => format!("    In each of them, {limit}."),
        all => format!("    In {count} of these {all} {what}s, {limit}."),
    });
    lines.collect()
}

/// Returns the lines of a run's verdict, in which every row is counted exactly once. Thread models
/// and explorations get their own sentences. The other kinds of check share one sentence, unless
/// `all_kinds` is set.
pub fn verdict(rows: &[ModelRow], all_kinds: bool) -> Vec<String> {
    let of = |level: &str| -> Vec<&ModelRow> {
        let is_counted = |row: &&ModelRow| row.level == level && row.found.is_none();
        rows.iter().filter(is_counted).collect()
    };
    let mut lines = of_threads(&of("threads"), "model", "", ", no bound");
    let how = Extent::Bounded.phrase();
    lines.extend(sentence(&of("messages"), "exploration", how, "state", ""));
    let [course, checker, samples] = ["course", "checker", "simulation"].map(of);
    let found = Vec::from_iter(rows.iter().filter(|row| row.found.is_some()));
    if !all_kinds {
        lines.extend(others([
            (&course, "good program", " of the course"),
            (&checker, "check", " of the checker"),
            (&samples, "simulated test", " with fixed seeds"),
            (&found, "expected failure", ""),
        ]));
        return lines;
    }
    lines.extend(of_threads(&course, "good program", "", ""));
    lines.extend(sentence(
        &checker,
        "check",
        "for the checker",
        "execution",
        "",
    ));
    lines.extend(sentence(
        &samples,
        "simulated test",
        Extent::Sample.phrase(),
        "run",
        "",
    ));
    if !found.is_empty() {
        lines.push(format!(
            "{} found.",
            many(found.len() as u64, "expected failure")
        ));
    }
    lines
}

/// Summarises in one sentence the checks that get no sentence of their own in the verdict. Each
/// element of `kinds` holds the rows of one kind of check, a noun to pluralise, and a suffix such
/// as " of the course".
fn others(kinds: [(&[&ModelRow], &str, &str); 4]) -> Option<String> {
    let rows = || kinds.iter().flat_map(|(rows, ..)| *rows);
    let (passed, all) = (rows().filter(|row| row.passed()).count(), rows().count());
    let present = kinds.iter().filter(|(rows, ..)| !rows.is_empty());
    let parts = present.map(|(rows, what, of)| many(rows.len() as u64, what) + of);
    let (checks, parts) = (
        many(all as u64, "other check"),
        Vec::from_iter(parts).join(", "),
    );
    (all > 0).then(|| format!("{passed} of {checks} passed: {parts}."))
}
