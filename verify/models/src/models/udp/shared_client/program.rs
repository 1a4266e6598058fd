//! The program that uses the client. It numbers its calls, and checks the result of each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::task::Wake;
use std::time::Duration;

use biglock::Time;
use biglock::lock::sync::set_spawn_limit;
use biglock_udp::{Client, ClientConfig, ClientError, LastResponse};
use bytes::Bytes;

use super::node;
use super::system::{DEADLINE, FakeSystem, Signal};
use crate::harness::locked;
use crate::models::udp::CHECKED;
use crate::models::udp::process::{CLUSTER, address, answer};
use crate::world::{Task, World};
use crate::{checker, places};

/// The number of the call that the set-up makes.
const WARM_UP: u8 = 0;

/// The critical section that the client enters if it cannot start a thread.
pub(super) const NO_THREAD: &str = "do without a thread";

pub(super) const NOT_SENT: &str = "a call times out before it is sent";
pub(super) const IN_DOUBT: &str = "a command runs although its call fails";
pub(super) const REFUSED: &str = "a closed client refuses a call";
pub(super) const TWO_LANES: &str = "two lanes are in use";
pub(super) const BATCH: &str = "two commands leave in one batch";
pub(super) const RESENT: &str = "the rest of a batch is resent";
pub(super) const STARVED: &str = "a call fails for lack of a thread";
pub(super) const EXPIRED: &str = "a command finds its session expired";
pub(super) const STRANGER: &str = "a lane's reply comes from another cluster";

/// What the client has done before the race.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Past {
    Nothing,
    /// It has a session, but no thread.
    BlockingCall,
    /// It has a session and a sleeping dispatcher.
    AsyncCall,
}

/// Where the search ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// When the callers have ended. The client is then dropped, on one schedule.
    Calls,
    /// When all threads have exited. Only the callers have clones of the client.
    Exit,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Done,
    InDoubt,
    GivenUp,
    /// The error says that the command did not run.
    Denied,
}

#[derive(Default)]
struct Ledger {
    ends: BTreeMap<u8, End>,
    /// For each call, the calls that had ended when it began.
    earlier: BTreeMap<u8, Vec<u8>>,
    /// The calls with the timeout that ends at [`DEADLINE`].
    impatient: BTreeSet<u8>,
    /// The tags of the clusters that have answered reads.
    clusters: BTreeSet<u8>,
    is_closing: bool,
    has_expired: bool,
}

#[derive(Clone)]
pub(super) struct Program {
    pub(super) world: World,
    pub(super) system: Arc<FakeSystem>,
    ledger: Arc<Mutex<Ledger>>,
}

/// A command that was started as a future.
pub(super) struct Started(pub(super) u8, pub(super) Pending);

type Pending = Box<dyn Future<Output = Result<Bytes, ClientError>> + Send + Unpin>;

impl Program {
    /// Creates a client that can start at most `threads` threads. Loom has room for four, including
    /// the callers.
    pub(super) fn new(world: &World, past: Past, threads: usize) -> (Program, Client) {
        let config = ClientConfig::new(CLUSTER, [(node::ID, address(node::ID.0))]);
        let (program, client) = Program::with_config(world, config, threads);
        match past {
            Past::Nothing => {}
            Past::BlockingCall => program.call(&client, WARM_UP),
            Past::AsyncCall => {
                program.finish(program.start(&client, WARM_UP));
                checker::yield_now();
            }
        }
        world.run.forget();
        (program, client)
    }

    pub(super) fn with_config(
        world: &World,
        mut config: ClientConfig,
        threads: usize,
    ) -> (Program, Client) {
        config.insecure = true;
        set_spawn_limit(Some(threads));
        let system = FakeSystem::new(world.run.clone());
        let client = Client::over(config, system.for_client()).expect("the config is valid");
        system.network().monitor = Arc::downgrade(client.monitor());
        world.run.register_lock(client.monitor().clone());
        let (world, ledger) = (world.clone(), Arc::default());
        let program = Program {
            world,
            system,
            ledger,
        };
        (program, client)
    }

