//! The tests of MIT 6.824 lab 2C: persistence.

use biglock::NodeId;
use bytes::Bytes;

use super::cluster::{BUDGET, Cluster};
use crate::{LinkFaults, Outcome, Ticket};

/// Committed entries survive restarts of all machines, of the leader, and of a follower.
pub fn persist_1(seed: u64) {
    let mut cluster = Cluster::new(seed, 3);
    cluster.agree(3, true);
    for id in cluster.ids() {
        cluster.restart(id);
    }
    cluster.agree(3, true);

    let first = cluster.check_one_leader();
    cluster.restart(first);
    cluster.agree(3, true);

    let second = cluster.check_one_leader();
    cluster.sim.crash(second);
    cluster.agree(2, true);
    cluster.sim.start(second);
    cluster.agree(3, true);

    let third = cluster.check_one_leader();
    let follower = cluster.after(third, 1);
    cluster.sim.crash(follower);
    cluster.agree(2, true);
    cluster.sim.start(follower);
    cluster.agree(3, true);
    cluster.finish();
}

/// Two and three of five machines crash in turn.
pub fn persist_2(seed: u64) {
    let mut cluster = Cluster::new(seed, 5);
    for _ in 0..5 {
        cluster.agree(5, true);
        let leader = cluster.check_one_leader();
        let next: Vec<NodeId> = (0..5).map(|many| cluster.after(leader, many)).collect();

        cluster.sim.crash(next[1]);
        cluster.sim.crash(next[2]);
        cluster.agree(3, true);

        for &id in &[next[0], next[3], next[4]] {
            cluster.sim.crash(id);
        }
        cluster.sim.start(next[1]);
        cluster.sim.start(next[2]);
        cluster.sleep(BUDGET);
        cluster.sim.start(next[3]);
        cluster.agree(3, true);

        cluster.sim.start(next[4]);
        cluster.sim.start(next[0]);
    }
    cluster.agree(5, true);
    cluster.finish();
}

/// The leader and one follower commit an entry and crash, while the other follower is disconnected.
/// The entry must survive when the leader restarts and forms a majority with the lagging follower.
/// The crashed follower restarts last.
pub fn persist_3(seed: u64) {
    let mut cluster = Cluster::new(seed, 3);
    cluster.agree(3, true);
    let leader = cluster.check_one_leader();
    let (near, far) = (cluster.after(leader, 1), cluster.after(leader, 2));
    cluster.disconnect(far);
    cluster.agree(2, true);
    cluster.sim.crash(leader);
    cluster.sim.crash(near);
    cluster.connect(far);
    cluster.sim.start(leader);
    cluster.agree(2, true);
    cluster.sim.start(near);
    cluster.agree(3, true);
    cluster.finish();
}

/// The scenario of figure 8 in the Raft paper. In each of 1,000 rounds, the leader accepts a
/// command and crashes shortly afterwards.
pub fn figure_8(seed: u64) {
    let mut cluster = Cluster::new(seed, 5);
    cluster.agree(1, true);
    let mut up = 5;
    for _ in 0..1000 {
        let leader = propose_everywhere(&mut cluster);
        pause(&mut cluster);
        if let Some(leader) = leader {
            cluster.sim.crash(leader);
            up -= 1;
        }
        if up < 3 {
            let id = cluster.any();
            if !cluster.sim.is_up(id) {
                cluster.sim.start(id);
                up += 1;
            }
        }
    }
    cluster.sim.start_all();
    cluster.agree(5, true);
    cluster.finish();
}

/// 250 commands, five at a time, in the unreliable network.
pub fn unreliable_agree(seed: u64) {
    let mut cluster = Cluster::unreliable(seed, 5);
    for _ in 0..50 {
        for _ in 0..4 {
            let command = cluster.new_command();
            for id in cluster.ids() {
                cluster.start(id, &command);
            }
        }
        cluster.agree(1, true);
    }
    cluster.sim.network().weather = LinkFaults::fair();
    cluster.agree(5, true);
    cluster.finish();
}

/// The scenario of figure 8 in the Raft paper, on an unreliable network. Leaders are disconnected
/// instead of crashed. From round 200 on, long delays also reorder the messages.
pub fn figure_8_unreliable(seed: u64) {
    let mut cluster = Cluster::unreliable(seed, 5);
    cluster.agree(1, true);
    let mut up = 5;
    for round in 0..1000 {
        if round == 200 {
            cluster.sim.network().weather = LinkFaults::long_reordering();
        }
        let leader = propose_everywhere(&mut cluster);
        pause(&mut cluster);
        if let Some(leader) = leader
            && cluster.sim.random().bool()
            && cluster.is_connected(leader)
        {
            cluster.disconnect(leader);
            up -= 1;
        }
        if up < 3 {
            let id = cluster.any();
            if !cluster.is_connected(id) {
                cluster.connect(id);
                up += 1;
            }
        }
    }
    cluster.connect_all();
    cluster.agree(5, true);
    cluster.finish();
}

