//! The transport on slow, long and faulty links, between nodes that have the default settings.

mod commit_times;
mod lost_batches;
mod slow_links;
mod socket_faults;

use std::time::Duration;

use biglock::node::Responder;
use biglock::raft::{Payload, Raft};
use biglock::{Config, NodeId, Outside, Time};
use biglock_doubles::SharedStorage;
use biglock_site::{Scenario, Setup};
use biglock_udp::{Keys, UdpConfig};

use crate::testbed::network::{FAST, Uplink};
use crate::testbed::{REMOTE, Testbed, address, listing, storage};
use crate::{SECOND, ms};

/// A single node, and a client that has this link to it.
fn service(link: Uplink, offload: bool) -> Testbed {
    let (mut bed, mut config) = (Testbed::new(1), listing(&REMOTE[..1], 10 * SECOND));
    bed.add_cluster(&REMOTE[..1], REMOTE[0], |it| it.udp.offload = offload);
    (config.offload, bed.network.link) = (offload, link);
    bed.network.set_delay(Duration::ZERO);
    bed.connect(config);
    bed
}

/// Up to five nodes, which are numbered from 0.
struct Cluster {
    bed: Testbed,
    parts: Vec<(SharedStorage, UdpConfig)>,
}

impl Cluster {
    fn new(link: Uplink) -> Cluster {
        Cluster::of(3, link, |_| ())
    }

    /// Node 0 leads, and all have its first entries.
    fn of(nodes: usize, link: Uplink, configure: impl Fn(&mut UdpConfig)) -> Cluster {
        let parts = |&host| {
            let mut config = UdpConfig::new(NodeId(host), 1, address(host));
            config.peers = REMOTE[..nodes]
                .iter()
                .map(|it| (NodeId(*it), address(*it)))
                .collect();
            // Authentication has the longest headers.
            config.keys = Some(Keys::new(["the-key-of-the-tests-of-slow-links"]).unwrap());
            configure(&mut config);
            (storage(host), config)
        };
        let (bed, parts) = (Testbed::new(1), REMOTE[..nodes].iter().map(parts).collect());
        let mut cluster = Cluster { bed, parts };
        cluster.bed.network.link = FAST;
        (0..nodes).for_each(|node| cluster.start(node));
        cluster.bed.elect(REMOTE[0]);
        // A route does not become longer at once, or all heartbeats would pause meanwhile.
        for tenths in 1..=10 {
            cluster.run_for(ms(30));
            cluster.bed.network.link.round_trip = link.round_trip * tenths / 10;
        }
        cluster.run_for(ms(30));
        cluster.bed.network.link = link;
        cluster
    }

    /// Starts a node, or restarts it with a transport that has no fragments and no tickets.
    fn start(&mut self, node: usize) {
        let (storage, udp) = &self.parts[node];
        self.bed
            .start((REMOTE[node], REMOTE[node]), &[], |setup: &mut Setup| {
                setup.node = Config::new(udp.id.0, udp.peers.keys().map(|id| id.0));
                setup.node.trailing_entries = 0;
                (setup.storage, setup.udp) = (Box::new(storage.clone()), udp.clone());
            });
    }

    fn raft<R>(&self, node: usize, look: impl FnOnce(&Raft) -> R) -> R {
        self.bed.site.machines[&address(REMOTE[node])].raft(look)
    }

    fn last_index(&self, node: usize) -> u64 {
        self.raft(node, |raft| raft.log().last().index)
    }

    /// Whether both followers have the whole log of the leader.
    fn has_caught_up(&self) -> bool {
        [1, 2].map(|node| self.last_index(node)) == [self.last_index(0); 2]
    }

    /// Proposes commands of this length together.
    fn propose_all(&mut self, count: usize, length: usize) {
        let command = Payload::Command(vec![7; length].into());
        let proposals = (0..count).map(|_| (command.clone(), Responder::call(|_, _| ())));
        let leader = self.bed.machine(REMOTE[0]).node();
        leader.propose(&mut Outside::caller(), proposals).1.unwrap();
    }

    fn propose(&mut self, length: usize) {
        self.propose_all(1, length);
    }

    /// Commits a command, and replaces the leader's log by a snapshot of this size.
    fn compact(&mut self, size: usize) {
        self.propose(10);
        self.run_for(2 * SECOND);
        self.bed.set_answer_length(&REMOTE[..1], size);
        let leader = self.bed.machine(REMOTE[0]).node();
        (leader.snapshot(&mut Outside::caller(), Responder::call(|_, _| ()))).unwrap();
        self.bed.pass(Duration::ZERO);
        self.bed.set_answer_length(&REMOTE[..1], 1);
    }

    /// Lets node 2 miss what `write` does.
    fn without_node_2(&mut self, write: impl FnOnce(&mut Cluster)) {
        self.bed.network.cut = Some(REMOTE[2]);
        write(self);
        // The transport gives up what it has for node 2.
        self.run_for(3 * SECOND);
        self.bed.network.cut = None;
    }

    fn run_for(&mut self, time: Duration) -> Duration {
        self.run_with_leader(self.bed.now() + time, |_| false);
        time
    }

    /// Runs until `is_done`, and returns how long that took.
    fn run_until(&mut self, is_done: impl Fn(&Cluster) -> bool) -> Duration {
        let (begin, link) = (self.bed.now(), self.bed.network.link);
        let has_ended = self.run_with_leader(begin + 300 * SECOND, is_done);
        assert!(has_ended, "it does not end on {link:?}");
        self.bed.now().since(begin)
    }

    /// All this time, the first leader must lead, and no follower that it can reach may time out. A
    /// follower may suspect the leader's machine while a queue delays its probes.
    fn run_with_leader(&mut self, until: Time, is_done: impl Fn(&Cluster) -> bool) -> bool {
        let (link, mut follows) = (self.bed.network.link, [true, false, false, false, false]);
        self.run(until, |cluster| {
            for node in 0..cluster.parts.len() {
                let (leader, suspects) =
                    cluster.raft(node, |it| (it.leader(), it.leader_was_silent()));
                let is_led = leader == Some(NodeId(REMOTE[0])) || node > 0 && suspects;
                let was_led = std::mem::replace(&mut follows[node], is_led);
                let is_cut = cluster.bed.network.cut == Some(REMOTE[node]);
                assert!(
                    is_led || !was_led || is_cut,
                    "node {node} loses its leader on {link:?}"
                );
            }
            is_done(cluster)
        })
    }

    /// Like [`Scenario::run`], but `is_done` is only asked once all that is due has happened.
    fn run(&mut self, until: Time, mut is_done: impl FnMut(&Cluster) -> bool) -> bool {
        loop {
            let now = self.bed.now();
            self.bed.pass(Duration::ZERO);
            if is_done(self) || until <= now {
                return is_done(self);
            }
            self.bed.run(until, |bed| bed.now() > now);
        }
    }
}
