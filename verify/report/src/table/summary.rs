//! The results of a run on one screen: a row for each topic, and the verdict.

use std::collections::BTreeMap;

use super::terminal::{aligned, right, verdict_cell};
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
pub fn topic_table(rows: &[ModelRow], checks: &[Declared]) -> String {
    topic_table_with(rows, checks, &[])
}

/// Like [`topic_table`], but a topic does not pass if one of its searches is named in `cancelled`.
pub fn topic_table_with(rows: &[ModelRow], checks: &[Declared], cancelled: &[String]) -> String {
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
            topic.title().into(),
            right(rows.len()),
            right(thousands(total(&rows))),
            super::rows::unit_after(total(&rows), first.unit()).into(),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::layout::assert_fits;
    use crate::table::{COMPARED, NOT_COMPARED, Searched, Size, model_table};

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
        assert_fits(&table);
        // A heading, a line for each of six topics, and three sentences.
        assert_eq!(text.lines().count(), 10, "{text}");
    }

    #[test]
    fn the_verdict_counts_each_check_once() {
        let mut rows =
            Vec::from(["threads", "course", "checker"].map(|level| row("broken", level)));
        for row in &mut rows {
            row.breaks("lost");
            row.expect("lost");
        }
        rows.extend(every_kind().0);
        rows[3].sizes = many(1, "thread");
        rows[4].bounds.insert("the search stops".into(), 1);
        for all_kinds in [false, true] {
            let lines = verdict(&rows, all_kinds);
            let first = |line: &String| line.split(' ').next()?.parse::<usize>().ok();
            let sum: usize = lines.iter().filter_map(first).sum();
            assert_eq!(sum, rows.len(), "{lines:#?}");
        }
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
    fn a_topic_with_a_cancelled_search_does_not_pass() {
        let (mut rows, checks) = every_kind();
        let cancelled = [rows.remove(0).name];
        let table = topic_table_with(&rows, &checks, &cancelled);
        let marked = Vec::from_iter(table.lines().filter(|line| line.contains("1 cancelled")));
        assert_eq!(marked.len(), 1, "{table}");
        assert!(marked[0].starts_with(Topic::Lock.title()), "{table}");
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
        assert!(model_table(&rows[..1]).contains("case list"));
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
            "    In each of them, the search stops at a sleep.",
        ];
        assert_eq!(verdict(&rows, false), expected);
        assert!(verdict(&rows[1..], false)[2].starts_with("    Here, the search"));
        rows[0].bounds.insert("time stands still".into(), 7);
        let last = verdict(&rows, false).pop().unwrap();
        assert_eq!(last, "    In 1 of these 2 models, time stands still.");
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
    fn a_serializability_model_says_how_many_executions_it_compared() {
        let mut rows = [row("serializable-a", "threads")];
        assert!(!model_table(&rows).contains("compared"));
        rows[0].goals.insert(COMPARED.into(), 20_000);
        rows[0].bounds.insert(NOT_COMPARED.into(), 7);
        let table = model_table(&rows);
        let counts = "executions: 20,000 compared, 7 exempt, 29,993 already serial";
        assert!(table.contains(counts), "{table}");
        assert!(!is_partial(&rows[0]));
        // The failing execution belongs to none of the three groups.
        rows[0].fail("no serial order explains this race");
        assert!(!model_table(&rows).contains("already serial"));
    }

    #[test]
    fn a_model_with_a_preemption_bound_is_counted_apart() {
        let mut rows = [row("a", "threads"), row("b", "threads")];
        let limit = "the search samples the interleavings";
        rows[1].bounds.insert(limit.into(), 1);
        let expected = [
            "1 of 1 model holds in every interleaving: 50,000 executions, no bound.",
            "1 of 1 model holds within the stated bounds: 50,000 executions.",
            "    Here, the search samples the interleavings.",
        ];
        assert_eq!(verdict(&rows, false), expected);
    }

    #[test]
    fn each_bound_is_claimed_only_for_the_models_that_have_it() {
        let limits = [
            "the search samples the interleavings",
            "the client cannot start all the threads that it wants",
        ];
        let rows = limits.map(|limit| ModelRow {
            bounds: [(limit.into(), 1)].into(),
            ..row("a", "threads")
        });
        let expected = [
            "2 of 2 models hold within the stated bounds: 100,000 executions.",
            "    In 1 of these 2 models, the client cannot start all the threads that it wants.",
            "    In 1 of these 2 models, the search samples the interleavings.",
        ];
        assert_eq!(verdict(&rows, false), expected);
    }

    #[test]
    fn only_a_limit_outside_the_design_makes_a_search_partial() {
        let limits = [
            "the search stops when each racing thread has ended or sleeps",
            "the search runs from one wake-up until its callers have ended or sleep",
            "the search of small nodes covers one phase of a scenario",
            "the threads of a small node run in one order",
            "a fixed sample of random scenarios runs on a small node",
        ];
        let mut rows = limits.map(|limit| ModelRow {
            bounds: [(limit.into(), 1)].into(),
            ..row("a", "threads")
        });
        let expected = [
            "3 of 3 models hold in every interleaving of one phase: 150,000 executions.",
            OUTSIDE_THE_PHASE,
            "1 of 1 model holds in every listed case: 50,000 executions.",
            "1 of 1 model holds in a sample: 50,000 executions.",
        ];
        let checks = [declared("a", Topic::Pairs)];
        assert_eq!(verdict(&rows, false), expected);
        assert!(topic_table(&rows, &checks).contains("passed"));

        for row in &mut rows {
            row.bounds.insert("the node yields".into(), 1);
        }
        let expected = [
            "5 of 5 models hold in the searched part: 250,000 executions.",
            "    In each of them, the node yields.",
        ];
        assert_eq!(verdict(&rows, false), expected);
        assert!(topic_table(&rows, &checks).contains("in part"));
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
