//! The coverage parts of the HTML report: which critical sections were reached, which simulations
//! ran, the results for each rule, and what was not checked.

use std::path::Path;

use maud::{Html, html};

use super::bug_list;
use super::elements::{linked, markdown};
use super::scope::{Scope, not_run};
use crate::output::words::{many, thousands};
use crate::table::ModelRow;
use crate::table::rules::{self, Entry, Limit};

/// Renders the "Coverage" and "Simulator" sections. Each is omitted if its checks did not run.
pub(super) fn sites_and_samples(rows: &[ModelRow]) -> Html {
    let samples: Vec<&ModelRow> = rows.iter().filter(|row| row.is_sample()).collect();
    let passed = samples.iter().filter(|row| row.passed()).count();
    let runs = samples.iter().map(|row| row.searched.count()).sum();
    html! {
        @if let Some(row) = rows.iter().find(|row| row.level == "coverage") {
            h2 { "Coverage" }
            p {
                "In the library source, this run's models reach " (row.sizes) ". "
                code { "cargo verify --coverage" } " lists them."
            }
        }
        @if !samples.is_empty() {
            h2 { "Simulator (sampled)" }
            p {
                (passed) " of " (many(samples.len() as u64, "test")) " passed with fixed seeds: "
                (many(runs, "run")) ". This is a sample, not a proof."
            }
        }
    }
}

/// Renders the "Results by rule" section, or nothing if `scope` has no rules.
pub(super) fn by_rule(rows: &[ModelRow], scope: &Scope) -> Html {
    let entries = rules::by_rule(&scope.rules, rows);
    html! {
        @if !entries.is_empty() {
            h2 id="rules" { "Results by rule" }
            p {
                (markdown(&rules::summary(&entries), true)) ". The file " code { "verify/report/data/rules.json" } " defines \
                    the rules, and each model declares which ones it checks. The numbers are from \
                    this run. Tests and planted bugs run separately: " code { "cargo test" } ", " code { "cargo verify bugs" } "."
            }
            @for entry in &entries { (rule(entry, scope)) }
        }
    }
}

fn rule(entry: &Entry<'_>, scope: &Scope) -> Html {
    let verdict = entry.verdict();
    let class = match verdict {
        "holds" => "good",
        "FAILED" => "wrong",
        _ => "quiet",
    };
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    html! {
        details.rule id={ "rule-" (entry.rule.id) } open=[(verdict == "FAILED").then_some("open")] {
            summary {
                span.title { b { (entry.rule.says) } }
                span.how { (entry.rule.id) ", " span.(class) { (verdict) } }
            }
            p.quiet { (entry.rule.from) }
            @if !entry.rows.is_empty() {
                table.checks {
                    thead { tr { th { "model" } th { "property" } th.number { "searched" } th { "exhausted" } th.number { "seconds" } } }
                    tbody { @for row in &entry.rows { (line(row)) } }
                }
            }
            @if !entry.rule.bugs.is_empty() {
                p { "Planted bugs that break this rule, which the checks must find: " (bug_list::named(&entry.rule.bugs, scope)) "." }
            }
            @if !entry.rule.tests.is_empty() {
                p { "Tests: "
                    @for (nth, file) in entry.rule.tests.iter().enumerate() {
                        @if nth > 0 { ", " }
                        @if let Some(n) = rules::tests_in(root, file) { (many(n, "test")) " in " }
                        code { (file) }
                    }
                    "."
                }
            }
        }
    }
}

fn line(row: &ModelRow) -> Html {
    let class = if row.passed() { "good" } else { "wrong" };
    let unit = row.searched.unit();
    html! {
        tr {
            td.name { a href={ "#" (row.name) } { (row.name) } }
            td.property { (row.property) }
            td.number data-label=(unit) { (thousands(row.searched.count())) }
            td.verdict { span.(class) { (verdict(row)) } }
            td.number data-label="seconds" { (format!("{:.1}", row.seconds)) }
        }
    }
}

fn verdict(row: &ModelRow) -> &'static str {
    match rules::outcome(row) {
        "exhausted" => "yes",
        "expected failure found" => "found",
        other => other,
    }
}

/// Renders the section that lists what this run skipped, and what no run ever checks.
pub(super) fn unchecked(rows: &[ModelRow], scope: &Scope) -> Html {
    let short = rows
        .iter()
        .filter(|row| !row.exhausted && row.found.is_none() && !row.is_sample());
    let short: Vec<&str> = short.map(|row| &row.name[..]).collect();
    // Leave deliberately broken programs out of the list of bounded searches. They prove no
    // property, so their bounds do not matter.
    let exhausted = rows.iter().filter(|row| row.exhausted);
    let bounded = exhausted.filter(|row| row.found.is_none() && !row.bounds.is_empty());
    let bounded: Vec<&str> = bounded.map(|row| &row.name[..]).collect();
    let limits = rules::limits();
    html! {
        h2 id="unchecked" { "What was not checked, and why" }
        ul {
            li { (not_run(scope)) }
            @if !short.is_empty() {
                li { strong.wrong { "Started, but not exhausted: " (linked(&short)) ". " } "Each row states the reason." }
            }
            @if !bounded.is_empty() {
                li { "Exhausted only within the bounds and limits in their rows: " (linked(&bounded)) "." }
            }
            @if !scope.rules.is_empty() {
                li {
                    "Whether the checks still find the planted bugs. "
                    code { "cargo verify bugs" } " plants all of them."
                }
                li { "Ordinary tests. The results by rule list them, but only " code { "cargo test" } " runs them." }
            }
        }
        @if !scope.rules.is_empty() {
            h3 { "Not covered by any run" }
            (list(&limits.no_check_covers))
            h3 { "Not covered in the model checker" }
            p {
                "Loom's locks, waits and broadcasts are validated against a brute-force search. \
                 The following parts of loom are not validated, and Biglock does not use them:"
            }
            (list(&limits.loom_not_compared))
        }
    }
}

fn list(limits: &[Limit]) -> Html {
    html! {
        ul {
            @for Limit { what, why } in limits {
                li { b { (markdown(what, true)) } ". " (markdown(why, true)) }
            }
        }
    }
}
