//! Three real nodes with manual clocks, each on a fake disk whose size the test controls.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::kv::{Command, KvStore};
use biglock::{
    Bytes, Clock, Config, LocalNetwork, Node, ProposeError, SessionReply, SessionRequest,
    StateMachine, Storage,
};
use biglock_doubles::EagerStorage;
use biglock_doubles::disk::FakeDisk;
use biglock_doubles::manual_time::{settle, tick};
use biglock_doubles::watchdog::start_node;

pub const MIB: usize = 1 << 20;

/// Free bytes that leave no usable space, although many small entries still fit in the log.
pub const TOO_LITTLE: Option<usize> = Some(MIB / 2);

type NewMachine = Box<dyn Fn(u64) -> Box<dyn StateMachine>>;
type NewStorage = fn(u64, &FakeDisk) -> Box<dyn Storage>;

pub struct Cluster {
    pub nodes: BTreeMap<u64, Node>,
    pub disks: BTreeMap<u64, FakeDisk>,
    pub machine: NewMachine,
    pub storage: NewStorage,
    pub snapshot_after_bytes: usize,
    network: LocalNetwork,
    millis: u64,
}

pub fn open(id: u64, disk: &FakeDisk) -> EagerStorage {
    EagerStorage::open(disk, id, Clock::monotonic()).unwrap()
}

/// A command that stores 32 KiB.
pub fn put(key: usize) -> Bytes {
    Command::put(key.to_string(), vec![7; 32 << 10]).into()
}

pub fn delete(key: usize) -> Bytes {
    Command::delete(key.to_string()).into()
}

impl Cluster {
    /// Key-value stores on disks without a limit, which have yet to be started.
    pub fn new() -> Cluster {
        Cluster {
            nodes: BTreeMap::new(),
            disks: (1..=3).map(|id| (id, FakeDisk::with_seed(id))).collect(),
            machine: Box::new(|_| Box::new(KvStore::new())),
            storage: |id, disk| Box::new(open(id, disk)),
            snapshot_after_bytes: 64 * MIB,
            network: LocalNetwork::direct(),
            millis: 0,
        }
    }

    /// Starts or restarts all nodes, and makes node 1 the leader.
    pub fn started(mut self) -> Cluster {
        (1..=3).for_each(|id| self.stop(id));
        (self.network, self.millis) = (LocalNetwork::direct(), 0);
        for id in 1..=3 {
            let mut config = Config::new(id, 1..=3);
            let timeout = Duration::from_millis(600 + 200 * id);
            (config.election_timeout_min, config.election_timeout_max) = (timeout, timeout);
            config.heartbeat_interval = Duration::from_millis(100);
            config.snapshot_after_bytes = self.snapshot_after_bytes;
            config.clock = Clock::manual();
            let storage = (self.storage)(id, &self.disks[&id]);
            let node = start_node(
                config,
                storage,
                self.network.transport(id),
                (self.machine)(id),
            );
            self.nodes.insert(id, node.unwrap());
        }
        self.until("leader", |it| it.find_leader().is_some());
        if !self.nodes[&1].is_leader() {
            self.transfer(1);
        }
        self.pass_seconds(1);
        self
    }

    pub fn transfer(&mut self, to: u64) {
        let _transfer = self.leader().transfer_leadership_async(to).started();
        self.settle();
        assert!(self.nodes[&to].is_leader());
    }

    pub fn stop(&mut self, id: u64) {
        self.nodes.remove(&id);
    }

    /// Gives these disks this much free space, and lets the nodes notice it.
    pub fn limit(&mut self, ids: &[u64], free: Option<usize>) {
        ids.iter().for_each(|id| self.disks[id].limit(free));
        self.pass_seconds(5);
    }

    pub fn running(&self) -> Vec<u64> {
        let runs = |node: &Node| node.wait_for_applied(0, Duration::ZERO).is_ok();
        let running = self.nodes.iter().filter(|(_, node)| runs(node));
        running.map(|(id, _)| *id).collect()
    }

    fn find_leader(&self) -> Option<&Node> {
        self.nodes.values().find(|node| node.is_leader())
    }

    pub fn leader(&self) -> &Node {
        self.find_leader().expect("a leader")
    }

    /// Waits until no node has work left.
    pub fn settle(&self) {
        let sent = |node: &Node| node.metrics().messages_sent;
        let pass = || {
            self.nodes.values().for_each(settle);
            self.nodes.values().map(sent).sum::<u64>()
        };
        assert!((0..1000).any(|_| [pass(), pass()] == [pass(); 2]));
    }

    fn step(&mut self) {
        self.millis += 100;
        for node in self.nodes.values() {
            tick(node, self.millis);
            self.settle();
        }
    }

    pub fn pass_seconds(&mut self, seconds: u64) {
        (0..10 * seconds).for_each(|_| self.step());
    }

    /// Lets time pass until `is_done` returns true, for at most two minutes.
    #[track_caller]
    pub fn until(&mut self, what: &str, mut is_done: impl FnMut(&mut Cluster) -> bool) {
        let end = self.millis + 120_000;
        while !is_done(self) {
            let runs = self.running();
            assert!(self.millis < end, "no {what}, and the nodes {runs:?} run");
            self.step();
        }
    }

    /// Retries as a client does, until there is a result or the refusal for lack of space. The
    /// error lists the nodes that the refusal names.
    fn retry<T>(
        &mut self,
        attempt: impl Fn(&Cluster, &Node) -> Result<Option<T>, ProposeError>,
    ) -> Result<T, Vec<u64>> {
        let mut result = None;
        self.until("final answer", |it| {
            result = match it.find_leader().map(|leader| attempt(it, leader)) {
                Some(Ok(reply)) => reply.map(Ok),
                Some(Err(ProposeError::NoRoom { nodes, .. })) => {
                    Some(Err(nodes.iter().map(|id| id.0).collect()))
                }
                Some(Err(ProposeError::Busy | ProposeError::NotLeader { .. })) | None => None,
                Some(Err(why)) => panic!("{why}"),
            };
            result.is_some()
        });
        result.unwrap()
    }

    pub fn write(&mut self, command: impl Into<Bytes>) -> Result<Bytes, Vec<u64>> {
        let command = command.into();
        self.retry(|it, leader| {
            let proposal = leader.propose(command.clone())?;
            it.settle();
            Ok(proposal.wait_for(Duration::ZERO).ok().and_then(Result::ok))
        })
    }

    pub fn call(&mut self, request: &SessionRequest) -> Result<SessionReply, Vec<u64>> {
        self.retry(|it, leader| {
            let call = leader.call(request.clone())?;
            it.settle();
            Ok(call.wait_for(Duration::ZERO).ok().and_then(Result::ok))
        })
    }

    pub fn open_session(&mut self) -> u64 {
        let patience = Duration::from_secs(3600);
        match self.call(&SessionRequest::Open { patience }) {
            Ok(SessionReply::Opened { session }) => session,
            other => panic!("{other:?}"),
        }
    }

    /// Adds keys until the leader refuses one, and returns their number.
    pub fn fill(&mut self) -> usize {
        let refused = (0..1000).find(|key| self.write(put(*key)).is_err());
        refused.expect("a refusal")
    }
}
