//! A simulated test cluster, with the same operations as `config.go` in the MIT 6.824 labs.

use std::collections::BTreeSet;
use std::time::Duration;

use biglock::raft::{Payload, Settings};
use biglock::{NodeId, Position, Term};
use bytes::Bytes;

use crate::{LinkFaults, Sim, Ticket};

/// The "Raft election timeout" of the labs: a leader must exist within a second.
pub const BUDGET: Duration = Duration::from_secs(1);

/// The maximum time of a test.
pub const LIMIT: Duration = Duration::from_secs(120);

/// A cluster under test.
pub struct Cluster {
    /// The simulator.
    pub sim: Sim,
    /// The machines on the network.
    connected: BTreeSet<NodeId>,
    /// The number of the next command.
    commands: u64,
}

impl Cluster {
    /// Creates a cluster on a reliable network.
    pub fn new(seed: u64, nodes: u64) -> Cluster {
        Cluster::of(Sim::new(seed, nodes))
    }

    /// Creates a cluster on the unreliable network of the MIT labs.
    pub fn unreliable(seed: u64, nodes: u64) -> Cluster {
        let mut cluster = Cluster::new(seed, nodes);
        cluster.sim.network().weather = LinkFaults::unreliable();
        cluster
    }

    /// Creates a cluster on a reliable network, and applies `change` to each node's settings.
    pub fn with(seed: u64, nodes: u64, change: impl Fn(&mut Settings)) -> Cluster {
        Cluster::of(Sim::with(seed, nodes, change))
    }

    /// A cluster from an existing simulation.
    pub fn of(sim: Sim) -> Cluster {
        let connected = sim.ids().collect();
        Cluster {
            sim,
            connected,
            commands: 100,
        }
    }

    /// All machines.
    pub fn ids(&self) -> Vec<NodeId> {
        self.sim.ids().collect()
    }

    /// A random machine.
    pub(crate) fn any(&mut self) -> NodeId {
        let ids = self.ids();
        ids[self.sim.random().usize(..ids.len())]
    }

    /// The machine `many` places after `id` in order of node ID, wrapping around at the end.
    pub fn after(&self, id: NodeId, many: usize) -> NodeId {
        let ids = self.ids();
        let at = ids.iter().position(|&other| other == id).unwrap_or(0);
        ids[(at + many) % ids.len()]
    }

    /// Advances the time.
    pub fn sleep(&mut self, time: Duration) {
        self.sim.run_for(time);
    }

    /// Advances the time by a random duration of less than `millis` milliseconds.
    pub fn sleep_up_to(&mut self, millis: u64) {
        let millis = self.sim.random().u64(..millis);
        self.sleep(Duration::from_millis(millis));
    }

    // ---- network

    /// Takes a machine off the network.
    pub fn disconnect(&mut self, id: NodeId) {
        self.connected.remove(&id);
        self.rewire(format!("{} disconnected", self.sim.title(id)));
    }

    /// Reconnects the machine.
    pub fn connect(&mut self, id: NodeId) {
        self.connected.insert(id);
        self.rewire(format!("{} rejoins", self.sim.title(id)));
    }

    /// Reconnects all machines.
    pub fn connect_all(&mut self) {
        self.connected = self.sim.ids().collect();
        self.rewire("all servers are connected".into());
    }

    /// Whether it is on the network.
    pub fn is_connected(&self, id: NodeId) -> bool {
        self.connected.contains(&id)
    }

    /// Updates the network so that only the `connected` machines can communicate. `action` labels
    /// the change in the diagram that is printed if the test fails.
    fn rewire(&mut self, action: String) {
        let connected: Vec<NodeId> = self.connected.iter().copied().collect();
        self.sim.partition(&[&connected]);
        self.sim.act_on_network(action);
    }

    /// The running machines that are on the network.
    pub fn reachable(&self) -> Vec<NodeId> {
        let here = self.connected.iter().copied();
        here.filter(|&id| self.sim.is_up(id)).collect()
    }

    /// Crashes a machine, and starts it again.
    pub fn restart(&mut self, id: NodeId) {
        self.sim.crash(id);
        self.sim.start(id);
    }

    // ---- leaders

    /// Waits for a leader in the latest term.
    ///
    /// # Panics
    /// If there is none within five seconds.
    pub fn check_one_leader(&mut self) -> NodeId {
        for _ in 0..10 {
            let pause = 450 + self.sim.random().u64(..100);
            self.sleep(Duration::from_millis(pause));
            if let Some(leader) = self.leader() {
                return leader;
            }
        }
        panic!("no leader among {:?} for five seconds", self.reachable());
    }

