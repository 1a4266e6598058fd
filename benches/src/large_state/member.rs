//! A benchmark node in a child process. It executes [`Order`]s from the parent process and sends
//! [`Report`]s back.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;

use biglock::kv::{Command, KvStore};
use biglock::{
    Applied, Change, Config, FrozenState, Node, NodeId, Proposal, RestoreError, StateMachine,
    Status,
};
use biglock_doubles::open_or_create;
use biglock_udp::{UdpConfig, UdpTransport};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::support::nodes::{CLUSTER, node_dir};
use crate::support::pauses::Pauses;
use crate::support::processes::{self, report, spawn};
use crate::support::results::nanos;
use crate::support::stopwatch::{Moment, now, pause};

/// The size of one key-value pair in a snapshot, in bytes. The log entry that writes the pair is
/// about the same size, and fits into a datagram of the default size.
pub const ENTRY: u64 = 960;
const VALUE: usize = 940;

/// The number of nodes in a cluster.
pub const NODES: usize = 3;

/// The configuration that the benchmark passes to a node's process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The node's zero-based index.
    pub node: usize,
    /// The node ID. An ID above `NODES` means that the node joins an existing cluster.
    pub id: NodeId,
    /// The address to listen on. With port 0, the system chooses the port.
    pub listen: SocketAddr,
    /// The directory that contains the directories of all nodes.
    pub dir: PathBuf,
    /// [`Config::snapshot_after_bytes`].
    pub log_limit: usize,
    /// The number of keys that the store is filled with before the measured writes begin. It is 0
    /// for a joining node, which receives the keys from the leader.
    pub keys: u64,
}

/// What the benchmark sends to a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Order {
    /// Starts the Raft node, given the addresses of all nodes.
    Start(Vec<(NodeId, SocketAddr)>),
    /// Makes the leader propose the command that fills every node's store. Other nodes ignore this.
    Fill,
    /// Sets the rate, in bytes per second, at which the node proposes writes whenever it is leader.
    Write(u64),
    /// `Replace(old, new, address)` makes the leader remove node `old`, and add node `new` as a
    /// learner at `address`. Other nodes ignore this order.
    Replace(NodeId, NodeId, SocketAddr),
}

/// What a node sends to the benchmark.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Report {
    /// The socket is bound.
    Ready(SocketAddr),
    /// The store has been filled with the initial keys.
    Filled,
    /// The node's current status, sent every [`POLL`].
    Status(Box<Status>),
    /// The node begins to take a snapshot.
    Snapshot,
    /// The time from when a batch of commands was due until its last command completed, in
    /// nanoseconds.
    Commit(u64),
    /// The longest scheduling pause in this process so far, in nanoseconds.
    Stall(u64),
}

/// The interval between a node's status reports.
pub const POLL: Duration = Duration::from_millis(10);

/// The interval between two batches of commands.
const PACE: Duration = Duration::from_millis(4);
/// The maximum number of commands in a batch.
const MAX_BATCH: u64 = 512;
/// The maximum number of commands in flight: about one second of writes at the steady rate.
const MAX_IN_FLIGHT: u64 = 16 * 1024;

impl Member {
    /// Reads the node's configuration from the command line. Returns `None` if this process was not
    /// started as a child node.
    ///
    /// # Panics
    /// If the configuration is invalid.
    pub fn from_arguments() -> Option<Member> {
        processes::description()
    }

    /// Runs the node until the standard input ends.
    ///
    /// # Panics
    /// If the node does not start.
    pub fn run(self) {
        let joins = self.id.0 > NODES as u64;
        let mut udp = UdpConfig::new(self.id, CLUSTER, self.listen);
        udp.insecure = true;
        let transport = UdpTransport::bind(udp).expect("a free address on loopback");
        report(&Report::Ready(transport.local_addr()));

        let mut orders = processes::orders();
        let Some(Order::Start(peers)) = orders.next() else {
            return;
        };
        let mut config = if joins {
            Config::joining(self.id.0)
        } else {
            Config::new(self.id.0, 1..=NODES as u64)
        };
        config.snapshot_after_bytes = self.log_limit;
        let storage = open_or_create(node_dir(&self.dir, self.node), self.id.0);
        let storage = storage.expect("a storage");
        let transport = transport.with_peers(peers.into_iter().collect());
        let state = Reporting {
            store: KvStore::new(),
            keys: self.keys,
        };
        let node = Node::start(config, storage, transport, state);
        let node = Arc::new(node.expect("the node starts"));
        assert!(
            put(0).len() <= node.max_command_bytes(),
            "a datagram carries a command"
        );

        let rate = Arc::new(AtomicU64::new(0));
        let (writer, wanted, watched) = (node.clone(), rate.clone(), node.clone());
        spawn("writer", move || write(&writer, &wanted, self.keys));
        spawn("status", move || report_status(&watched));
        for order in orders {
            match order {
                Order::Start(_) => {}
                Order::Fill if node.is_leader() => {
                    let fill = node.propose(FILL).expect("a leader that stays");
                    fill.wait().expect("a leader that stays");
                }
                Order::Write(bytes) => rate.store(bytes, Ordering::Relaxed),
                Order::Replace(old, id, address) if node.is_leader() => {
                    let address = address.to_string();
                    for change in [Change::Remove(old), Change::AddLearner { id, address }] {
                        node.change_members(&change).expect("a leader that stays");
                    }
                }
                Order::Fill | Order::Replace(..) => {}
            }
        }
    }
}

