//! Renders the HTML report of a model-checking run.

use maud::{Html, html};

use super::elements::{linked, page, plain, shown};
use super::scope::{Scope, not_run};
use super::{bug_list, coverage};
use crate::output::words::{many, that_hold, thousands};
use crate::table::{Extent, ModelRow, Searched, summary};

/// Returns the HTML page for a model-checking run.
pub fn of_models(rows: &[ModelRow], scope: &Scope) -> String {
    let is_model = |row: &&ModelRow| matches!(row.searched, Searched::Executions { .. });
    // Count the checker's self-tests and the deliberately broken programs separately, because they
    // prove nothing about Biglock.
    let whole = rows
        .iter()
        .filter(|row| row.is_search() && row.found.is_none());
    let (checkers, whole): (Vec<&ModelRow>, Vec<&ModelRow>) =
        whole.partition(|row| row.level == "checker");
    let (models, explored): (Vec<_>, Vec<_>) = whole.into_iter().partition(is_model);
    let (limited, complete): (Vec<&ModelRow>, Vec<&ModelRow>) =
        models.iter().partition(|row| row.has_limits());
    let (one, several): (Vec<&ModelRow>, Vec<&ModelRow>) =
        complete.iter().partition(|row| row.has_one_thread());
    let found: Vec<&ModelRow> = rows.iter().filter(|row| row.found.is_some()).collect();
    let failed: Vec<&ModelRow> = rows.iter().filter(|row| !row.passed()).collect();
    let body = html! {
        (lead(rows, &models, &explored, scope))
        p.quiet { (not_run(scope)) }
        p.quiet {
            "Written by " code { (scope.command) } ". "
            @if !scope.rules.is_empty() { a href="#rules" { "Results by rule" } ". " }
            @if !scope.bugs.is_empty() { a href="#catalogue" { "Planted bugs, with diagrams" } ". " }
            a href="#unchecked" { "What was not checked" } "."
        }
        @if !failed.is_empty() {
            h2 { "Failures" }
            @for row in failed { (failure(row)) }
        }
        @if !several.is_empty() {
            h2 { "Thread interleavings" }
            p {
                (what_runs(&several)) " Exhausted means that loom reported a complete search \
                    without any bound, and that every goal (reachability assertion) was reached. \
                    The expected execution counts are stored in "
                code { (scope.golden) } "."
            }
            (model_table(&several))
        }
        @if !limited.is_empty() {
            h2 { "Models with a limited search" }
            p { "Each row states what its search leaves out." }
            (model_table(&limited))
        }
        @if !one.is_empty() {
            h2 { "Models with one thread" }
            p {
                "Only one thread takes locks in each of these models, so it has no interleavings. It runs every case that it \
                 lists, such as an input or a crash at each file operation. Exhausted means that all cases ran and that every \
                 goal was reached."
            }
            (model_table(&one))
        }
        @if !explored.is_empty() {
            h2 { "Message orders" }
            p {
                "Each exploration is an explicit-state search of a small cluster whose network \
                 drops, duplicates and reorders messages. Exhausted means that every reachable \
                 state within the row's bounds was visited. It says nothing about states beyond \
                 those bounds."
            }
            (model_table(&explored))
        }
        (coverage::sites_and_samples(rows))
        @if !checkers.is_empty() {
            h2 { "The checker itself" }
            p { "Each row compares the model checker with an independent method. A difference fails the row." }
            (model_table(&checkers))
        }
        @if !found.is_empty() {
            h2 { "Broken on purpose" }
            p { "These course examples and checker self-tests are deliberately wrong or wasteful, \
                and each one failed as expected." }
            @for row in found { (was_found(row)) }
        }
        (coverage::by_rule(rows, scope))
        (bug_list::all(rows, scope))
        (coverage::unchecked(rows, scope))
    };
    page("Biglock: results of the checks", body)
}

/// Explains which threads the models run.
fn what_runs(models: &[&ModelRow]) -> &'static str {
    let course = models.iter().filter(|row| row.level == "course").count();
    match course {
        0 => {
            "Each model runs threads of the real node in every order in which they can take its locks."
        }
        all if all == models.len() => {
            "Each model is an example program from the course, run in every order in which its \
             threads can take the lock. It uses Biglock's lock, but no Raft node."
        }
        _ => {
            "Each model runs threads of the real node in every order in which they can take its \
             locks. The models named course- are example programs from the course, which use the \
             same lock but no Raft node."
        }
    }
}

