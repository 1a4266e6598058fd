//! The end of the output: what was not checked, and then one summary of the lecture's election and
//! the small Raft.

use std::collections::BTreeMap;
use std::process::ExitCode;

use biglock_small::SmallNode;
use biglock_small_loom::lecture_result::LectureResult;
use biglock_small_loom::source::{Section, Source};
use biglock_small_loom::support::{AT_REST, NO_SEARCH, OUTCOMES, SAMPLED, locked};
use biglock_small_loom::wording::{Extent, block, many};

use crate::list::{Body, TESTS, Test};
use crate::options::{BUDGET_VARIABLE, Options};
use crate::run::Outcome;
use crate::search::{Depth, ENTERED, LAST_RESORT, Progress};

/// Reports that the tests cannot judge the small Raft, for the reason `why`.
pub(crate) fn print_no_verdict(lecture: Option<LectureResult>, why: &str) -> ExitCode {
    if let Some(lecture) = lecture {
        println!("\n{}", lecture.text);
    }
    println!("\nNo verdict: {}", why.replace('\n', "\n        "));
    ExitCode::from(2)
}

/// `node` is the small Raft's source with the outcomes of its tests, unless none was selected.
pub(crate) fn print(
    lecture: Option<LectureResult>,
    node: Option<(&Source, &[Outcome])>,
    options: &Options,
) -> ExitCode {
    if let Some((source, outcomes)) = node
        && let Some(Outcome {
            test,
            failure: Some(report),
            ..
        }) = outcomes.last()
    {
        println!("{report}\n");
        print_sections(source, false);
        if let Some(lecture) = lecture {
            println!("{}", lecture.text);
        }
        let (name, left) = (test.name, options.tests.len() - outcomes.len());
        println!("Failed: {name}. Later tests without a result: {left}.");
        return ExitCode::FAILURE;
    }

    let (mut blocks, mut is_complete) = (Vec::new(), true);
    if let Some(lecture) = lecture {
        blocks.push(lecture.text);
        is_complete = lecture.is_complete;
    } else if options.has_election {
        blocks.push("The lecture's election has left no result for this summary.".into());
        is_complete = false;
    }
    if let Some((source, outcomes)) = node {
        is_complete &= print_gaps(source, outcomes, options);
        blocks.push(block("The small Raft:", &totals(source, outcomes)));
    }
    let verdict = if !is_complete {
        "Passed in part. The lines above say what was not checked."
    } else if options.tests.len() == TESTS.len() {
        "Passed. `cargo verify` checks the protocol in depth."
    } else {
        "Passed. Only the selected tests have run."
    };
    blocks.push(verdict.into());
    println!("\n{}", blocks.join("\n"));
    ExitCode::SUCCESS
}

/// The small Raft's lines of the summary: one for the models of each extent, one for the other
/// tests, and one for the coverage.
fn totals(source: &Source, outcomes: &[Outcome]) -> Vec<String> {
    let is_model = |it: &&Outcome| matches!(it.test.body, Body::Model(_));
    let (models, others): (Vec<_>, Vec<_>) = outcomes.iter().partition(is_model);
    let mut groups: BTreeMap<Extent, Vec<usize>> = BTreeMap::new();
    for Outcome { progress, .. } in models {
        let extent = extent_of(progress);
        if progress.scenarios > progress.oversized_scenarios {
            groups.entry(extent).or_default().push(progress.executions);
        }
    }
    let mut lines = Vec::new();
    for (extent, executions) in groups {
        lines.push(extent.sentence(executions.len(), "model", executions.iter().sum()));
        if extent == Extent::OnePhase {
            lines.push(
                "    Before and after that phase, the threads run in one fixed order.".into(),
            );
        }
    }
    if !others.is_empty() {
        lines.push(format!(
            "{} without threads passed.",
            many(others.len(), "check")
        ));
    }
    if outcomes.len() == TESTS.len() {
        let (sections, listed) = (source.sections().len(), OUTCOMES.len());
        let entered = sections - source.sections_without(&locked(&ENTERED)).len();
        let reached = listed - unreached(outcomes).len();
        lines.push(format!(
            "Coverage: {entered} of {sections} sections, {reached} of {listed} outcomes."
        ));
    }
    lines
}

