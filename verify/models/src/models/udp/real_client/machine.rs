//! A node and its UDP transport without threads. The model runs each thread's loop iterations
//! itself.

use std::net::SocketAddr;
use std::sync::Arc;

use biglock::raft::{Identity, StorageId};
use biglock::{
    Batch, Clock, Config, Members, MemoryStorage, NodeId, Outside, Storage, StorageError, Stored,
    Time, Transport,
};
use biglock_udp::UdpConfig;
use biglock_udp::internals::Lookup;

use crate::models::udp::network::{LONG, Peer};
use crate::models::udp::process::{Datagram, Process};
use crate::world::{HEARTBEAT, Loops, TIMEOUT, World};

/// A node that runs this many loop iterations without time passing is considered stuck.
const MAX_TURNS: usize = 200;

/// A read query of `ASKS_FOR_LONG` bytes gets a large reply, which ends with `PADDING` zeros.
pub(super) const ASKS_FOR_LONG: usize = 2;
pub(super) const PADDING: usize = 24_000;

/// A read query of this length gets a reply that just exceeds the default datagram size.
pub(super) const ASKS_FOR_MEDIUM: usize = 3;

/// The number of zeros that pad the reply to a read query of `question` bytes.
pub(super) fn padding(question: usize) -> usize {
    match question {
        ASKS_FOR_LONG => PADDING,
        ASKS_FOR_MEDIUM => LONG,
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Runs,
    /// The process has exited, so senders are told that its port is closed.
    Killed,
    Silent,
}

pub(super) struct Machine {
    pub(super) owner: Owner,
    pub(super) state: State,
    /// The next time at which a thread of the node or its transport has work.
    pub(super) due: Time,
    peer: Peer,
    loops: Loops,
}

impl Machine {
    /// Starts a node. Election timeouts grow with the node ID, so node 1 is elected first.
    ///
    /// The node answers a read with the query's first byte, its `owner` and its
    /// [log](Machine::log), so that the caller can check where the reply came from and whether it
    /// is current.
    pub(super) fn start(world: &World, clock: &Clock, owner: Owner, udp: UdpConfig) -> Machine {
        let (id, ids) = (udp.id.0, 1..=udp.peers.len() as u64);
        let (seed, timeout) = (10 * owner as u64 + id, TIMEOUT * (id as u32 + 1) / 2);
        let mut config = Config::new(id, ids.clone());
        (config.election_timeout_min, config.election_timeout_max) = (timeout, timeout);
        (config.heartbeat_interval, config.clock) = (HEARTBEAT, clock.clone());
        let folder = (owner != Owner::Anonymous).then_some(StorageId(seed));
        let storage = Folder(folder, MemoryStorage::new());
        let mut process = Process::assemble(world, (udp, clock.clone()), config, storage, seed);
        process.record().replies = true;
        process.record().follows_members = true;
        let state = process.clone();
        let reader = move |question: &[u8]| {
            let padding = vec![0; padding(question.len())];
            [&question[..1], &[owner as u8], &log(&state), &padding]
                .concat()
                .into()
        };
        process.udp = Arc::new((*process.udp).clone().with_reader(reader));
        let members = Members::voting(ids.map(NodeId));
        process.udp.members_changed(&Outside::caller(), &members);
        // Enter one critical section, so that the observer records when each thread has work.
        process.node.status(&mut Outside::caller());
        Machine {
            owner,
            state: State::Runs,
            due: clock.now(),
            peer: Peer::new(process),
            loops: Loops::default(),
        }
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.peer.process.config().listen
    }

    /// Advances the clock that all machines share. The other machines need no wake-up, because they
    /// have no sleeping threads.
    pub(super) fn set_clock(&self, to: Time) {
        let monitor = self.peer.process.udp.monitor();
        monitor.tick(&mut Outside::claim("time"), to);
    }

    pub(super) fn leads(&self) -> bool {
        self.state == State::Runs && self.peer.process.record().leads
    }

    /// Begins a leadership transfer, if this node can.
    pub(super) fn transfer_to(&mut self, id: u64) {
        let _may_not_lead =
            (self.peer.process.node).begin_transfer(&mut Outside::caller(), NodeId(id));
        self.due = Time::ZERO;
    }

    /// The first byte (the call's number) of each command that this node has applied.
    pub(super) fn log(&self) -> Vec<u8> {
        log(&self.peer.process)
    }

    pub(super) fn receive(&mut self, datagram: Datagram) {
        self.peer.process.record().arrived.push_back(datagram);
        self.peer.receive();
        self.due = Time::ZERO;
    }

    /// Runs all work of the node and its transport that is due at `now`. Returns the datagrams
    /// sent.
    pub(super) fn work(&mut self, now: Time) -> Vec<Datagram> {
        let Peer {
            process, sender, ..
        } = &self.peer;
        for _ in 0..MAX_TURNS {
            let (due, thread) = self.loops.next_turn(process.record().due);
            if due <= now {
                self.loops.turn(thread, &process.node);
                continue;
            }
            self.due = due.min(now + process.due().0);
            if now < self.due {
                return std::mem::take(&mut process.record().sent);
            }
            let sender = sender.as_ref().expect("no thread has it");
            sender.turn(&mut Outside::claim("sender"), Lookup::run);
        }
        panic!("a node still has work after {MAX_TURNS} turns in which no time has passed");
    }
}

fn log(process: &Process) -> Vec<u8> {
    Vec::from_iter(process.record().applied.iter().map(|command| command[0]))
}

/// An in-memory storage that can report a data directory ID, as `DiskStorage` does.
struct Folder(Option<StorageId>, MemoryStorage);

impl Storage for Folder {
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
