//! The metadata in a check's definition: which runs include it, its topic, and the rules it covers.

/// Which runs include a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Size {
    /// Part of the default `cargo verify` run.
    Default,
    /// Too slow for the default run. The check runs with `--all`, or when a name filter matches it.
    Larger,
    /// Extremely slow. The check runs only with `--deep`, or when its full name is given. The name
    /// must end in `-deep`.
    Deep,
}

/// The topic under which the summary table counts a check. The table lists topics in this order.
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
    /// The topic's label in the summary table.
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

/// The metadata of a loom model, a protocol exploration, or a self-test of the model checker.
#[derive(Clone, Copy, Debug)]
pub struct Declared {
    /// The check's name.
    pub name: &'static str,
    /// Which runs include the check.
    pub size: Size,
    /// The topic under which the summary table counts the check.
    pub topic: Topic,
    /// The IDs of the rules that the check covers, from `verify/report/data/rules.json`.
    pub rules: &'static [&'static str],
}