/// Nodes crash, disconnect and restart while clients propose values. Every value that was reported
/// to a client as committed must be in the final log.
pub fn reliable_churn(seed: u64) {
    churn(Cluster::new(seed, 5));
}

/// Like `reliable_churn`, but on an unreliable network.
pub fn unreliable_churn(seed: u64) {
    churn(Cluster::unreliable(seed, 5));
}

fn churn(mut cluster: Cluster) {
    let mut clients: Vec<Proposer> = (0..3).map(Proposer::new).collect();
    for _ in 0..20 {
        if chance(&mut cluster, 20) {
            let id = cluster.any();
            cluster.disconnect(id);
        }
        if chance(&mut cluster, 50) {
            let id = cluster.any();
            if !cluster.sim.is_up(id) {
                cluster.sim.start(id);
            }
            cluster.connect(id);
        }
        if chance(&mut cluster, 20) {
            let id = cluster.any();
            cluster.sim.crash(id);
        }
        // Run for 700 ms, so that the next fault often comes just before a leader has stabilised.
        for _ in 0..70 {
            cluster.sleep(BUDGET / 100);
            for client in &mut clients {
                client.step(&mut cluster);
            }
        }
    }
    cluster.sleep(BUDGET);
    cluster.sim.network().weather = LinkFaults::fair();
    cluster.sim.start_all();
    cluster.connect_all();
    let last = cluster.agree(5, true);
    let log: Vec<&Bytes> = (1..=last).filter_map(|i| cluster.committed(i)).collect();
    let seen: Vec<&Bytes> = clients.iter().flat_map(|client| &client.seen).collect();
    assert!(seen.len() > 5, "{} values were committed", seen.len());
    for value in seen {
        assert!(log.contains(&value), "{value:?} was committed, and is lost");
    }
    cluster.finish();
}

/// A client that proposes a value at every node, waits a limited time for it to commit, and then
/// moves on to its next value.
struct Proposer {
    name: u64,
    values: u64,
    waiting: Vec<Ticket>,
    value: Bytes,
    rounds_left: u32,
    seen: Vec<Bytes>,
}

impl Proposer {
    fn new(name: u64) -> Proposer {
        Proposer {
            name,
            values: 0,
            waiting: Vec::new(),
            value: Bytes::new(),
            rounds_left: 0,
            seen: Vec::new(),
        }
    }

    fn step(&mut self, cluster: &mut Cluster) {
        let mut ended = Vec::new();
        self.waiting.retain(|&ticket| {
            let outcome = cluster.sim.take_outcome(ticket);
            let waits = outcome.is_none();
            ended.extend(outcome);
            waits
        });
        let committed = |outcome: &Outcome| matches!(outcome, Outcome::Decided(Ok(_)));
        if ended.iter().any(committed) {
            self.seen.push(self.value.clone());
            self.waiting.clear();
        }
        self.rounds_left = self.rounds_left.saturating_sub(1);
        if self.waiting.is_empty() || self.rounds_left == 0 {
            self.values += 1;
            self.value = format!("{} of {}", self.values, self.name).into();
            self.rounds_left = 50;
            let ids = cluster.ids();
            let started = ids
                .into_iter()
                .filter_map(|id| cluster.start(id, &self.value));
            self.waiting = started.map(|(_, ticket)| ticket).collect();
        }
    }
}

/// Proposes a command at every node. Returns the last node that accepted it.
fn propose_everywhere(cluster: &mut Cluster) -> Option<NodeId> {
    let command = cluster.new_command();
    let ids = cluster.ids().into_iter();
    ids.filter(|&id| cluster.start(id, &command).is_some())
        .last()
}

/// Sleeps for a random time: usually up to 13 ms, but one time in ten up to 500 ms.
fn pause(cluster: &mut Cluster) {
    if chance(cluster, 10) {
        cluster.sleep_up_to(500)
    } else {
        cluster.sleep_up_to(13)
    }
}

fn chance(cluster: &mut Cluster, percent: u64) -> bool {
    cluster.sim.random().u64(..100) < percent
}
