//! The nodes of these models, whose replies show which cluster has answered, and what it has run.

use std::sync::{Arc, Mutex};

use biglock::raft::{Identity, StorageId};
use biglock::{
    Applied, Batch, Config, MemoryStorage, Outside, RestoreError, StateMachine, Storage,
    StorageError, Stored,
};
use biglock_site::{Setup, Site, locked};
use biglock_udp::UdpConfig;
use biglock_udp::codec::MAX_DATAGRAM;
use bytes::Bytes;

use crate::models::udp::process::{RECEIVE_BUFFER, answer};
use crate::world::{HEARTBEAT, TIMEOUT};

/// A read query of `ASKS_FOR_LONG` bytes gets a large reply, which ends with `PADDING` zeros.
pub(super) const ASKS_FOR_LONG: usize = 2;
pub(super) const PADDING: usize = 24_000;

/// The number of zeros that pad the reply to a read query of `question` bytes.
pub(super) fn padding(question: usize) -> usize {
    match question {
        ASKS_FOR_LONG => PADDING,
        _ => 0,
    }
}

/// The cluster to which a node belongs; `Own` is the client's. All clusters are configured with the
/// same cluster number, so that number cannot tell them apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Own,
    Other,
    /// An unrelated cluster like `Other`, but its storage provides no identity.
    Anonymous,
}

/// A state machine that records the first byte (the call's number) of each command.
#[derive(Clone, Default)]
pub(super) struct Log(pub(super) Arc<Mutex<Vec<u8>>>);

impl StateMachine for Log {
    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        locked(&self.0).push(command[0]);
        answer(command)
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// Starts a node. Election timeouts grow with the node ID, so node 1 is elected first.
///
/// The node answers a read with the query's first byte, its `owner` and its log, so that the caller
/// can check where the reply came from and whether it is current.
pub(super) fn start(site: &mut Site, owner: Owner, mut udp: UdpConfig) -> Log {
    let (id, log) = (udp.id.0, Log::default());
    let (seed, timeout) = (10 * owner as u64 + id, TIMEOUT * (id as u32 + 1) / 2);
    let mut node = Config::new(id, 1..=udp.peers.len() as u64);
    (node.election_timeout_min, node.election_timeout_max) = (timeout, timeout);
    node.heartbeat_interval = HEARTBEAT;
    (udp.offload, udp.check_processes) = (false, false);
    udp.receive_buffer.get_or_insert(RECEIVE_BUFFER);
    let (is_wide, state) = (udp.max_datagram == MAX_DATAGRAM, log.clone());
    let folder = (owner != Owner::Anonymous).then_some(StorageId(seed));
    let setup = Setup {
        node,
        udp,
        storage: Box::new(Directory(folder, MemoryStorage::new())),
        machine: Box::new(log.clone()),
        reader: Box::new(move |question| {
            let padding = vec![0; padding(question.len())];
            let parts = [&question[..1], &[owner as u8], &locked(&state.0), &padding];
            parts.concat().into()
        }),
        hooks: Box::new(move |it| {
            if is_wide {
                it
            } else {
                it.with_long_messages(None)
            }
        }),
    };
    site.start(setup, seed).expect("the node starts");
    log
}

/// An in-memory storage that can report a data directory ID, as `DiskStorage` does.
struct Directory(Option<StorageId>, MemoryStorage);

impl Storage for Directory {
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError> {
        self.1.load(outside)
    }

    fn identity(&mut self, _: &Outside) -> Result<Option<Identity>, StorageError> {
        let registry = None;
        Ok(self.0.map(|folder| Identity { folder, registry }))
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        self.1.write(outside, batch)
    }

    fn is_instant(&self) -> bool {
        true
    }
}