fn extent_of(progress: &Progress) -> Extent {
    if !progress.is_complete() {
        return Extent::Partial;
    }
    let extents = progress.limits.iter().map(|limit| extent_with(limit));
    extents.max().unwrap_or(Extent::Complete)
}

/// A limit that is part of a model's design does not make its result partial.
fn extent_with(limit: &str) -> Extent {
    match limit {
        AT_REST => Extent::OnePhase,
        NO_SEARCH => Extent::CaseList,
        SAMPLED => Extent::Sample,
        _ => Extent::Partial,
    }
}

/// Prints each reason why the small Raft passes only in part, and returns whether there is none.
fn print_gaps(source: &Source, outcomes: &[Outcome], options: &Options) -> bool {
    let is_partial = |it: &&Outcome| extent_of(&it.progress) == Extent::Partial;
    let partial = Vec::from_iter(outcomes.iter().filter(is_partial));
    partial.iter().copied().for_each(print_partial);
    if partial
        .iter()
        .any(|it| it.progress.depth != Depth::Complete)
    {
        println!(
            "Each additional critical section multiplies the number of executions.\n\
             To raise the budget of {} executions per model:\n    {BUDGET_VARIABLE}={} cargo \
             verify-small NAME",
            options.budget,
            options.budget.saturating_mul(100)
        );
    }
    let unreached = unreached(outcomes);
    for outcome in &unreached {
        println!("No generated scenario has reached this outcome: {outcome}.");
    }
    let has_all_sections = print_sections(source, outcomes.len() == TESTS.len());
    partial.is_empty() && unreached.is_empty() && has_all_sections
}

fn print_partial(Outcome { test, progress, .. }: &Outcome) {
    let (name, threads) = (test.name, SmallNode::THREADS.len());
    let why = format!("nodes with {threads} threads exceed loom's thread limit here");
    let (all, omitted) = (progress.scenarios, progress.oversized_scenarios);
    if omitted == all {
        return println!("{name} has not run: {why}.");
    }
    let bound = match progress.depth {
        Depth::Complete => String::new(),
        Depth::Preemptions(bound) => format!(" Sampled with a preemption bound of {bound}."),
        Depth::FirstExecutions => format!(" Bound: {LAST_RESORT} executions per scenario."),
    };
    let executions = many(progress.executions, "execution");
    println!("{name} holds in the searched part: {executions}.{bound}");
    if omitted > 0 {
        println!("    Limit: {omitted} scenarios have not run: {why}.");
    }
    if let Some(goal) = progress.missed_goal {
        println!("    Limit: no execution has reached {goal:?}.");
    }
    for limit in &progress.limits {
        if extent_with(limit) == Extent::Partial {
            println!("    Limit: {limit}.");
        }
    }
}

/// The items of `OUTCOMES` that no generated scenario has reached. A run that selects only some of
/// the generated tests does not have to reach them.
fn unreached(results: &[Outcome]) -> Vec<&'static str> {
    let is_generated = |test: &Test| test.name.starts_with("generated::");
    let results = Vec::from_iter(results.iter().filter(|it| is_generated(it.test)));
    if results.len() < TESTS.iter().filter(|it| is_generated(it)).count() {
        return Vec::new();
    }
    let mut unreached = OUTCOMES.to_vec();
    unreached.retain(|outcome| !results.iter().any(|it| it.progress.goals.contains(outcome)));
    unreached
}

/// Names the sections that no test has entered, and returns whether there is none. Unless all tests
/// have run, it names only those that no test can enter.
fn print_sections(source: &Source, has_all_tests: bool) -> bool {
    let mut left = source.sections_without(&locked(&ENTERED));
    left.retain(|it| has_all_tests || !source.is_called(it.function));
    for Section {
        name,
        file,
        line,
        function,
    } in &left
    {
        println!(
            "No test has entered the critical section \"{name}\" in `{function}` \
             ({file}:{line})."
        );
    }
    if !left.is_empty() {
        println!(
            "    Add a new thread to `SmallNode::THREADS`. For other code, add a test: see \
             tests/loom/README.md."
        );
    }
    left.is_empty()
}