    /// Adds a thread with its own clone of the client.
    pub(super) fn caller(
        &self,
        client: &Client,
        name: &'static str,
        body: impl FnOnce(&Program, Client) + Send + 'static,
    ) {
        let (program, client) = (self.clone(), client.clone());
        self.world.thread(name, move |_| body(&program, client));
    }

    /// Gives the call with this number the timeout that ends at [`DEADLINE`]. The other calls never
    /// time out.
    pub(super) fn make_impatient(&self, number: u8) {
        locked(&self.ledger).impatient.insert(number);
    }

    /// Records the start of a call, and returns a client with its timeout.
    fn begin(&self, client: &Client, number: u8) -> Client {
        let ledger = &mut *locked(&self.ledger);
        (ledger.earlier).insert(number, ledger.ends.keys().copied().collect());
        let left = DEADLINE.since(self.system.clock.now());
        if ledger.impatient.contains(&number) {
            client.with_timeout(left.max(Duration::from_millis(1)))
        } else {
            client.clone()
        }
    }

    pub(super) fn call(&self, client: &Client, number: u8) {
        self.end(number, self.begin(client, number).call(vec![number]));
    }

    pub(super) fn start(&self, client: &Client, number: u8) -> Started {
        let future = self.begin(client, number).call_async(vec![number]);
        Started(number, Box::new(biglock_doubles::started(future)))
    }

    pub(super) fn detach(&self, client: &Client, number: u8) {
        self.begin(client, number).call_async(vec![number]).detach();
    }

    /// Drops a future. Its command must not run after one that begins later.
    pub(super) fn give_up(&self, Started(number, future): Started) {
        drop(future);
        locked(&self.ledger).ends.insert(number, End::GivenUp);
    }

    /// Waits for a future. The thread that wakes the future also polls it, which takes far fewer
    /// executions than `block_on`.
    pub(super) fn finish(&self, Started(number, future): Started) {
        let (program, ended) = (self.clone(), Arc::new(Signal::default()));
        let signal = ended.clone();
        let task = Task::new(async move {
            program.end(number, future.await);
            signal.raise();
        });
        task.wake();
        ended.wait();
    }

    /// Checks the result of a command.
    pub(super) fn end(&self, number: u8, result: Result<Bytes, ClientError>) {
        let end = match result {
            Ok(reply) => {
                assert_eq!(reply, answer(&[number]), "a call gets another's reply");
                assert!(self.has_run(number), "an acknowledged command has not run");
                End::Done
            }
            Err(error) => {
                self.check_cause(number, &error);
                if error.may_have_run() {
                    End::InDoubt
                } else {
                    End::Denied
                }
            }
        };
        locked(&self.ledger).ends.insert(number, end);
    }

    pub(super) fn read(&self, client: &Client, number: u8) {
        let reply = match self.begin(client, number).read(vec![number]) {
            Ok(reply) => reply,
            Err(error) => return self.check_cause(number, &error),
        };
        assert_eq!(reply[0], number, "a call gets another's reply");
        let ledger = &mut *locked(&self.ledger);
        ledger.clusters.insert(reply[1]);
        let is_missed = |it: &u8| ledger.ends[it] == End::Done && !reply[2..].contains(it);
        let earlier = &ledger.earlier[&number];
        assert!(!earlier.iter().any(is_missed), "a read misses a command");
    }

    /// Lets calls fail with [`ClientError::Closed`] from now on.
    pub(super) fn expect_closing(&self) {
        locked(&self.ledger).is_closing = true;
    }

    pub(super) fn expire_sessions(&self) {
        locked(&self.ledger).has_expired = true;
        self.system.network().nodes[0].sessions = Default::default();
    }

