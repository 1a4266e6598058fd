//! The results of a run on one screen: a row for each topic, and the verdict.

use super::ModelRow;
use super::terminal::{aligned, right, verdict_cell};
use crate::output::words::{many, that_hold, thousands};

/// The topic of every check that no other one has.
const OTHER: &str = "other models";

/// The topics in the order of the table, with the levels of their checks or, for models of threads,
/// the first words of their names.
const TOPICS: [(&str, &[&str]); 15] = [
    (
        "lock and waiting callers",
        &["lock", "promises", "futures", "watching"],
    ),
    ("elections", &["votes", "campaign", "cluster", "leading"]),
    (
        "commits and reads",
        &[
            "proposing",
            "replicating",
            "durable",
            "pausing",
            "reading",
            "reads",
            "confirming",
        ],
    ),
    ("snapshots", &["installing", "files"]),
    (
        "members and transfers",
        &["members", "promoting", "transferring"],
    ),
    ("start and shutdown", &["started", "shutdown"]),
    ("sessions and limits", &["sessions", "values"]),
    ("storage", &["storage", "degraded", "state"]),
    ("transport", &["udp", "local"]),
    ("pairs of operations", &["pairs"]),
    (OTHER, &[]),
    ("message orders", &["messages"]),
    ("simulator", &["simulation"]),
    ("programs of the course", &["course"]),
    ("the checker itself", &["checker"]),
];

fn topic(row: &ModelRow) -> &'static str {
    let key = match &row.level[..] {
        "threads" => row.name.split('-').next().unwrap_or_default(),
        level => level,
    };
    let known = TOPICS.iter().find(|(_, keys)| keys.contains(&key));
    known.map_or(OTHER, |(topic, _)| topic)
}

fn total(rows: &[&ModelRow]) -> u64 {
    rows.iter().map(|row| row.searched.count()).sum()
}

/// The table with one row for each topic.
pub fn topic_table(rows: &[ModelRow]) -> String {
    let cells = TOPICS.iter().filter_map(|&(name, _)| {
        let rows: Vec<&ModelRow> = rows.iter().filter(|row| topic(row) == name).collect();
        let first = rows.first()?;
        let failed = rows.iter().filter(|row| !row.passed()).count();
        let result = match failed {
            1.. => format!("{failed} FAILED"),
            0 if first.is_sample() => "sampled".into(),
            0 if rows.iter().any(|row| row.found.is_some()) => "as expected".into(),
            0 => "exhausted".into(),
        };
        let seconds: f64 = rows.iter().map(|row| row.seconds).sum();
        Some(vec![
            name.into(),
            right(rows.len()),
            right(thousands(total(&rows))),
            super::rows::unit_after(total(&rows), first.unit()).into(),
            verdict_cell(&result, failed == 0),
            right(format!("{seconds:.1}")),
        ])
    });
    aligned(
        &["topic", "checks", "searched", "", "result", "seconds"],
        cells,
    )
    .join("\n")
}

/// How many of these rows hold, as a sentence. `None` without rows.
fn sentence(rows: &[&ModelRow], what: &str, how: &str, unit: &str, end: &str) -> Option<String> {
    let passed = rows.iter().filter(|row| row.passed()).count();
    let (all, size) = (that_hold(rows.len(), what), many(total(rows), unit));
    (!rows.is_empty()).then(|| format!("{passed} of {all} {how}: {size}{end}."))
}

/// One sentence for the rows with several threads, which ends with `end`, and one for those with
/// one thread. `what` names a row.
pub fn of_threads(rows: &[&ModelRow], what: &str, end: &str) -> Vec<String> {
    let (one, several): (Vec<&ModelRow>, Vec<&ModelRow>) =
        rows.iter().partition(|row| row.has_one_thread());
    let single = format!("one-thread {what}");
    let sentences = [
        sentence(&several, what, "in every interleaving", "execution", end),
        sentence(&one, &single, "in every listed case", "execution", ""),
    ];
    sentences.into_iter().flatten().collect()
}

