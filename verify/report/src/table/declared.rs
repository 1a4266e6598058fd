//! The metadata in a check's definition: which runs include it, its topic, and the rules it covers.

/// Which runs include a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Size {
    /// Every run of `cargo verify`.
    Default,
    /// It takes too long for that. `--all` and a part of its name select it.
    Larger,
    /// It takes very long. Its name ends with `-deep`; `--deep` and the whole name select it.
    Deep,
}

/// The row of the summary that counts a check. The rows have this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
#[allow(missing_docs, reason = "`Topic::title` describes each")]
pub enum Topic {
    SmallRaft,
    Lock,
    Elections,
    Commits,
    Snapshots,
    Members,
    Shutdown,
    Sessions,
    Storage,
    Transport,
    Pairs,
    Other,
    Orders,
    Simulator,
    Course,
    Checker,
}

impl Topic {
    /// The name of its row.
    pub fn title(self) -> &'static str {
        match self {
            Topic::SmallRaft => "the small Raft",
            Topic::Lock => "lock and waiting callers",
            Topic::Elections => "elections",
            Topic::Commits => "commits and reads",
            Topic::Snapshots => "snapshots",
            Topic::Members => "membership and transfers",
            Topic::Shutdown => "start and shutdown",
            Topic::Sessions => "sessions and limits",
            Topic::Storage => "storage",
            Topic::Transport => "transport",
            Topic::Pairs => "pairs of operations",
            Topic::Other => "other models",
            Topic::Orders => "message orders",
            Topic::Simulator => "simulator",
            Topic::Course => "course examples",
            Topic::Checker => "the checker itself",
        }
    }
}

/// The declaration of a model, an exploration or a check of the checker.
#[derive(Clone, Copy, Debug)]
pub struct Declared {
    /// Its name.
    pub name: &'static str,
    /// Which runs include it.
    pub size: Size,
    /// Its row of the summary.
    pub topic: Topic,
    /// The rules that it checks: their ids in `verify/report/data/rules.json`.
    pub rules: &'static [&'static str],
}
