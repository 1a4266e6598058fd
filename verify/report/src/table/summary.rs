//! The results of a run on one screen: a row for each topic, and the verdict.

use std::collections::BTreeMap;

use super::terminal::{aligned, right, verdict_cell};
use super::{Declared, ModelRow, Topic};
use crate::output::words::{many, that_hold, thousands};

fn total(rows: &[&ModelRow]) -> u64 {
    rows.iter().map(|row| row.searched.count()).sum()
}

/// The table with one row for each topic. The samples of the simulator are not among `checks`.
pub fn topic_table(rows: &[ModelRow], checks: &[Declared]) -> String {
    let mut topics: BTreeMap<Topic, Vec<&ModelRow>> = BTreeMap::new();
    for row in rows {
        let check = checks.iter().find(|check| check.name == row.name);
        let topic = check.map_or(Topic::Simulator, |check| check.topic);
        topics.entry(topic).or_default().push(row);
    }
    let cells = topics.into_iter().map(|(topic, rows)| {
        let first = rows[0];
        let failed = rows.iter().filter(|row| !row.passed()).count();
        let result = match failed {
            1.. => format!("{failed} FAILED"),
            0 if first.is_sample() => "sampled".into(),
            0 if rows.iter().any(|row| row.found.is_some()) => "as expected".into(),
            0 if rows.iter().any(|row| row.has_limits()) => "in part".into(),
            0 => "exhausted".into(),
        };
        let seconds: f64 = rows.iter().map(|row| row.seconds).sum();
        vec![
            topic.title().into(),
            right(rows.len()),
            right(thousands(total(&rows))),
            super::rows::unit_after(total(&rows), first.unit()).into(),
            verdict_cell(&result, failed == 0),
            right(format!("{seconds:.1}")),
        ]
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

/// One sentence for the complete searches with several threads, which ends with `end`, one for
/// those with one thread, and one for the others, with their limits. `what` names a row.
pub fn of_threads(rows: &[&ModelRow], what: &str, end: &str) -> Vec<String> {
    let (limited, whole): (Vec<&ModelRow>, Vec<&ModelRow>) =
        rows.iter().partition(|row| row.has_limits());
    let (one, several): (Vec<&ModelRow>, Vec<&ModelRow>) =
        whole.iter().partition(|row| row.has_one_thread());
    let mut limits: BTreeMap<&str, u64> = BTreeMap::new();
    for limit in limited.iter().flat_map(|row| row.bounds.keys()) {
        *limits.entry(limit).or_default() += 1;
    }
    let single = format!("one-thread {what}");
    let sentences = [
        sentence(&several, what, "in every interleaving", "execution", end),
        sentence(&one, &single, "in every listed case", "execution", ""),
        sentence(&limited, what, "in the searched part", "execution", ""),
    ];
    let limits = (limits.into_iter()).map(|(limit, rows)| format!("    In {rows}, {limit}."));
    sentences.into_iter().flatten().chain(limits).collect()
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
    use crate::table::{Searched, Size, model_table};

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

    fn declared(name: &'static str, topic: Topic) -> Declared {
        let (size, rules) = (Size::Default, &[][..]);
        Declared {
            name,
            size,
            topic,
            rules,
        }
    }

    fn every_kind() -> (Vec<ModelRow>, [Declared; 6]) {
        let checks = [
            ("lock-a", "threads", Topic::Lock),
            ("promises", "threads", Topic::Lock),
            ("votes-a", "threads", Topic::Elections),
            ("course-a", "course", Topic::Course),
            ("checker-a", "checker", Topic::Checker),
            (
                "orders-joining-by-snapshot-small",
                "messages",
                Topic::Orders,
            ),
        ];
        let mut rows = Vec::from(checks.map(|(name, level, _)| row(name, level)));
        rows.push(row(&"long_name_".repeat(7), "simulation"));
        (rows, checks.map(|(name, _, topic)| declared(name, topic)))
    }

    #[test]
    fn the_summary_has_every_check_and_fits_a_screen() {
        let (rows, checks) = every_kind();
        let table = topic_table(&rows, &checks);
        let checks = |line: &str| line.split(' ').find_map(|word| word.parse::<usize>().ok());
        assert_eq!(table.lines().filter_map(checks).sum::<usize>(), rows.len());
        let is_marked = |line: &str| line.starts_with("simulator") && line.contains("sampled");
        assert!(table.lines().any(is_marked), "{table}");
        let text = format!("{table}\n{}", verdict(&rows, false).join("\n"));
        assert_fits(&text);
        // A heading, a line for each of six topics, and two sentences.
        assert_eq!(text.lines().count(), 9, "{text}");
    }

    #[test]
    fn a_failure_shows_in_its_topic() {
        let mut rows = [row("udp-a", "threads"), row("udp-b", "threads")];
        rows[1].fail("lost");
        let checks = ["udp-a", "udp-b"].map(|name| declared(name, Topic::Transport));
        assert!(topic_table(&rows, &checks).contains("1 FAILED"));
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
    fn a_search_that_stops_early_is_counted_apart_with_its_limit() {
        let mut rows = ["pairs-a", "pairs-b", "votes"].map(|name| row(name, "threads"));
        for row in &mut rows[..2] {
            row.bounds.insert("the search stops at a sleep".into(), 7);
        }
        let expected = [
            "1 of 1 model holds in every interleaving: 50,000 executions, no bound.",
            "2 of 2 models hold in the searched part: 100,000 executions.",
            "    In 2, the search stops at a sleep.",
        ];
        assert_eq!(verdict(&rows, false), expected);
        let page = crate::html::of_models(&rows, &Default::default());
        assert!(page.contains(expected[1]) && !page.contains("without bounds"));
        for text in [
            page,
            model_table(&rows),
            serde_json::json!(rows).to_string(),
        ] {
            assert!(text.contains("stops at a sleep"), "{text}");
        }
    }

    #[test]
    fn the_full_table_fits_and_breaks_no_name() {
        let (rows, _) = every_kind();
        let table = model_table(&rows);
        assert_fits(&table);
        assert!(rows.iter().all(|row| table.contains(&row.name)));
        assert_eq!(table.matches("property").count(), 9 * rows.len());
    }
}
