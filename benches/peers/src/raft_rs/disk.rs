//! Durable storage for raft-rs in the election benchmark. It uses Biglock's storage, so that a
//! write costs the same for both libraries.

use std::path::Path;

use biglock::{Batch, Entry, HardState, NodeId, Outside, Payload, Storage, Term, Time};
use biglock_benches::support::nodes::{Store, store};
use raft::eraftpb;

pub(super) struct Disk {
    storage: Box<dyn Storage>,
}

impl Disk {
    /// Creates the storage of a node under `dir`.
    pub(super) fn create(kind: Store, dir: &Path, node: usize) -> Disk {
        let mut storage = store(kind, dir, node);
        storage.load(&Outside::caller()).expect("an empty storage");
        Disk { storage }
    }

    /// Writes the term, the vote and the entries with one fsync. The entries are stored as no-ops,
    /// because an election appends only the new leader's empty entry.
    pub(super) fn write(&mut self, state: &eraftpb::HardState, entries: &[eraftpb::Entry]) {
        let mut batch = Batch::new(HardState {
            term: Term(state.term),
            voted_for: (state.vote != 0).then_some(NodeId(state.vote)),
        });
        if let Some(first) = entries.first() {
            let empty = |entry: &eraftpb::Entry| Entry {
                term: Term(entry.term),
                time: Time::ZERO,
                payload: Payload::Noop,
            };
            batch = batch.with_log(first.index, entries.iter().map(empty).collect::<Vec<_>>());
        }
        self.storage
            .write(&Outside::caller(), batch)
            .expect("a durable write");
    }
}
