//! Classifies how completely a model was searched, and defines the wording for each class.
//! `cargo verify-small` uses the same wording, in `core/small/tests/loom/wording.rs`.

use super::{ModelRow, Searched};

/// How completely a model was searched, ordered from the strongest guarantee to the weakest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    /// Every interleaving, from start to end.
    Complete,
    /// Every interleaving of the phase in which the threads race.
    OnePhase,
    /// A fixed list of inputs, faults or scenarios, each run with only one thread interleaving.
    CaseList,
    /// Every order of messages within the bounds of an exploration, or every interleaving within a
    /// bound on preemptions or threads.
    Bounded,
    /// Random scenarios, each on one schedule.
    Sample,
    /// The search covered less than the model was designed to cover. The run reports "Passed in
    /// part".
    Partial,
}

/// The restrictions that models deliberately put on their searches, each with the resulting
/// `Extent`. Any other restriction makes a search `Partial`. A restriction is matched by the start
/// of its description, which is stable because it is a key in the `--json` output.
const DESIGNED_LIMITS: [(&str, Extent); 8] = [
    ("the search stops when each racing thread", Extent::OnePhase),
    ("the search runs from one wake-up", Extent::OnePhase),
    ("the search of small nodes covers one", Extent::OnePhase),
    ("the search ends with the callers", Extent::OnePhase),
    ("the threads of a small node run in one", Extent::CaseList),
    ("the search samples the interleavings", Extent::Bounded),
    ("the client cannot start all the threads", Extent::Bounded),
    ("a fixed sample of random scenarios", Extent::Sample),
];

impl Extent {
    pub(crate) fn of(row: &ModelRow) -> Extent {
        let limits = row.bounds.keys().filter(|_| row.has_limits());
        match limits.map(|limit| Extent::with_limit(limit)).max() {
            Some(weakest) => weakest,
            None if row.is_sample() => Extent::Sample,
            None if matches!(row.searched, Searched::States { .. }) => Extent::Bounded,
            None if row.has_one_thread() => Extent::CaseList,
            None => Extent::Complete,
        }
    }

    /// The extent of a search that has only this limit.
    pub(super) fn with_limit(limit: &str) -> Extent {
        let designed = DESIGNED_LIMITS
            .iter()
            .find(|(start, _)| limit.starts_with(start));
        designed.map_or(Extent::Partial, |&(_, extent)| extent)
    }

    /// The text for the "result" column of a table.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Extent::Complete => "complete",
            Extent::OnePhase => "one phase",
            Extent::CaseList => "case list",
            Extent::Bounded => "bounded",
            Extent::Sample => "sampled",
            Extent::Partial => "in part",
        }
    }

    /// The phrase that completes a verdict such as "3 of 3 models hold ...".
    pub(super) fn phrase(self) -> &'static str {
        match self {
            Extent::Complete => "in every interleaving",
            Extent::OnePhase => "in every interleaving of one phase",
            Extent::CaseList => "in every listed case",
            Extent::Bounded => "within the stated bounds",
            Extent::Sample => "in a sample",
            Extent::Partial => "in the searched part",
        }
    }
}