/// A command that sets a key to a value of [`VALUE`] bytes.
fn put(key: u64) -> Bytes {
    Command::put(format!("key {key:>10}"), vec![key as u8; VALUE]).into()
}

/// Proposes writes at `rate` bytes per second whenever this node is the leader.
///
/// A long stall keeps the writer from proposing, which would leave the stall with too few samples
/// (coordinated omission). So each batch that could not be proposed also yields a sample, which
/// ends when the next batch completes.
fn write(node: &Node, rate: &AtomicU64, keys: u64) {
    let (sent, waiting) = channel::<(Vec<Moment>, u64, Proposal)>();
    let replied = Arc::new(AtomicU64::new(0));
    let replies = replied.clone();
    spawn("replies", move || {
        for (due, count, last) in waiting {
            // An error means that the node has lost leadership. Report the time waited in that case
            // too.
            let _ = last.wait();
            let end = now();
            for begin in due {
                report(&Report::Commit(nanos(end.since(begin))));
            }
            replies.fetch_add(count, Ordering::Relaxed);
        }
    });

    let (mut key, mut due) = (0, Vec::new());
    let (mut before, mut owed) = (now(), 0.0);
    loop {
        pause(PACE);
        let begin = now();
        let rate = rate.load(Ordering::Relaxed);
        owed += rate as f64 * begin.since(before).as_secs_f64() / ENTRY as f64;
        owed = owed.min(MAX_BATCH as f64);
        before = begin;
        if rate == 0 || keys == 0 || !node.is_leader() {
            owed = 0.0;
            due.clear();
            continue;
        }
        if owed >= 1.0 {
            due.push(begin);
        }
        if key - replied.load(Ordering::Relaxed) > MAX_IN_FLIGHT {
            continue;
        }
        // Hash the counter to scatter the writes over all keys, as in a real workload.
        let commands: Vec<Bytes> = (key..key + owed as u64)
            .map(|key| put(key.wrapping_mul(0x9E37_79B9) % keys))
            .collect();
        let (mut proposals, _) = node.propose_all(commands);
        let count = proposals.len() as u64;
        key += count;
        owed -= count as f64;
        if let Some(last) = proposals.pop() {
            let batch = (std::mem::take(&mut due), count, last);
            sent.send(batch).expect("a thread that waits");
        }
    }
}

/// Periodically reports the node's status and the longest scheduling pause to the parent process.
fn report_status(node: &Node) {
    let pauses = Pauses::watch();
    loop {
        report(&Report::Status(Box::new(node.status())));
        report(&Report::Stall(pauses.longest()));
        pause(POLL);
    }
}

/// The command that fills the store with its initial keys. Filling by a command makes the apply
/// thread allocate the whole state, as in a real application. This matters for the memory
/// measurements, because allocators keep a separate heap for each thread.
const FILL: &str = "fill";

/// A `KvStore` that tells the parent process when it has been filled, and when a snapshot begins.
struct Reporting {
    store: KvStore,
    keys: u64,
}

impl StateMachine for Reporting {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        if command != FILL.as_bytes() {
            return self.store.apply(at, command);
        }
        for key in 0..self.keys {
            self.store.apply(at, &put(key));
        }
        report(&Report::Filled);
        Bytes::new()
    }

    fn is_instant(&self) -> bool {
        self.store.is_instant()
    }

    fn snapshot(&mut self) -> Bytes {
        report(&Report::Snapshot);
        self.store.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.store.restore(snapshot)
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        report(&Report::Snapshot);
        self.store.freeze()
    }

    fn restore_from(&mut self, snapshot: &mut dyn io::Read) -> Result<(), RestoreError> {
        self.store.restore_from(snapshot)
    }
}
