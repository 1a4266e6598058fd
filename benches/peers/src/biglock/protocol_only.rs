//! Biglock's protocol state machines alone: three nodes in one thread, with direct calls.

use std::collections::VecDeque;
use std::time::Duration;

use biglock::Time;
use biglock::raft::{HardState, Message, Payload, Raft, Role, StepContext, Stored, Verdict};

use super::{LEADER, config};
use crate::in_flight::Window;
use crate::stopwatch::now;
use crate::{MeasuredCluster, NODES, command, number};

/// The payload limit of a message in bytes, the same as for raft-rs. It can be large, because the
/// messages never leave the process.
const MAX_MESSAGE: usize = 1 << 20;

/// The context for every protocol step. Its time never advances, so no timeout fires.
const AT: StepContext = StepContext {
    now: Time::ZERO,
    random: 0,
};

/// The three nodes, and the messages between them.
pub struct ProtocolOnly {
    nodes: Vec<Raft>,
    wire: VecDeque<Message>,
    proposed: u64,
}

impl ProtocolOnly {
    /// Creates the nodes and elects a leader.
    ///
    /// # Panics
    /// If the election fails.
    pub fn start() -> ProtocolOnly {
        let raft = |id| {
            let mut settings = config(id).validate().expect("a valid configuration");
            settings.max_payload = MAX_MESSAGE;
            Raft::new(AT, settings, Stored::new(HardState::default()))
        };
        let mut cluster = ProtocolOnly {
            nodes: (1..=NODES).map(raft).collect(),
            wire: VecDeque::new(),
            proposed: 0,
        };
        cluster.elect();
        cluster.settle(|_| ());
        cluster
    }

    fn elect(&mut self) {
        let mut ballot = Some(self.nodes[0].campaign(AT));
        // The loop runs once for the pre-vote and once for the real vote.
        while let Some(carried) = ballot {
            self.settle(|_| ());
            assert_eq!(self.nodes[0].standing(), Some(Verdict::Won));
            ballot = self.nodes[0].count_votes(AT, carried);
        }
        assert!(matches!(self.nodes[0].role(), Role::Leader(_)));
    }

    /// Delivers messages until there are none. Calls `applied` for each command that the leader
    /// applies.
    fn settle(&mut self, mut applied: impl FnMut(&[u8])) {
        self.work(LEADER, &mut applied);
        while let Some(message) = self.wire.pop_front() {
            let to = message.to.0;
            self.nodes[to as usize - 1].receive(AT, message);
            self.work(to, &mut applied);
        }
    }

    /// Handles a node's pending writes, outgoing messages and committed entries.
    ///
    /// As in the raft-rs benchmark, there is no storage besides the node's in-memory log, so each
    /// write is reported as complete without storing anything.
    fn work(&mut self, id: u64, applied: &mut impl FnMut(&[u8])) {
        let raft = &mut self.nodes[id as usize - 1];
        // The leader sends entries before its own write is durable.
        self.wire.extend(raft.take_messages());
        while let Some(write) = raft.take_write() {
            raft.written(write.id);
            self.wire.extend(raft.take_messages());
        }
        let commit = raft.commit();
        if raft.applied() < commit {
            for index in raft.applied() + 1..=commit {
                let entry = raft.log().get(index).expect("a log without snapshots");
                if let (Payload::Command(command), LEADER) = (&entry.payload, id) {
                    applied(command);
                }
            }
            raft.set_applied(commit);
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
            let leader = &mut self.nodes[0];
            for number in window.open() {
                let command = Payload::Command(command(number).to_vec().into());
                leader.push(AT, command).expect("a leader that is not busy");
            }
            leader.send_entries();
            self.settle(|command| window.reply(number(command)));
        }
        begin.elapsed()
    }
}