/// The first paragraph. Failures and incomplete searches come first.
fn lead(rows: &[ModelRow], models: &[&ModelRow], explored: &[&ModelRow], scope: &Scope) -> Html {
    let names = |wanted: &dyn Fn(&ModelRow) -> bool| -> Vec<&str> {
        let rows = rows.iter().filter(|row| wanted(row));
        rows.map(|row| &row.name[..]).collect()
    };
    let drawn = |row: &ModelRow| row.failure.as_ref().is_some_and(|f| f.drawing.is_some());
    let broken = names(&|row| !row.exhausted && drawn(row));
    let stopped =
        names(&|row| !row.exhausted && row.found.is_none() && !drawn(row) && !row.is_sample());
    let failed = names(&|row| (row.exhausted || row.is_sample()) && !row.passed());
    let whole = broken.is_empty() && stopped.is_empty();
    let holds = |rows: &[&ModelRow]| rows.iter().filter(|row| row.passed()).count();
    let total = |rows: &[&ModelRow]| rows.iter().map(|row| row.searched.count()).sum();
    html! {
        p.lead {
            @if !broken.is_empty() {
                strong.wrong { "Failed, and therefore not exhausted: " (linked(&broken)) ". " }
            }
            @if !stopped.is_empty() {
                strong.wrong { "Not exhausted: " (linked(&stopped)) ". " }
            }
            @if !failed.is_empty() {
                strong.wrong { "Failed: " (linked(&failed)) ". " }
            }
            @if !scope.gone.is_empty() {
                strong.wrong { "Models that no longer exist, but still have an expected count: " (scope.gone.join(", ")) ". " }
            }
            @if whole && !models.is_empty() && !models.iter().any(|row| row.has_limits()) {
                "Every model of threads that ran was exhausted without bounds. "
            }
            @if whole && !explored.is_empty() {
                "The explorations of message orders were exhausted within their stated bounds. "
            }
            @for sentence in summary::of_threads(models, "model", &scope.caveat, "") { (sentence) " " }
            @if !explored.is_empty() {
                (holds(explored)) " of " (that_hold(explored.len(), "exploration")) " within the stated bounds: " (many(total(explored), "state")) "."
            }
        }
    }
}

/// An expected failure, with its diagram.
fn was_found(row: &ModelRow) -> Html {
    let Some(found) = &row.found else {
        return html! {};
    };
    html! {
        details.found id=(row.name) {
            summary { b { (row.name) } ": " (row.property) ". Found in execution " (thousands(row.searched.count())) "." }
            (plain(found.message.trim()))
            (shown(&row.name, found.drawing.as_ref(), found.diagram.as_deref()))
        }
    }
}

fn failure(row: &ModelRow) -> Html {
    let Some(failure) = &row.failure else {
        return html! {};
    };
    let drawing = failure.drawing.as_ref();
    html! {
        section.failure id=(row.name) {
            h3 { (row.name) }
            p { "Expected property: " (row.property) "." }
            @for line in failure.message.trim().lines() { p.wrong { (line) } }
            (shown(&row.name, drawing, failure.diagram.as_deref()))
        }
    }
}

fn model_table(rows: &[&ModelRow]) -> Html {
    let threads = matches!(rows[0].searched, Searched::Executions { .. });
    let (sizes, unit) = if threads {
        ("threads", "executions")
    } else {
        ("nodes", "states")
    };
    html! {
        div.box { table {
            thead { tr {
                th { "name" } th { "property" } th.number { (sizes) } th.number { (unit) }
                @if !threads { th.number { "depth" } }
                th { "exhausted" } th.number { "seconds" }
            } }
            tbody { @for row in rows { (model_row(row, sizes, unit)) } }
        } }
    }
}

fn model_row(row: &ModelRow, sizes: &str, unit: &str) -> Html {
    let many = row.sizes.split(' ').next().unwrap_or_default();
    let bounds: Vec<String> = row.bounds.iter().map(|(k, n)| format!("{k} {n}")).collect();
    html! {
        tr id=[row.passed().then_some(&row.name)] {
            td.name { @if row.passed() { (row.name) } @else { a href={ "#" (row.name) } { (row.name) } } }
            td.property {
                (row.property)
                @if row.has_limits() { @for limit in row.bounds.keys() { div.bounds { (limit) } } }
                @else if !bounds.is_empty() { div.bounds { "at most: " (bounds.join(", ")) } }
                @if !row.goals.is_empty() {
                    div.goals { "reached: "
                        @for (nth, (goal, times)) in row.goals.iter().enumerate() {
                            @if nth > 0 { " · " }
                            span.wrong[*times == 0] { (goal) "\u{a0}" b { (thousands(*times)) "×" } }
                        }
                    }
                }
            }
            td.number data-label=(sizes) { (many) }
            td.number data-label=(unit) { (thousands(row.searched.count())) }
            @if let Searched::States { depth, .. } = row.searched { td.number data-label="depth" {
                // The depth is unknown if the search stopped at a failure.
                @if row.exhausted { (depth) } @else { "–" }
            } }
            td.verdict data-label="exhausted" { (verdict(row)) }
            td.number data-label="seconds" { (format!("{:.1}", row.seconds)) }
        }
    }
}

fn verdict(row: &ModelRow) -> Html {
    html! {
        @match (row.passed(), row.exhausted) {
            (true, true) if row.has_limits() => span { (Extent::of(row).label()) },
            (true, true) => span.good { "yes" },
            (false, true) => span.wrong { "yes, but failed" },
            (_, false) => span.wrong { "no" },
        }
    }
}