    /// The connected leader with the latest term.
    pub fn leader(&self) -> Option<NodeId> {
        let all = self.reachable().into_iter();
        let leaders = all.filter(|&id| self.sim.leads(id));
        leaders.max_by_key(|&id| self.sim.term(id))
    }

    /// The term of all connected machines.
    ///
    /// # Panics
    /// If they differ.
    pub fn check_terms(&self) -> Term {
        let all = self.reachable();
        let terms: BTreeSet<Term> = all.iter().map(|&id| self.sim.term(id)).collect();
        assert_eq!(terms.len(), 1, "{all:?} are in different terms: {terms:?}");
        terms.into_iter().next().unwrap_or_default()
    }

    /// Checks that no connected machine leads.
    ///
    /// # Panics
    /// If one does.
    pub fn check_no_leader(&self) {
        let leader = self.leader();
        assert!(leader.is_none(), "{leader:?} leads without a quorum");
    }

    /// Makes this node the leader.
    pub(super) fn lead(&mut self, id: NodeId) {
        for _ in 0..20 {
            let leader = self.check_one_leader();
            if leader == id {
                return;
            }
            // If the leader refuses the transfer, the loop retries it.
            let _ = self.sim.transfer(leader, id);
        }
        panic!("{id} never leads");
    }

    /// Makes the leader take a snapshot and compact its log.
    pub(super) fn compact(&mut self, leader: NodeId) {
        // Wait first, because the leader retains entries for followers that have replied recently.
        self.sleep(self.sim.machines[&leader].settings.write_timeout() + BUDGET);
        self.sim.snapshot(leader).expect("it runs");
        self.sleep(BUDGET);
    }

    // ---- commands

    /// Creates a new command.
    pub fn new_command(&mut self) -> Bytes {
        self.commands += 1;
        format!("command {}", self.commands).into()
    }

    /// Proposes a command at a node. `None` if the node is not a leader.
    pub fn start(&mut self, id: NodeId, command: &Bytes) -> Option<(Position, Ticket)> {
        let ticket = self.sim.propose(id, command.clone()).ok()?;
        let at = self.sim.raft(id)?.log().last();
        Some((at, ticket))
    }

    /// How many machines have applied the entry at this index.
    pub fn count_applied(&self, index: u64) -> usize {
        self.sim.count_applied(index)
    }

    /// The command that is committed at this index.
    pub fn committed(&self, index: u64) -> Option<&Bytes> {
        match &self.sim.committed(index)?.payload {
            Payload::Command(command) => Some(command),
            _ => None,
        }
    }

    /// Agrees on a new command: see [`agree_on`](Cluster::agree_on).
    pub fn agree(&mut self, machines: usize, again: bool) -> u64 {
        let command = self.new_command();
        self.agree_on(&command, machines, again)
    }

    /// Proposes `command` at the leader, waits until at least `machines` nodes have applied it, and
    /// returns its index. An attempt times out after two seconds, and is retried only if `again` is
    /// set.
    ///
    /// # Panics
    /// If an attempt fails and `again` is false, or if no attempt succeeds within ten seconds.
    pub fn agree_on(&mut self, command: &Bytes, machines: usize, again: bool) -> u64 {
        let end = self.sim.now() + Duration::from_secs(10);
        while self.sim.now() < end {
            let proposed = self
                .reachable()
                .into_iter()
                .find_map(|id| self.start(id, command));
            let Some((at, _)) = proposed else {
                self.sleep(Duration::from_millis(50));
                continue;
            };
            let applied = self
                .sim
                .run_until(2 * BUDGET, |sim| sim.count_applied(at.index) >= machines);
            if applied && self.committed(at.index) == Some(command) {
                return at.index;
            }
            assert!(again, "no agreement on {command:?} by {machines} at {at:?}");
        }
        panic!("no agreement on {command:?} by {machines} within ten seconds");
    }

    // ---- the end

    /// Reconnects and starts all machines, commits one more command, and waits for all pending
    /// calls to return.
    ///
    /// # Panics
    /// If the test has exceeded its time limit, a node does not apply the command, or a call does
    /// not return.
    pub fn finish(mut self) {
        let passed = self.sim.now().since(biglock::Time::ZERO);
        assert!(passed < LIMIT, "the test took {passed:?} of virtual time");
        self.connect_all();
        self.sim.start_all();
        let all = self.ids().len();
        self.agree(all, true);
        let quiet = self.sim.run_until(5 * BUDGET, |sim| {
            sim.ids().all(|id| sim.waiting_callers(id) == 0)
        });
        assert!(quiet, "a caller still waits at the end");
    }
}
