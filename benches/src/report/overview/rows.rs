//! The rows of the table, and the benchmark that measures each.

use crate::failover::benchmarks::{SHORT, Timing, USUAL};
use crate::support::nodes::Store;
use crate::{commit, election, failover};

/// A part of the table, whose rows have the same unit and the same kind of floor.
#[derive(Clone, Copy, Debug)]
pub struct Section {
    /// What is measured, from where to where.
    pub title: &'static str,
    /// The unit.
    pub unit: Unit,
    /// What the column with the typical time contains.
    pub typical: &'static str,
    /// What the floor is.
    pub floor: &'static str,
    /// The rows.
    pub rows: &'static [Row],
}

/// The unit of times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// 1,000 nanoseconds.
    Microseconds,
    /// 1,000,000 nanoseconds.
    Milliseconds,
}

/// One row.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The number of nodes.
    pub nodes: usize,
    /// What is measured.
    pub kind: Kind,
}

/// What a row measures. All of them use UDP on loopback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An election.
    Election {
        /// Whether pre-vote is on, as it is by default.
        pre_vote: bool,
    },
    /// A failover with these timeouts.
    Failover(Timing),
    /// A commit with this storage.
    Commit(Store),
}

/// The table.
pub const SECTIONS: [Section; 3] = [
    Section {
        title: "ELECTIONS, from the election timeout until a majority knows the leader",
        unit: Unit::Microseconds,
        typical: "median",
        floor: "the same messages between bare sockets",
        rows: &[
            row(3, PRE_VOTE),
            row(5, PRE_VOTE),
            row(7, PRE_VOTE),
            row(3, NO_PRE_VOTE),
            row(5, NO_PRE_VOTE),
            row(7, NO_PRE_VOTE),
        ],
    },
    Section {
        title: "FAILOVERS, from the leader's silence until a majority knows the next leader",
        unit: Unit::Milliseconds,
        typical: "mean",
        floor: "the mean if only timeouts and the messages between bare sockets took time",
        rows: &[
            row(3, Kind::Failover(USUAL)),
            row(5, Kind::Failover(USUAL)),
            row(5, Kind::Failover(SHORT)),
        ],
    },
    Section {
        title: "COMMITS, one command in flight, from the proposal until its reply",
        unit: Unit::Microseconds,
        typical: "median",
        floor: "a round trip between bare sockets; if durable, also a write on all nodes at once",
        rows: &[
            row(3, Kind::Commit(Store::Memory)),
            row(5, Kind::Commit(Store::Memory)),
            row(3, Kind::Commit(Store::Durable)),
        ],
    },
];

const PRE_VOTE: Kind = Kind::Election { pre_vote: true };
const NO_PRE_VOTE: Kind = Kind::Election { pre_vote: false };

const fn row(nodes: usize, kind: Kind) -> Row {
    Row { nodes, kind }
}

impl Row {
    /// The first column.
    pub fn label(&self) -> String {
        let nodes = self.nodes;
        match self.kind {
            Kind::Election { pre_vote: true } | Kind::Commit(Store::Memory) => {
                format!("{nodes} nodes")
            }
            Kind::Election { pre_vote: false } => format!("{nodes} nodes, without pre-vote"),
            Kind::Failover((min, max, _)) => format!("{nodes} nodes, timeouts {min}-{max} ms"),
            Kind::Commit(Store::Durable) => format!("{nodes} nodes, durable"),
        }
    }

    /// The name of criterion's benchmark.
    pub fn benchmark(&self) -> String {
        match self.kind {
            Kind::Election { pre_vote } => election::benchmarks::name(self.nodes, pre_vote),
            Kind::Failover(timing) => failover::benchmarks::name(self.nodes, timing),
            Kind::Commit(store) => commit::benchmarks::name(self.nodes, store),
        }
    }
}