/// The sentences for the models and for the explorations. With `all_kinds`, also for the others.
pub fn verdict(rows: &[ModelRow], all_kinds: bool) -> Vec<String> {
    let of = |level: &str| -> Vec<&ModelRow> {
        let is_counted = |row: &&ModelRow| row.level == level && row.found.is_none();
        rows.iter().filter(is_counted).collect()
    };
    let mut lines = of_threads(&of("threads"), "model", ", no bound");
    let how = "within the stated bounds";
    lines.extend(sentence(&of("messages"), "exploration", how, "state", ""));
    if all_kinds {
        lines.extend(of_threads(&of("course"), "good program", ""));
        let samples = of("simulation");
        lines.extend(sentence(
            &samples,
            "simulated test",
            "in a sample",
            "run",
            "",
        ));
    }
    let found = rows.iter().filter(|row| row.found.is_some()).count();
    if all_kinds && found > 0 {
        lines.push(format!("{} found.", many(found as u64, "expected failure")));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::layout::assert_fits;
    use crate::table::{Searched, model_table};

    fn row(name: &str, level: &str) -> ModelRow {
        ModelRow {
            searched: Searched::of(50_000, (level == "messages").then_some(30)),
            exhausted: level != "simulation",
            seconds: 12.3,
            ..ModelRow::new(
                name,
                level,
                &"a long property ".repeat(9),
                "4 threads".into(),
            )
        }
    }

    fn every_topic() -> Vec<ModelRow> {
        let keys = TOPICS[..8].iter().flat_map(|(_, keys)| *keys);
        let mut rows: Vec<ModelRow> = keys
            .map(|key| row(&format!("{key}-a"), "threads"))
            .collect();
        rows.extend((0..100).map(|n| row(&format!("new{n}-a"), "threads")));
        rows.extend(["course", "checker"].map(|level| row(level, level)));
        rows.push(row("orders-joining-by-snapshot-small", "messages"));
        rows.push(row(&"long_name_".repeat(7), "simulation"));
        rows
    }

    #[test]
    fn the_summary_has_every_check_and_fits_a_screen() {
        let rows = every_topic();
        let table = topic_table(&rows);
        let checks = |line: &str| line.split(' ').find_map(|word| word.parse::<usize>().ok());
        assert_eq!(table.lines().filter_map(checks).sum::<usize>(), rows.len());
        let is_marked = |line: &str| line.starts_with("simulator") && line.contains("sampled");
        assert!(table.lines().any(is_marked), "{table}");
        let text = format!("{table}\n{}", verdict(&rows, false).join("\n"));
        assert_fits(&text);
        // The rest of 30 lines is for cargo, progress, coverage and notes.
        assert!(text.lines().count() <= 16, "{text}");
    }

    #[test]
    fn a_failure_shows_in_its_topic() {
        let mut rows = [row("udp-a", "threads"), row("udp-b", "threads")];
        rows[1].fail("lost");
        assert!(topic_table(&rows).contains("1 FAILED"));
        assert!(verdict(&rows, false)[0].starts_with("1 of 2 models hold"));
    }

    #[test]
    fn models_with_one_thread_are_counted_apart() {
        let mut rows = ["udp-a", "udp-b", "udp-c"].map(|name| row(name, "threads"));
        rows[0].sizes = many(1, "thread");
        let expected = [
            "2 of 2 models hold in every interleaving: 100,000 executions, no bound.",
            "1 of 1 one-thread model holds in every listed case: 50,000 executions.",
        ];
        assert_eq!(verdict(&rows, false), expected);
        assert_eq!(verdict(&rows[..1], false), expected[1..]);
    }

    #[test]
    fn the_full_table_fits_and_breaks_no_name() {
        let rows = every_topic();
        let table = model_table(&rows);
        assert_fits(&table);
        assert!(rows.iter().all(|row| table.contains(&row.name)));
        assert_eq!(table.matches("property").count(), 9 * rows.len());
    }
}
