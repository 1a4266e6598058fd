//! Runs the clients of the fault-injection test, and records their operations for the
//! linearizability check.
//!
//! Each round of faults uses its own keys and history, which keeps the histories short. An
//! operation that is still running when its history is checked is treated as having an unknown
//! outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, bail};
use biglock::kv::{Command, Reply};
use biglock::{Clock, NodeId, Time};
use biglock_launcher::Namespace;
use biglock_udp::{ClientConfig, ClientError, KvClient, Swapped};
use biglock_verify::simulator::linearizable::{self, History};
use bytes::Bytes;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use fastrand::Rng;

use super::arguments::Args;
use super::cluster::CLUSTER;

/// Each round has this many keys, or one for every two clients if that is more. The check would
/// take too long with many concurrent operations on one key.
const MIN_KEYS: u64 = 5;

/// How long a client waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The longest pause between two operations of a client, in milliseconds for each key. The pauses
/// thus keep a large number of clients from overloading the test's network.
const PAUSE_PER_KEY: f64 = 0.4;
const MIN_LONGEST_PAUSE: u64 = 20;

/// The longest value that a client writes, in bytes.
const LONGEST_VALUE: usize = 30_000;

/// The base of the client IDs used for the reads at the end of the test. The history attributes the
/// reads from node `n` to client `READERS + n`.
const READERS: u64 = 10_000;

/// The client threads that generate the load. They stop when this value is dropped.
pub struct Load {
    shared: Arc<Shared>,
    rounds: Vec<Arc<Round>>,
    stop: Option<Sender<()>>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    clock: Clock,
    keys: u64,
    /// The `KvClient` that all threads use, if they share one. The first thread connects it,
    /// because a socket belongs to the network namespace of the thread that opens it.
    common: Option<OnceLock<KvClient>>,
    round: Mutex<Arc<Round>>,
    counts: Mutex<Counts>,
    served: Mutex<Served>,
}

/// Records which clients have completed an operation that began at or after `since`. Each element
/// of `operations` is `(client ID, is a read)`.
#[derive(Default)]
struct Served {
    since: Time,
    operations: BTreeSet<(u64, bool)>,
}

/// One round, as the clients see it.
struct Round {
    number: u64,
    servers: BTreeMap<NodeId, SocketAddr>,
    history: Mutex<History>,
}

/// The numbers of operations by their outcome.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// The number of operations that got a reply.
    pub answered: u64,
    /// The number of failed operations, by kind of error.
    pub failed: BTreeMap<String, u64>,
}

impl Load {
    /// Creates a load whose clients have not started yet.
    pub fn new(servers: BTreeMap<NodeId, SocketAddr>, args: &Args) -> Load {
        let round = Round::new(0, servers);
        let shared = Shared {
            clock: Clock::monotonic(),
            keys: MIN_KEYS.max(u64::from(args.clients) / 2),
            common: args.shared.then(OnceLock::new),
            round: Mutex::new(round.clone()),
            counts: Mutex::default(),
            served: Mutex::default(),
        };
        Load {
            shared: Arc::new(shared),
            rounds: vec![round],
            stop: None,
            threads: Vec::new(),
        }
    }

    /// Starts the clients, each on one of the hosts. Clients that share a `KvClient` are all on the
    /// first host.
    pub fn start(
        &mut self,
        clients: u16,
        mut hosts: Vec<Namespace>,
        seed: u64,
    ) -> anyhow::Result<()> {
        if self.shared.common.is_some() {
            hosts.truncate(1);
        }
        let (stop, stopped) = crossbeam_channel::bounded(0);
        let hosts = Arc::new(hosts);
        for number in 1..=u64::from(clients) {
            let (shared, stopped, hosts) = (self.shared.clone(), stopped.clone(), hosts.clone());
            let client = move || {
                let host = &hosts[number as usize % hosts.len()];
                let entered = host.enter();
                entered.expect("the thread that created the namespace could enter it");
                let rng = Rng::with_seed(seed.wrapping_add(number));
                Client::new(number, shared, rng).run(&stopped);
            };
            let thread = thread::Builder::new()
                .name(format!("client {number}"))
                .spawn(client)
                .context("cannot start a thread for a client")?;
            self.threads.push(thread);
        }
        self.stop = Some(stop);
        Ok(())
    }

