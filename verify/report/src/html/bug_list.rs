//! Lists the planted bugs in the HTML report of a model-checking run. Such a run plants no bugs, so
//! the descriptions and diagrams come from the pages in `verify/bugs/`.

use maud::{Html, html};

use super::elements::{markdown, shown};
use super::scope::Scope;
use crate::catalogue::{Bug, Check};
use crate::diagram::Diagram;
use crate::output::words::many;
use crate::table::ModelRow;

/// Returns the bug's stored diagram, if it has one.
pub(super) fn drawing(bug: &Bug) -> Option<&Diagram> {
    bug.picture.as_ref()?.drawing.as_ref()
}

/// Renders the "Planted bugs" section, or nothing if `scope` has no bugs.
pub(super) fn all(rows: &[ModelRow], scope: &Scope) -> Html {
    let drawn = scope.bugs.iter().filter(|bug| drawing(bug).is_some());
    let drawn = drawn.count();
    html! {
        @if !scope.bugs.is_empty() {
            h2 id="catalogue" { "Planted bugs" }
            p {
                (many(scope.bugs.len() as u64, "bug")) " taken from real systems or from \
                    Biglock's development. These are not open defects: each is a patch that is \
                    applied to a copy of the source, to test that a check finds it. "
                b { "The results below were saved earlier and are not from this run. " }
                code { "cargo verify bugs" } " plants all bugs and fails if a check misses one. "
                (drawn) " bugs from the course have a stored counterexample, which is the first \
                    execution that failed. Each of the others lists the command that shows its \
                    failure."
            }
            @for bug in &scope.bugs { (article(bug, rows)) }
        }
    }
}

fn article(bug: &Bug, rows: &[ModelRow]) -> Html {
    let others = bug.also.iter().map(|(check, says)| (check, &says[..]));
    let found_by = html! {
        dt { "found by" } dd { (found(&bug.check, &bug.says, rows)) }
        @for (check, says) in others { dt { "also found by" } dd { (found(check, says, rows)) } }
    };
    let short = html! { (by(bug.check.level())) };
    let id = &bug.id;
    let wide = drawing(bug).is_some_and(Diagram::is_wide);
    let happens = (happens(id, bug), wide);
    entry(bug, [id, id], false, short, found_by, happens)
}

/// Renders one bug as a collapsible entry. `short` is a summary shown next to the title, `found_by`
/// lists the checks that find the bug, and `happens` holds the diagram.
pub(super) fn entry(
    bug: &Bug,
    [id, name]: [&str; 2],
    open: bool,
    short: Html,
    found_by: Html,
    (happens, wide): (Html, bool),
) -> Html {
    html! {
        details.bug id=(id) open=[open.then_some("open")] {
            summary {
                b { (name) } span.title { (markdown(&bug.title, true)) }
                span.how { (short) }
            }
            dl {
                @if let Some(made_by) = &bug.made_by { dt { "made by" } dd { (markdown(made_by, true)) } }
                dt { "breaks" } dd { (markdown(&bug.breaks, true)) }
                (found_by)
                @for blind in &bug.not_seen_by { dt { "not seen by" } dd { (markdown(blind, true)) } }
            }
            (markdown(&bug.story, false))
            h4 { "The change" }
            (changed(&bug.diff))
            // A wide diagram is printed on a page of its own, so keep its heading in the same
            // block.
            div.wide[wide] {
                h4 { span.print { (name) ": " } "What happens" }
                (happens)
            }
        }
    }
}

fn changed(diff: &str) -> Html {
    let class = |line: &str| match line.as_bytes().first() {
        _ if line.starts_with("+++") || line.starts_with("---") => "place",
        Some(b'@') => "place",
        Some(b'+') => "plus",
        Some(b'-') => "minus",
        _ => "same",
    };
    html! {
        pre { code { @for line in diff.lines() { span.(class(line)) { (line) "\n" } } } }
    }
}

/// Renders the name and kind of a check that finds a bug, with the expected failure message.
fn found(check: &Check, says: &str, rows: &[ModelRow]) -> Html {
    let name = check.to_string();
    html! {
        @if rows.iter().any(|row| row.name == name) { a href={ "#" (name) } { code { (name) } } } @else { code { (name) } }
        ", " (by(check.level())) ", with the message " code { (says) }
    }
}

/// The saved diagram of the bug, or the command that draws it.
pub(super) fn happens(id: &str, bug: &Bug) -> Html {
    let Some(picture) = &bug.picture else {
        let command = format!("cargo verify bugs {} --exact --show", bug.id);
        return html! { p { code { (command) } " plants the bug and shows how the check fails." } };
    };
    html! {
        @if picture.by != bug.check {
            p { "Drawn by " code { (picture.by) } ", which also finds it. The cheapest check draws no diagram." }
        }
        (shown(id, picture.drawing.as_ref(), Some(&picture.text)))
    }
}

/// Returns the words that follow "found" for this kind of check, such as "by an ordinary test".
pub(super) fn by(level: &str) -> &'static str {
    match level {
        "compiler" => "by the compiler: it does not compile",
        "simulation" => "by a simulated run",
        "test" => "by an ordinary test",
        "messages" => "by an exploration",
        _ => "by a model of threads",
    }
}

/// Renders a list of bug IDs. Each ID links to the bug's entry if the report includes that bug.
pub(super) fn named(names: &[String], scope: &Scope) -> Html {
    html! {
        @for (nth, name) in names.iter().enumerate() {
            @if nth > 0 { ", " }
            @if scope.bugs.iter().any(|bug| bug.id == *name) { a href={ "#" (name) } { (name) } } @else { (name) }
        }
    }
}
