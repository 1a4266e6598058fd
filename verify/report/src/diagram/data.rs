//! The data model of a space-time diagram, from which both its text and its SVG are drawn.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The prefix of the failure message for a deadlock.
pub const DEADLOCK: &str = "deadlock: every remaining thread waits, and none can wake another";

/// Locks that do not belong to a node are numbered from this value upwards. Lower lock IDs are
/// reserved for the nodes: the lock of node N has lock ID N.
pub const FIRST_MONITOR: u64 = 1_001;

/// The data of a diagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagram {
    /// The names of the lanes, from left to right.
    pub lanes: Vec<String>,
    /// The steps.
    pub story: Story,
    /// The failure message, which describes the violated property. Empty if nothing failed.
    pub broken: String,
    /// For a diagram of a passing execution, the goal that the execution reaches. Otherwise empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub goal: String,
    /// The names of the locks that belong to no node, keyed by lock ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub locks: BTreeMap<u64, String>,
}

/// The steps, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Story {
    /// Each lane is a thread.
    Threads(Vec<Row>),
    /// Each lane is a node.
    Nodes(Journey),
}

/// One action of a thread, or a gap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    /// A thread, identified by its lane index, performed an action.
    Did(usize, Act),
    /// This many steps are omitted.
    LeftOut(usize),
}

/// An action of a thread. Locks are given by lock ID: 0 for an unnamed lock, N for the lock of node
/// N, and [`FIRST_MONITOR`] or higher for any other lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Act {
    /// The thread requests a lock for the named critical section.
    Wants(u64, String),
    /// The thread acquires a lock and enters the named critical section.
    Enters(u64, String),
    /// The thread wakes up, reacquires the lock and resumes the named critical section.
    Wakes(u64, String),
    /// The thread changes the data that the lock guards.
    Changes(String),
    /// The thread releases the lock and waits for the named event.
    Sleeps(String),
    /// The thread's broadcast wakes the thread in the given lane. This action precedes the
    /// broadcaster's `Leaves` or `Sleeps`.
    Rouses(usize),
    /// The thread releases the lock. The flag is true if it also broadcasts.
    Leaves(bool),
    /// The thread sends a message to the node with the given ID.
    Sends(u64, String),
    /// The thread completes a durable write of the described record.
    Writes(String),
    /// A free-form note about the thread.
    Notes(String),
}

/// An execution of a cluster, as a sequence of steps by its nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Journey {
    /// The initial state of nodes that do not start empty.
    pub begins: Vec<(usize, String)>,
    /// The steps.
    pub hops: Vec<Hop>,
    /// If the execution ends with a fault-free phase, the number of steps before that phase.
    /// Messages still in transit when the phase begins are dropped.
    pub quiet: Option<usize>,
}

/// One step of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hop {
    /// The lane of the node that takes the step.
    pub lane: usize,
    /// What causes the step.
    pub cause: Cause,
    /// What the step changes.
    pub changes: Vec<String>,
    /// What the step sends.
    pub sends: Vec<Sent>,
}

/// What causes a step of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// A message arrives.
    Arrives {
        /// The lane of its sender.
        from: usize,
        /// The message.
        text: String,
        /// True if the message arrives so late that the receiver's last contact with a leader no
        /// longer counts as recent.
        late: bool,
    },
    /// Any other event, such as a timeout.
    Happens(String),
}

/// A message that a step sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sent {
    /// The lane of its receiver.
    pub to: usize,
    /// The message.
    pub text: String,
    /// The indexes of the steps in which the message is delivered. The list is empty if the message
    /// is lost or still in transit at the end, and has several entries if it is duplicated.
    pub arrives: Vec<usize>,
}

impl Diagram {
    /// The diagram of a failure, without named locks.
    pub fn new(lanes: Vec<String>, story: Story, broken: impl Into<String>) -> Diagram {
        Diagram {
            lanes,
            story,
            broken: broken.into(),
            goal: String::new(),
            locks: BTreeMap::new(),
        }
    }

    /// Turns this into the diagram of a passing execution that reaches `goal`, keeping its steps.
    pub fn reaching(self, goal: impl Into<String>) -> Diagram {
        Diagram {
            broken: String::new(),
            goal: goal.into(),
            ..self
        }
    }

    /// Whether the diagram has too many lanes to be printed in portrait orientation.
    pub fn is_wide(&self) -> bool {
        self.lanes.len() > 2
    }

    /// Prefixes a critical section's name with the name of its lock, if any: "node 1: campaign".
    pub(super) fn place(&self, lock: u64, section: &str) -> String {
        match self.locks.get(&lock) {
            Some(name) => format!("{name}: {section}"),
            None if lock == 0 || lock >= FIRST_MONITOR => section.into(),
            None => format!("node {lock}: {section}"),
        }
    }
}