    /// Starts the next round of the test. The clients switch to fresh keys and an empty history,
    /// and send their requests to `servers`.
    pub fn next_round(&mut self, servers: BTreeMap<NodeId, SocketAddr>) {
        let round = Round::new(self.rounds.len() as u64, servers);
        self.rounds.push(round.clone());
        *locked(&self.shared.round) = round;
    }

    /// Checks the history of the round before the current one.
    ///
    /// # Errors
    /// If it is not linearizable.
    pub fn check_previous(&self) -> anyhow::Result<()> {
        match self.rounds.iter().rev().nth(1) {
            Some(round) => round.check(),
            None => Ok(()),
        }
    }

    /// Stops the clients.
    pub fn stop(&mut self) -> anyhow::Result<()> {
        self.stop = None;
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                bail!("a client panicked");
            }
        }
        Ok(())
    }

    /// Asks one node for every key that the test has used. The reads are added to the histories, so
    /// that the [final check](Load::check_all) covers this node's state.
    ///
    /// # Errors
    /// If a read fails.
    pub fn read_all(&self, node: u8, server: (NodeId, SocketAddr)) -> anyhow::Result<()> {
        for round in &self.rounds {
            for key in 0..self.shared.keys {
                // Use a new client for each read. A client learns of the other nodes from its first
                // reply, and might then read from them instead.
                let mut config = ClientConfig::new(CLUSTER, [server]);
                config.insecure = true;
                let kv = KvClient::connect(config)?;
                let command = Command::get(round.key(key));
                let client = READERS + u64::from(node);
                let result = self.shared.run(round, client, &kv, &command);
                result.with_context(|| format!("cannot read from node {node} at the end"))?;
            }
        }
        Ok(())
    }

    /// Checks that each round's history is linearizable. If [`read_all`](Load::read_all) was called
    /// for every node, this also shows that the nodes have the same state and have lost no
    /// acknowledged write.
    ///
    /// # Errors
    /// If a history is not linearizable.
    pub fn check_all(&self) -> anyhow::Result<()> {
        self.rounds.iter().try_for_each(|round| round.check())
    }

    /// Resets the tracking for [`unserved`](Load::unserved), so that only operations that begin
    /// from now on count.
    pub fn forget_served(&self) {
        let (since, operations) = (self.shared.clock.now(), BTreeSet::new());
        *locked(&self.shared.served) = Served { since, operations };
    }

    /// The clients that have yet to complete a read, a write or both, counting from the last call
    /// of `forget_served`.
    pub fn unserved(&self) -> Vec<u64> {
        let served = locked(&self.shared.served);
        let has = |client, reads| served.operations.contains(&(client, reads));
        let clients = 1..=self.threads.len() as u64;
        clients
            .filter(|client| !(has(*client, true) && has(*client, false)))
            .collect()
    }

    /// The numbers of operations so far.
    pub fn counts(&self) -> Counts {
        locked(&self.shared.counts).clone()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.stop();
    }
}

impl Round {
    fn new(number: u64, servers: BTreeMap<NodeId, SocketAddr>) -> Arc<Round> {
        Arc::new(Round {
            number,
            servers,
            history: Mutex::default(),
        })
    }

    fn connect(&self) -> KvClient {
        let mut config = ClientConfig::new(CLUSTER, self.servers.clone());
        config.insecure = true;
        config.timeout = TIMEOUT;
        KvClient::connect(config).expect("the configuration is valid")
    }

    fn key(&self, number: u64) -> String {
        format!("{}-{number}", self.number)
    }

    fn check(&self) -> anyhow::Result<()> {
        let history = locked(&self.history).clone();
        linearizable::check(&history).with_context(|| {
            let operations = history.len();
            format!(
                "round {} is not linearizable ({operations} operations)",
                self.number
            )
        })
    }
}

