//! The state of the cluster, derived from the events of the nodes.

use std::collections::BTreeMap;

use super::process::{Event, EventKind, Incarnation};
use crate::node_event::NodeEvent;

/// A leader and its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leadership {
    /// The term.
    pub term: u64,
    /// The leader of that term.
    pub leader: u64,
}

/// The state of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// The current incarnation. Events of earlier ones are ignored.
    pub incarnation: Incarnation,
    /// The process id.
    pub pid: u32,
    /// The state of the process.
    pub state: ProcessState,
    /// Whether the node has reported that it is running.
    pub ran: bool,
    /// Its term.
    pub term: u64,
    /// The leader of that term, if the node knows it.
    pub leader: Option<u64>,
    /// The number of the latest leadership change.
    change: u64,
    /// The term and vote in the node's storage.
    pub stored: (u64, Option<u64>),
}

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    /// It was started.
    Starting,
    /// The node has reported that it is running.
    Running,
    /// The demo killed it.
    Killed,
    /// It exited by itself.
    Ended,
}

impl NodeState {
    /// The node's role, as far as its events show it.
    pub fn role(&self) -> &'static str {
        match (self.state, self.leader) {
            (ProcessState::Starting, _) => "starting",
            (ProcessState::Killed, _) => "killed",
            (ProcessState::Ended, _) => "ended",
            (ProcessState::Running, None) => "electing",
            (ProcessState::Running, Some(leader)) if leader == self.incarnation.node => "leader",
            (ProcessState::Running, Some(_)) => "follower",
        }
    }

    fn leadership(&self) -> Option<Leadership> {
        let term = self.term;
        self.leader
            .filter(|_| self.state == ProcessState::Running)
            .map(|leader| Leadership { term, leader })
    }
}

/// All nodes.
#[derive(Debug, Default)]
pub struct ClusterState {
    nodes: BTreeMap<u64, NodeState>,
}

impl ClusterState {
    /// All nodes, ordered by number.
    pub fn nodes(&self) -> impl Iterator<Item = (u64, &NodeState)> {
        self.nodes.iter().map(|(&id, node)| (id, node))
    }

    /// One node.
    pub fn node(&self, id: u64) -> Option<&NodeState> {
        self.nodes.get(&id)
    }

    /// A node was started.
    pub fn started(&mut self, incarnation: Incarnation, pid: u32) {
        let stored = self
            .node(incarnation.node)
            .map_or((0, None), |node| node.stored);
        let node = NodeState {
            incarnation,
            pid,
            state: ProcessState::Starting,
            ran: false,
            term: stored.0,
            leader: None,
            change: 0,
            stored,
        };
        self.nodes.insert(incarnation.node, node);
    }

    /// A node was killed.
    pub fn killed(&mut self, id: u64) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.state = ProcessState::Killed;
            node.leader = None;
        }
    }

    /// Processes an event. Returns whether it belongs to the current incarnation of its node.
    pub fn update(&mut self, event: &Event) -> bool {
        let Some(node) = self.nodes.get_mut(&event.incarnation.node) else {
            return false;
        };
        if node.incarnation != event.incarnation || node.state == ProcessState::Killed {
            return false;
        }
        match event.kind {
            EventKind::Reported(NodeEvent::Loaded {
                term, voted_for, ..
            }) => {
                node.term = node.term.max(term);
                node.stored = (term, voted_for);
            }
            EventKind::Reported(NodeEvent::Started { .. }) => {
                node.state = ProcessState::Running;
                node.ran = true;
            }
            EventKind::Reported(NodeEvent::Durable {
                term, voted_for, ..
            }) => node.stored = (term, voted_for),
            EventKind::Reported(NodeEvent::Leadership {
                change,
                term,
                leader,
                ..
            }) if change > node.change => {
                node.change = change;
                node.term = term;
                node.leader = leader;
            }
            EventKind::Ended => {
                node.state = ProcessState::Ended;
                node.leader = None;
            }
            // An outdated leadership change, the final event, a gap, or plain text.
            EventKind::Reported(NodeEvent::Leadership { .. } | NodeEvent::Stopped { .. })
            | EventKind::Reported(NodeEvent::Dropped { .. })
            | EventKind::Stderr(_)
            | EventKind::Invalid(_) => {}
        }
        true
    }

    /// The leadership that at least `count` nodes agree on.
    pub fn known_to(&self, count: usize) -> Option<Leadership> {
        let mut known = BTreeMap::new();
        for leadership in self.nodes.values().filter_map(NodeState::leadership) {
            *known.entry(leadership).or_insert(0) += 1;
        }
        known
            .into_iter()
            .rev()
            .find(|&(_, knowing)| knowing >= count)
            .map(|(leadership, _)| leadership)
    }

    /// The leadership that all nodes agree on.
    pub fn known_to_all(&self) -> Option<Leadership> {
        self.known_to(self.nodes.len())
    }

    /// The number of running nodes.
    pub fn running(&self) -> usize {
        let running = |node: &&NodeState| node.state == ProcessState::Running;
        self.nodes.values().filter(running).count()
    }

    /// A node that exited by itself.
    pub fn ended(&self) -> Option<u64> {
        self.nodes()
            .find(|(_, node)| node.state == ProcessState::Ended)
            .map(|(id, _)| id)
    }
}