    fn check_cause(&self, number: u8, error: &ClientError) {
        let (ledger, now) = (locked(&self.ledger), self.system.clock.now());
        let (has_cause, goal) = match error {
            ClientError::TimedOut { heard, .. } => match heard {
                LastResponse::OtherCluster(_) => (self.has_two_clusters(), Some(STRANGER)),
                _ => (
                    ledger.impatient.contains(&number) && now >= DEADLINE,
                    matches!(heard, LastResponse::NotSent).then_some(NOT_SENT),
                ),
            },
            ClientError::SessionExpired => (ledger.has_expired, Some(EXPIRED)),
            ClientError::Closed => (ledger.is_closing, Some(REFUSED)),
            ClientError::Thread(_) => (self.has_entered(NO_THREAD), Some(STARVED)),
            _ => (false, None),
        };
        assert!(has_cause, "a call fails without a cause: {error}");
        goal.inspect(|goal| self.world.reached(goal));
    }

    fn has_two_clusters(&self) -> bool {
        self.system.network().nodes.len() > 1
    }

    pub(super) fn has_run(&self, number: u8) -> bool {
        let nodes = &self.system.network().nodes;
        nodes.iter().any(|node| node.log.contains(&number))
    }

    pub(super) fn has_session(&self) -> bool {
        !self.system.network().nodes[0].sessions.is_empty()
    }

    /// Whether any thread has requested the critical section with this name.
    pub(super) fn has_entered(&self, section: &str) -> bool {
        places::sections().iter().any(|it| it.section == section)
    }

    pub(super) fn pass(&self, to: Time) {
        self.system.tick(to);
    }

    /// Registers the final check. It drops the client, waits until the client's threads have
    /// exited, and compares all results with the node's log. It then runs `check`.
    pub(super) fn finally(
        self,
        client: Client,
        scope: Scope,
        check: impl FnOnce(&Program) + Send + 'static,
    ) {
        let client = (scope == Scope::Calls).then_some(client);
        self.world.clone().finally(move || {
            let run = &self.world.run;
            if self.has_entered(NO_THREAD) {
                run.record_limit("the client cannot start all the threads that it wants");
            }
            if let Some(client) = client {
                run.stop_early("the search ends with the callers, before the client is dropped");
                drop(client);
                self.system.time_out_listener();
            }
            self.system.released.wait();
            self.check_log();
            check(&self);
            self.world.reached(CHECKED);
        });
    }

    fn check_log(&self) {
        let (ledger, network) = (locked(&self.ledger), self.system.network());
        let log = Vec::from_iter(network.nodes.iter().flat_map(|node| node.log.clone()));
        for (position, number) in log.iter().enumerate() {
            let rest = &log[position + 1..];
            assert!(!rest.contains(number), "a command runs twice: {log:?}");
            assert!(
                !ledger.earlier[number].iter().any(|it| rest.contains(it)),
                "a command runs after one that began when it had already failed: {log:?}"
            );
        }
        for (number, end) in &ledger.ends {
            let was_sent = network.sent.contains(number);
            match end {
                End::Done | End::GivenUp => {}
                End::Denied => assert!(!was_sent, "an error denies a command that was sent"),
                End::InDoubt => assert!(was_sent, "a command that was never sent is in doubt"),
            }
            if *end == End::InDoubt && log.contains(number) {
                self.world.reached(IN_DOUBT);
            }
        }
        let written = network.nodes.iter().filter(|node| !node.log.is_empty());
        let mut clusters = ledger.clusters.clone();
        clusters.extend(written.map(|node| node.tag));
        assert!(clusters.len() <= 1, "one client uses two clusters");
        for (is_reached, goal) in [
            (network.sockets.len() > 1, TWO_LANES),
            (!network.nodes[0].batched.is_empty(), BATCH),
            (!network.nodes[0].refused.is_empty(), RESENT),
        ] {
            if is_reached {
                self.world.reached(goal);
            }
        }
    }
}