impl Shared {
    /// Runs a command and records it.
    fn run(
        &self,
        round: &Round,
        client: u64,
        kv: &KvClient,
        command: &Command,
    ) -> Result<Reply, ClientError> {
        let now = || self.clock.now();
        let id = locked(&round.history).invoke(now(), client, command.clone());
        let (begin, result) = (now(), execute(kv, command));
        let mut served = locked(&self.served);
        if result.is_ok() && begin >= served.since {
            let reads = matches!(command, Command::Get { .. });
            served.operations.insert((client, reads));
        }
        drop(served);
        let mut history = locked(&round.history);
        match &result {
            Ok(reply) => history.complete(now(), id, reply.clone()),
            Err(error) if error.may_have_run() => history.unknown(id),
            // This error guarantees that the command did not run, so the history must be
            // linearizable without the command.
            Err(_) => history.lost(id),
        }
        drop(history);
        let mut counts = locked(&self.counts);
        match &result {
            Ok(_) => counts.answered += 1,
            Err(error) => *counts.failed.entry(kind(error)).or_default() += 1,
        }
        result
    }
}

/// Sends the command to the cluster. A read does not go through the log.
fn execute(kv: &KvClient, command: &Command) -> Result<Reply, ClientError> {
    match command.clone() {
        Command::Get { key } => kv.get(key).map(Reply::Value),
        Command::Put { key, value } => kv.put(key, value).map(|()| Reply::Done),
        Command::Append { key, value } => kv.append(key, value).map(|()| Reply::Done),
        Command::Delete { key } => kv.delete(key).map(|()| Reply::Done),
        Command::CompareAndSwap { key, expected, new } => kv
            .compare_and_swap(key, expected, new)
            .map(|swapped| match swapped {
                Swapped::Done => Reply::Done,
                Swapped::Found(value) => Reply::Mismatch(value),
            }),
    }
}

/// The kind of an error, without details.
fn kind(error: &ClientError) -> String {
    match error {
        ClientError::TimedOut {
            may_have_run: true, ..
        } => "no answer in time".into(),
        ClientError::TimedOut { .. } => "no answer in time, certainly not run".into(),
        ClientError::TooLarge { .. } => "longer than the node accepts".into(),
        other => other.to_string(),
    }
}

struct Client {
    number: u64,
    shared: Arc<Shared>,
    rng: Rng,
    /// A counter that makes every written value unique, which helps the linearizability check.
    written: u64,
    /// The last value seen for each key, which is used as the expected value of a compare-and-swap.
    seen: BTreeMap<u64, Option<Bytes>>,
}

impl Client {
    fn new(number: u64, shared: Arc<Shared>, rng: Rng) -> Client {
        Client {
            number,
            shared,
            rng,
            written: 0,
            seen: BTreeMap::new(),
        }
    }

    /// Works until `stopped` is disconnected.
    fn run(&mut self, stopped: &Receiver<()>) {
        let mut connection: Option<(u64, KvClient)> = None;
        loop {
            let round = locked(&self.shared.round).clone();
            let kv = match &mut connection {
                Some((number, kv)) if *number == round.number => kv,
                other => {
                    let kv = match &self.shared.common {
                        Some(common) => common.get_or_init(|| round.connect()).clone(),
                        None => round.connect(),
                    };
                    self.seen.clear();
                    &mut other.insert((round.number, kv)).1
                }
            };
            let key = self.rng.u64(..self.shared.keys);
            let command = self.command(key, round.key(key));
            let reply = self.shared.run(&round, self.number, kv, &command);
            if let Ok(Reply::Value(value) | Reply::Mismatch(value)) = reply {
                self.seen.insert(key, value);
            }
            let longest = MIN_LONGEST_PAUSE.max((self.shared.keys as f64 * PAUSE_PER_KEY) as u64);
            let pause = Duration::from_millis(self.rng.u64(1..=longest));
            if stopped.recv_timeout(pause) == Err(RecvTimeoutError::Disconnected) {
                break;
            }
        }
    }

    fn command(&mut self, number: u64, key: String) -> Command {
        self.written += 1;
        let mut value = format!("{}.{} ", self.number, self.written);
        if self.rng.u8(..20) == 0 {
            // Pad the value, so that it usually exceeds one datagram and must be fragmented.
            value += &"long ".repeat(self.rng.usize(..LONGEST_VALUE / 5));
        }
        match self.rng.u8(..20) {
            0..8 => Command::get(key),
            8..12 => Command::put(key, value),
            12..16 => Command::append(key, value),
            16..19 => {
                let expected = self.seen.get(&number).cloned().flatten();
                Command::compare_and_swap(key, expected, value)
            }
            _ => Command::delete(key),
        }
    }
}

/// Locks `value` and ignores poisoning, because a panic never leaves these values inconsistent.
fn locked<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}
