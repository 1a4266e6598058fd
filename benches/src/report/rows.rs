//! Defines the rows of the overview table.

use std::path::Path;

use crate::failover::scenario::{Failure, Scenario, System};
use crate::support::nodes::Store;

/// A section of the overview table. All its rows use the same kind of lower bound.
#[derive(Clone, Copy, Debug)]
pub struct Section {
    /// The heading, which says what is measured, and when the timing starts and ends.
    pub title: &'static str,
    /// A description of the lower bound, for the section's footnote.
    pub floor: &'static str,
    /// The rows.
    pub rows: &'static [Row],
}

/// One row.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The number of nodes.
    pub nodes: usize,
    /// The storage.
    pub store: Store,
    /// What is measured.
    pub kind: Kind,
}

/// What a row measures. Every row uses UDP on loopback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An election.
    Election {
        /// Whether pre-vote is on, as it is by default.
        pre_vote: bool,
    },
    /// A commit.
    Commit,
}

/// The section on election latency, which is printed first.
pub const ELECTIONS: Section = Section {
    title: "ELECTIONS, from the election timeout until a majority knows the leader",
    floor: "the sequential sends and receives",
    rows: &[
        row(3, Store::Durable, PRE_VOTE),
        row(5, Store::Durable, PRE_VOTE),
        row(7, Store::Durable, PRE_VOTE),
        row(3, Store::Memory, PRE_VOTE),
        row(5, Store::Memory, PRE_VOTE),
        row(7, Store::Memory, PRE_VOTE),
        row(3, Store::Memory, NO_PRE_VOTE),
        row(5, Store::Memory, NO_PRE_VOTE),
        row(7, Store::Memory, NO_PRE_VOTE),
    ],
};

/// The section on commit latency, which is printed last.
pub const COMMITS: Section = Section {
    title: "COMMITS, one command in flight, from the proposal until its reply",
    floor: "one network round trip",
    rows: &[
        row(3, Store::Durable, Kind::Commit),
        row(3, Store::Memory, Kind::Commit),
        row(5, Store::Memory, Kind::Commit),
    ],
};

const PRE_VOTE: Kind = Kind::Election { pre_vote: true };
const NO_PRE_VOTE: Kind = Kind::Election { pre_vote: false };

const fn row(nodes: usize, store: Store, kind: Kind) -> Row {
    Row { nodes, store, kind }
}

impl Row {
    /// The row's label, shown in the first column.
    pub fn label(&self) -> String {
        let suffix = if self.kind == NO_PRE_VOTE {
            ", no pre-vote"
        } else {
            ""
        };
        format!("{} nodes, {}{suffix}", self.nodes, self.store)
    }
}

/// A row of the table of outages.
#[derive(Clone, Copy, Debug)]
pub struct OutageRow {
    /// What happens to the leader.
    pub failure: Failure,
    /// The number of nodes.
    pub nodes: usize,
}

/// The rows of the table of client outages.
pub const OUTAGES: [OutageRow; 5] = [
    OutageRow::new(Failure::Killed, 3),
    OutageRow::new(Failure::Dead, 3),
    OutageRow::new(Failure::Silent, 3),
    OutageRow::new(Failure::Terminated, 3),
    OutageRow::new(Failure::Removed, 3),
];

impl OutageRow {
    const fn new(failure: Failure, nodes: usize) -> OutageRow {
        OutageRow { failure, nodes }
    }

    /// The scenario for Biglock.
    pub fn biglock(&self) -> Scenario {
        Scenario::new(self.failure, self.nodes)
    }

    /// This row's scenario for the etcd binary at `program`. Returns `None` for `Failure::Removed`,
    /// because a removed etcd member cannot rejoin for the next failover.
    pub fn etcd(&self, program: &Path) -> Option<Scenario> {
        (self.failure != Failure::Removed).then(|| Scenario {
            system: System::Etcd(program.into()),
            ..self.biglock()
        })
    }
}
