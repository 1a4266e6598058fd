//! Renders the HTML report of `cargo verify bugs`, which shows whether each planted bug was found.

use maud::{Html, html};

use super::bug_list::{self, entry};
use super::elements::{linked, page as whole, shown};
use super::scope::{Scope, not_run};
use crate::catalogue::Bug;
use crate::diagram::Diagram;
use crate::output::words::{many, that_were_found, thousands};
use crate::table::{BugRow, Searched};

/// If the report has at most this many bugs, their entries start out expanded.
const FEW: usize = 3;

/// Returns a unique HTML ID for each row. A bug has one row per check, so its later rows get a
/// suffix: `K2`, `K2-2`, and so on.
pub(super) fn ids(rows: &[BugRow]) -> Vec<String> {
    let id = |nth: usize| {
        let name = &rows[nth].name;
        match rows[..nth].iter().filter(|row| row.name == *name).count() {
            0 => name.clone(),
            before => format!("{name}-{}", before + 1),
        }
    };
    (0..rows.len()).map(id).collect()
}

pub(super) fn page(bugs: &[Bug], rows: &[BugRow], scope: &Scope) -> String {
    let ids = ids(rows);
    let all = || ids.iter().zip(rows);
    let missed = all().filter(|(_, row)| !row.found);
    let missed: Vec<&str> = missed.map(|(id, _)| id.as_str()).collect();
    let found = rows.iter().filter(|row| row.found).count();
    let body = html! {
        p.lead {
            @if !missed.is_empty() {
                strong.wrong { "Not found: " (linked(&missed)) ". " }
            }
            (found) " of " (that_were_found(rows.len())) ". Planted bugs show that the checks are \
                able to fail. The checks may still miss other bugs."
        }
        p.quiet { (not_run(scope)) }
        p.quiet { "Written by " code { (scope.command) } "." }
        p {
            "Each bug comes from a real system or from the development of Biglock. It was planted \
             in a copy of the source, and the copy was compiled and checked. A search stops at \
             the first failure, so none of these was exhausted. By default, only the cheapest \
             check listed for each bug runs; " code { "--also" } " runs the others, too."
        }
        @for ((id, row), bug) in all().zip(bugs) {
            (article(id, row, bug, rows.len() <= FEW))
        }
    };
    whole("Biglock: planted bugs", body)
}

fn article(id: &str, row: &BugRow, bug: &Bug, open: bool) -> Html {
    let how_it_went = html! {
        @if row.found { span.good { "found" } } @else { span.wrong { "missed" } }
        ", " (how(row))
    };
    let found_by = html! {
        dt { "found by" } dd { code { (row.check) } ", " (how(row)) "; with compilation, this took " (format!("{:.1}", row.seconds)) " s" }
        dt { "message" } dd { code { (row.says) } }
    };
    let happens = html! {
        @if !row.found { p.wrong { "It was not found: " (row.message.trim()) } }
        @if row.diagram.is_some() {
            @if row.found { p { (row.message.trim()) "." } }
            (shown(id, row.drawing.as_ref(), row.diagram.as_deref()))
        }
        // If this check produced no SVG, fall back to the bug's stored diagram, which may come from
        // another check.
        @if row.drawing.is_none() && bug_list::drawing(bug).is_some() { (bug_list::happens(id, bug)) }
    };
    let drawn = row.drawing.as_ref().or(bug_list::drawing(bug));
    let wide = drawn.is_some_and(Diagram::is_wide);
    entry(
        bug,
        [id, &row.name],
        open,
        how_it_went,
        found_by,
        (happens, wide),
    )
}

/// Describes which kind of check found the bug, and after how many executions or states.
fn how(row: &BugRow) -> String {
    let count = row.searched.count();
    let by = bug_list::by(&row.level);
    match (&row.level[..], row.searched) {
        (_, Searched::States { .. }) => format!("{by}, after {}", many(count, "state")),
        ("threads", _) if count > 0 => format!("{by}, in execution {}", thousands(count)),
        _ => by.into(),
    }
}
