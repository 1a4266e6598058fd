//! The rows of the table, and the benchmark that measures each.

use crate::support::nodes::Store;
use crate::{commit, election};

/// A part of the table, whose rows have the same kind of floor.
#[derive(Clone, Copy, Debug)]
pub struct Section {
    /// What is measured, from where to where.
    pub title: &'static str,
    /// What the floor is.
    pub floor: &'static str,
    /// The goal, as a sentence.
    pub goal: &'static str,
    /// The rows.
    pub rows: &'static [Row],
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
    /// A commit with this storage.
    Commit(Store),
}

/// The table below the outages.
pub const SECTIONS: [Section; 2] = [
    Section {
        title: "ELECTIONS, from the election timeout until a majority knows the leader",
        floor: "the same messages between bare sockets",
        goal: "at most the time of raft-rs, and 0.7 of it if durable; see benches/peers",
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
        title: "COMMITS, one command in flight, from the proposal until its reply",
        floor: "a round trip between bare sockets; if durable, also a write on all nodes at once",
        goal: "no slower than before; `--save-baseline` and `--baseline` compare two runs",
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
            Kind::Commit(store) => format!("{nodes} nodes, {store}"),
        }
    }

    /// The name of criterion's benchmark.
    pub fn benchmark(&self) -> String {
        match self.kind {
            Kind::Election { pre_vote } => election::benchmarks::name(self.nodes, pre_vote),
            Kind::Commit(store) => commit::benchmarks::name(self.nodes, store),
        }
    }
}
