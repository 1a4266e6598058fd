//! The fake socket of node 1. It blocks while it is empty, as a real one does.
//!
//! It has no lock that loom sees, because that would multiply the executions. A thread
//! uses it in the same step as its previous critical section, so the node's lock orders all uses.
//! A reply can be handled at any later moment, but datagrams keep the order of those sections.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock};

use biglock::{Message, NodeId, Outside, codec};
use biglock_small::Socket;
use loom::thread::{self, Thread};

use super::cluster::{Cluster, NODE};
use super::watch::Watch;

pub(super) struct FakeSocket<F> {
    watch: Arc<Watch>,
    network: Mutex<Network<F>>,
}

struct Network<F> {
    others: Cluster,
    /// Selects the messages of node 1 that are not lost.
    arrives: F,
    /// The threads that wait in `receive`, each with the place for its datagram.
    parked: VecDeque<(Thread, Arc<OnceLock<Vec<u8>>>)>,
}

impl<F> FakeSocket<F> {
    pub(super) fn new(others: Cluster, watch: Arc<Watch>, arrives: F) -> FakeSocket<F> {
        let parked = VecDeque::new();
        let network = Mutex::new(Network {
            others,
            arrives,
            parked,
        });
        FakeSocket { watch, network }
    }
}

impl<F: FnMut(&Message) -> bool + Send> Socket for FakeSocket<F> {
    fn send(&self, outside: &Outside, to: NodeId, datagram: &[u8]) {
        let message: Option<Message> = codec::decode(datagram).ok();
        self.watch.sends(outside.thread(), message.clone());
        let Network {
            others,
            arrives,
            parked,
        } = &mut *self.network.lock().expect("no panic");
        if to == NODE {
            others.inbox.push_back(datagram.into());
        } else if let Some(message) = message.filter(|it| it.to == to && arrives(it)) {
            others.deliver(message);
            if let Some(then) = others.then.take() {
                then(others);
            }
        }
        let served = parked.len().min(others.inbox.len());
        for ((thread, place), datagram) in parked.drain(..served).zip(others.inbox.drain(..served))
        {
            place.get_or_init(|| datagram);
            thread.unpark();
        }
    }

    fn receive(&self, outside: &Outside) -> Vec<u8> {
        let mut network = self.network.lock().expect("no panic");
        let datagram = network.others.inbox.pop_front().unwrap_or_else(|| {
            let place = Arc::new(OnceLock::new());
            network.parked.push_back((thread::current(), place.clone()));
            drop(network);
            self.watch.awaits_datagram(outside.thread());
            thread::park();
            place.get().expect("only a sender wakes it").clone()
        });
        self.watch.receives(outside.thread(), &datagram);
        datagram
    }
}
