//! A real node with a manual clock, whose peers are played by the test.

use std::sync::{Arc, mpsc};

use biglock::disk_parts::Sizes;
use biglock::raft::Body;
use biglock::{
    Clock, Config, DiskStorage, Inbox, Message, Node, NodeId, Outside, StateMachine, Storage,
};
use biglock_doubles::cluster::message;
use biglock_doubles::disk::FakeDisk;
use biglock_doubles::manual_time::settle;
use biglock_doubles::watchdog::start_node;
use biglock_doubles::{HookedStorage, HookedTransport};

/// Opens the storage of node 1, without its background thread.
pub fn open_fake(disk: &FakeDisk) -> DiskStorage {
    let dir = Arc::new(disk.clone());
    DiskStorage::open_in(dir, NodeId(1), Sizes::default(), Clock::manual()).unwrap()
}

/// Node 1, and both ends of its transport.
pub struct Scripted {
    pub node: Node,
    inbox: Inbox,
    sent: mpsc::Receiver<Message>,
}

impl Scripted {
    pub fn start(
        mut config: Config,
        storage: impl Storage + 'static,
        state: impl StateMachine + 'static,
    ) -> Scripted {
        config.clock = Clock::manual();
        let ((started, inbox), (sends, sent)) = (mpsc::channel(), mpsc::channel());
        let transport = HookedTransport::unconnected()
            .on_start(move |_, inbox| {
                started.send(inbox).unwrap();
                Ok(())
            })
            .on_send(move |_, _, messages| {
                for message in messages {
                    let _ = sends.send(message.clone());
                }
            });
        // The scripted leader has held no election, so the node must accept entries without a vote.
        let storage = HookedStorage::new(storage).volatile(true);
        let node = start_node(config, storage, transport, state).unwrap();
        settle(&node);
        let inbox = inbox.recv().unwrap();
        Scripted { node, inbox, sent }
    }

    /// Delivers a message from node 2, and waits until the node has done the resulting work.
    pub fn deliver(&self, term: u64, body: Body) {
        let message = message(2, 1, term, body);
        self.inbox.deliver(&mut Outside::caller(), message);
        settle(&self.node);
    }

    /// The messages that the node has sent since the last call.
    pub fn take_sent(&self) -> Vec<Message> {
        self.sent.try_iter().collect()
    }
}
