//! Swarm tests of the whole product: shared clients, the UDP transport, nodes and `DiskStorage`.
//!
//! A seed selects the settings, the load and the faults (`plan`). Throughout a run:
//!
//! - The history is linearizable, no command runs twice, and one that "did not run" never runs.
//! - A command that was given up does not run after a later one of its client.
//! - Each call ends within its timeout, each error has a cause, and `close` tells the truth.
//! - No node exits or refuses to start, since all disks have the same size.
//!
//! Then the faults end, and `recovery` checks that everything works again within stated times.

mod audit;
mod callers;
mod faults;
mod plan;
mod recovery;
mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::{Config, LeaderLoss, NodeId, Outside, Time};
use biglock_doubles::EagerStorage;
use biglock_doubles::disk::FakeDisk;
use biglock_udp::codec::SAFE_DATAGRAM;
use biglock_udp::{Keys, UdpConfig};
use fastrand::Rng;

use self::audit::Audit;
use self::callers::Caller;
use self::faults::Fault;
use self::plan::{Plan, below};
use self::service::Replica;
use crate::{Datagram, Scenario, Setup, Site, State};

const CLUSTER: u64 = 7;
const SECOND: Duration = Duration::from_secs(1);

/// The longest delay of each of a node's threads, in milliseconds: those for elections and
/// heartbeats, and the disk, apply, snapshot and transfer threads.
const MAX_DELAYS: [u64; 6] = [1, 1, 20, 10, 500, 10];

/// An address for documentation (RFC 5737). No socket is opened.
fn address(node: u64) -> SocketAddr {
    ([192, 0, 2, node as u8], 4000).into()
}

fn client_host(number: usize) -> IpAddr {
    [192, 0, 2, 100 + number as u8].into()
}

fn keys(plan: &Plan) -> Option<Keys> {
    let new = || Keys::new(["the-key-of-the-simulated-clusters"]).expect("a long key");
    plan.has_keys.then(new)
}

/// A reachability assertion: a rare situation that some seed must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the names suffice")]
pub enum Goal {
    TimerRuns,
    GivenUpCommandRuns,
    DetachedCommandFails,
    CertainRefusal,
    RefusalInDoubt,
    NodeReplaced,
    SilentMachineReplaced,
    SnapshotsKeepFailing,
}

/// The number of [goals](Goal).
pub const GOALS: usize = Goal::SnapshotsKeepFailing as usize + 1;

/// What a run has done.
#[derive(Debug, PartialEq, Eq)]
pub struct Summary {
    /// A hash of the time, the addresses and the end of each datagram.
    pub traffic: u64,
    /// The rare situations that it has reached.
    pub goals: BTreeSet<Goal>,
}

struct Run {
    site: Site,
    random: Rng,
    /// The view that the tasks are forked from.
    caller: Caller,
    disks: BTreeMap<u64, FakeDisk>,
    replicas: BTreeMap<u64, Replica>,
    faults: Vec<Fault>,
    /// While this is set, it collects duplicates of the first host's small datagrams.
    held: Option<Vec<Datagram>>,
    traffic: DefaultHasher,
}

