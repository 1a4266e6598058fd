//! Describes which checks a run included and which it left out, for the HTML report.

use maud::{Html, html};

use crate::catalogue::Bug;
use crate::output::words::many;
use crate::table::rules::Rule;

/// The context that the HTML report needs besides the results: what was run and what was skipped.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// The command as typed.
    pub command: String,
    /// The name filter, if there was one.
    pub filter: Option<String>,
    /// Whether `--exact` was given.
    pub exact: bool,
    /// The number of checks that the filter excluded.
    pub others: usize,
    /// The very long `-deep` searches that did not run.
    pub deep: Vec<String>,
    /// Models that no longer exist but still have an expected count.
    pub gone: Vec<String>,
    /// The rules that the models check. Empty for the checks of a user's program.
    pub rules: Vec<Rule>,
    /// The planted bugs with their pages. Empty for the checks of a user's program.
    pub bugs: Vec<Bug>,
    /// The file with the expected counts.
    pub golden: String,
    /// A clause that limits the verdict on a user's program to what the checker can see.
    pub caveat: String,
}

pub(super) fn not_run(scope: &Scope) -> Html {
    html! {
        "Not run: "
        @match &scope.filter {
            Some(name) if scope.exact => { (many(scope.others as u64, "other check")) ", whose name is not " q { (name) } "." }
            Some(part) => { (many(scope.others as u64, "other check")) ", whose name does not contain " q { (part) } "." }
            None if scope.others > 0 => { (many(scope.others as u64, "other check")) "." }
            None if scope.deep.is_empty() => { "none; every check ran." }
            None => { "the deep searches (" (scope.deep.join(", ")) "). All others ran." }
        }
        @if scope.filter.is_some() && !scope.deep.is_empty() {
            " Also not run: the deep searches (" (scope.deep.join(", ")) ")."
        }
    }
}
