//! The rows of the table, and the benchmark that measures each.

use crate::nodes::Store;
use crate::targets::{elections, failover, replication};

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
    /// The project's target for the ratio to the floor.
    pub target: Option<f64>,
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
    Failover(failover::Timing),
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
            election(3, true),
            election(5, true),
            election(7, true),
            election(3, false),
            election(5, false),
            election(7, false),
        ],
    },
    Section {
        title: "FAILOVERS, from the leader's silence until a majority knows the next leader",
        unit: Unit::Milliseconds,
        typical: "mean",
        floor: "the mean if only timeouts and the messages between bare sockets took time",
        rows: &[
            failover(3, failover::USUAL),
            failover(5, failover::USUAL),
            failover(5, failover::SHORT),
        ],
    },
    Section {
        title: "COMMITS, one command in flight, from the proposal until its reply",
        unit: Unit::Microseconds,
        typical: "median",
        floor: "a round trip between bare sockets; if durable, also a write on all nodes at once",
        rows: &[
            commit(3, Store::Memory, None),
            commit(5, Store::Memory, None),
            commit(3, Store::Durable, Some(1.5)),
        ],
    },
];

const fn election(nodes: usize, pre_vote: bool) -> Row {
    Row {
        nodes,
        kind: Kind::Election { pre_vote },
        target: Some(if pre_vote { 1.2 } else { 1.4 }),
    }
}

const fn failover(nodes: usize, timing: failover::Timing) -> Row {
    Row {
        nodes,
        kind: Kind::Failover(timing),
        target: None,
    }
}

const fn commit(nodes: usize, store: Store, target: Option<f64>) -> Row {
    Row {
        nodes,
        kind: Kind::Commit(store),
        target,
    }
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
            Kind::Election { pre_vote } => elections::name(self.nodes, pre_vote),
            Kind::Failover(timing) => failover::name(self.nodes, timing),
            Kind::Commit(store) => replication::name(self.nodes, store),
        }
    }
}