/// Runs the test with this seed.
///
/// # Panics
/// If a property does not hold.
pub fn run(seed: u64) -> Summary {
    let mut run = Run::new(seed);
    run.start_load();
    run.endure_faults();
    run.recover();
    let goals = run.caller.audit().goals.clone();
    let traffic = run.traffic.finish();
    Summary { traffic, goals }
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut random = Rng::with_seed(seed);
        let (plan, site) = (Arc::new(Plan::new(&mut random)), Site::new(random.u64(..)));
        tracing::debug!("{plan:?}");
        let caller = Caller {
            plan: plan.clone(),
            system: site.system.clone(),
            audit: Arc::new(Mutex::new(Audit::new())),
            board: Arc::default(),
            random: random.fork(),
            host: 0,
        };
        caller.board().last_node = plan.initial_size;
        let mut run = Run {
            site,
            random,
            caller,
            disks: BTreeMap::new(),
            replicas: BTreeMap::new(),
            faults: Vec::new(),
            held: None,
            traffic: DefaultHasher::new(),
        };
        (1..=plan.initial_size).for_each(|id| run.start_node(id));
        run
    }

    /// The nodes that have not been removed.
    fn nodes(&self) -> Vec<u64> {
        let board = self.caller.board();
        Vec::from_iter((1..=board.last_node).filter(|id| !board.removed.contains(id)))
    }

    /// Starts a node on its disk, which is new at the first start.
    fn start_node(&mut self, id: u64) {
        let (plan, random) = (&self.caller.plan, &mut self.random);
        let mut node = if id <= plan.initial_size {
            Config::new(id, 1..=plan.initial_size)
        } else {
            Config::joining(id)
        };
        node.lease = plan.has_leases.then_some(SECOND / 10);
        node.snapshot_after_bytes = plan.snapshot_after_bytes;
        node.trailing_entries = plan.trailing_entries;
        let mut udp = UdpConfig::new(NodeId(id), CLUSTER, address(id));
        udp.peers = BTreeMap::from_iter(
            (1..=id.max(plan.initial_size)).map(|it| (NodeId(it), address(it))),
        );
        (udp.keys, udp.insecure, udp.max_datagram) = (keys(plan), true, plan.max_datagram);
        let disk = self.disks.entry(id).or_insert_with(|| {
            let disk = FakeDisk::with_seed(random.u64(..));
            disk.limit(plan.disk);
            disk
        });
        let storage = EagerStorage::open(disk, id, self.site.clock());
        let replica = Replica {
            state: Arc::default(),
            audit: self.caller.audit.clone(),
        };
        self.replicas.insert(id, replica.clone());
        let setup = Setup {
            node,
            udp,
            storage: Box::new(
                storage.unwrap_or_else(|why| panic!("node {id} cannot start: {why}")),
            ),
            machine: Box::new(replica.clone()),
            reader: Box::new(move |query| replica.read(query)),
            hooks: Box::new(|transport| transport),
        };
        let machine = self.site.start(setup, random.u64(..));
        let machine = machine.unwrap_or_else(|why| panic!("node {id} cannot start: {why}"));
        let mut delay = |millis| below(random, Duration::from_millis(millis) * plan.slowness / 100);
        (machine.delays, machine.receiver_delay) = (MAX_DELAYS.map(&mut delay), delay(1));
    }

    fn start_load(&mut self) {
        let (plan, caller) = (self.caller.plan.clone(), &mut self.caller);
        (0..plan.clients).for_each(|host| caller.connect(host));
        (0..plan.callers).for_each(|_| caller.fork().spawn(Caller::make_calls));
        for _ in 0..plan.watches {
            let mut watcher = caller.fork();
            self.site.system.spawn(move || watcher.watch());
        }
        if plan.has_burst {
            caller.fork().spawn(Caller::burst);
        }
    }

    fn endure_faults(&mut self) {
        let plan = self.caller.plan.clone();
        let (end, mut next) = (Time::ZERO + plan.duration, Time::ZERO);
        while self.site.now() < end {
            if next <= self.site.now() {
                next = next + below(&mut self.random, plan.max_gap);
                self.begin_fault();
            }
            let ends = self.faults.iter().map(|it| it.end);
            self.pass_until(ends.fold(next.min(end), Time::min), |_| false);
            self.look_for_fast_failover();
            self.end_faults(self.site.now());
        }
        self.end_faults(Time::NEVER);
    }

    fn look_for_fast_failover(&mut self) {
        let leaders = self.site.machines.values_mut().filter(|it| it.leads());
        let statuses = leaders.map(|it| it.node().status(&mut Outside::caller()));
        for lost in Vec::from_iter(statuses.filter_map(|it| it.details.lost_leader)) {
            if lost.why == LeaderLoss::MachineSilent {
                self.caller
                    .audit()
                    .goals
                    .insert(Goal::SilentMachineReplaced);
            }
        }
    }

    /// Like [`Scenario::run`], but fails as soon as a node has exited.
    fn pass_until(&mut self, until: Time, mut is_done: impl FnMut(&mut Run) -> bool) -> bool {
        self.run(until, |run| {
            for (address, machine) in &run.site.machines {
                if let Some(why) = machine.stopped().filter(|_| machine.state() == State::Runs) {
                    panic!("the node at {address} exits: {why}");
                }
            }
            is_done(run)
        })
    }
}

impl Scenario for Run {
    fn site(&mut self) -> &mut Site {
        &mut self.site
    }

    fn on_send(&mut self, datagram: Datagram) {
        let Datagram { from, to, bytes } = &datagram;
        let end = &bytes[bytes.len().saturating_sub(16)..];
        (self.site.now(), from, to, bytes.len(), end).hash(&mut self.traffic);
        if let Some(held) = &mut self.held
            && from.ip() == client_host(0)
            && bytes.len() < SAFE_DATAGRAM
        {
            held.push(datagram.clone());
        }
        self.transmit(datagram);
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let (now, plan) = (self.site.now(), &self.caller.plan);
            eprintln!("At {now:?}, with {plan:?}. `RUST_LOG=biglock_site=debug` lists the events.");
        }
    }
}
