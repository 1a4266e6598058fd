//! raft-rs without threads: three nodes in one thread, with direct calls.

use std::collections::VecDeque;
use std::time::Duration;

use raft::eraftpb::Message;

use super::{LEADER, Node};
use crate::in_flight::Window;
use crate::stopwatch::now;
use crate::{MeasuredCluster, NODES, command, number};

/// The payload limit of a message in bytes. It can be large, because messages stay in the process.
const MAX_MESSAGE: u64 = 1 << 20;

/// The three nodes, and the messages between them.
pub struct ProtocolOnly {
    nodes: Vec<Node>,
    wire: VecDeque<Message>,
    proposed: u64,
}

impl ProtocolOnly {
    /// Creates the nodes and elects a leader.
    ///
    /// # Panics
    /// If the election fails.
    pub fn start() -> ProtocolOnly {
        let mut cluster = ProtocolOnly {
            nodes: (1..=NODES).map(|id| Node::new(id, MAX_MESSAGE)).collect(),
            wire: VecDeque::new(),
            proposed: 0,
        };
        cluster.nodes[0].campaign();
        cluster.settle(|_| ());
        assert!(cluster.nodes[0].leads(), "the only candidate wins");
        cluster
    }

    /// Delivers messages until there are none. Calls `applied` for each command that the leader
    /// applies.
    fn settle(&mut self, mut applied: impl FnMut(&[u8])) {
        let wire = &mut self.wire;
        self.nodes[0].work(|messages| wire.extend(messages), &mut applied);
        while let Some(message) = wire.pop_front() {
            let to = message.to;
            let node = &mut self.nodes[to as usize - 1];
            node.step(message);
            node.work(
                |messages| wire.extend(messages),
                |command| {
                    if to == LEADER {
                        applied(command);
                    }
                },
            );
        }
    }
}

impl MeasuredCluster for ProtocolOnly {
    fn commit(&mut self, commands: u64, in_flight: usize) -> Duration {
        let first = self.proposed;
        self.proposed += commands;
        let begin = now();
        let mut window = Window::new(first..self.proposed, in_flight);
        while !window.is_over() {
            self.nodes[0].propose(window.open().map(command));
            self.settle(|command| window.reply(number(command)));
        }
        begin.elapsed()
    }
}
