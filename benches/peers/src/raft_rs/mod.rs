//! raft-rs 0.7, the crate `raft` of TiKV.
//!
//! raft-rs provides no threads or transport. The drivers here follow its examples and TiKV: a loop
//! takes all input that has arrived, and then processes one `Ready`.

mod disk;
pub mod elections;
pub mod udp;

use raft::eraftpb::{ConfState, Entry, Message, MessageType};
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};
use slog::{Discard, Logger, o};

use self::disk::Disk;
use crate::{Command, ELECTION_TIMEOUT, HEARTBEAT, NODES};

/// The node that starts the first election.
pub const LEADER: u64 = 1;

/// The interval of raft-rs's logical clock.
const TICK: std::time::Duration = std::time::Duration::from_millis(10);

/// One raft-rs node with an in-memory log. It has no state machine: [`work`](Node::work) passes the
/// committed commands to a callback instead.
struct Node {
    raft: RawNode<MemStorage>,
    /// The on-disk copy of the log and the hard state, if the node is durable.
    disk: Option<Disk>,
}

impl Node {
    /// Creates a node whose messages carry at most this many bytes of entries.
    fn new(id: u64, max_message: u64) -> Node {
        Node::with(id, NODES, max_message, |_| ())
    }

    /// Like `new`, but for a cluster of size `nodes`, and lets `change` adjust the configuration.
    fn with(id: u64, nodes: u64, max_message: u64, change: impl FnOnce(&mut Config)) -> Node {
        let ticks = |time: std::time::Duration| (time.as_millis() / TICK.as_millis()) as usize;
        let mut config = Config {
            id,
            election_tick: ticks(ELECTION_TIMEOUT),
            heartbeat_tick: ticks(HEARTBEAT),
            max_size_per_msg: max_message,
            max_inflight_msgs: 256,
            check_quorum: true,
            pre_vote: true,
            // `batch_append` would merge messages without respecting any size limit. It is not
            // needed here, because `propose` already batches its commands into one message.
            batch_append: false,
            // Followers receive the commit index with the next append or heartbeat, as in Biglock.
            skip_bcast_commit: true,
            ..Config::default()
        };
        change(&mut config);
        let members = ConfState::from(((1..=nodes).collect::<Vec<_>>(), vec![]));
        let storage = MemStorage::new_with_conf_state(members);
        let logger = Logger::root(Discard, o!());
        Node {
            raft: RawNode::new(&config, storage, &logger).expect("a valid configuration"),
            disk: None,
        }
    }

    /// Starts an election.
    fn campaign(&mut self) {
        self.raft.campaign().expect("a node that may campaign");
    }

    fn leads(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// Appends these commands as one proposal, so that raft-rs sends one message per follower.
    fn propose(&mut self, commands: impl Iterator<Item = Command>) {
        let mut proposal = Message::default();
        proposal.set_msg_type(MessageType::MsgPropose);
        proposal.from = self.raft.raft.id;
        let entry = |command: Command| Entry {
            data: command.to_vec().into(),
            ..Entry::default()
        };
        proposal.entries = commands.map(entry).collect();
        if !proposal.entries.is_empty() {
            self.raft.raft.step(proposal).expect("a leader");
        }
    }

    /// Handles a message.
    fn step(&mut self, message: Message) {
        self.raft.step(message).expect("a message of a member");
    }

    /// Processes each pending `Ready`: sends its messages, stores its entries, and calls `applied`
    /// for each committed command.
    fn work(&mut self, mut send: impl FnMut(Vec<Message>), mut applied: impl FnMut(&[u8])) {
        let mut apply = |entries: Vec<Entry>| {
            // A new leader's first entry is empty.
            for entry in entries.iter().filter(|entry| !entry.data.is_empty()) {
                applied(&entry.data);
            }
        };
        while self.raft.has_ready() {
            let mut ready = self.raft.ready();
            send(ready.take_messages());
            apply(ready.take_committed_entries());
            let mut store = self.raft.store().wl();
            store.append(ready.entries()).expect("a log without gaps");
            if let Some(state) = ready.hs() {
                store.set_hardstate(state.clone());
            }
            drop(store);
            if let Some(disk) = self.disk.as_mut().filter(|_| ready.must_sync()) {
                disk.write(&self.raft.raft.hard_state(), ready.entries());
            }
            send(ready.take_persisted_messages());
            let mut light = self.raft.advance(ready);
            if let Some(commit) = light.commit_index() {
                self.raft.store().wl().mut_hard_state().set_commit(commit);
            }
            send(light.take_messages());
            apply(light.take_committed_entries());
            self.raft.advance_apply();
        }
    }
}
