//! Slow state machines. Only callers that need a reply wait for them, and the amount of unapplied
//! entries is bounded.

use std::time::Duration;

use biglock::kv::Command;
use biglock::{Entry, NodeId};

use super::cluster::{BUDGET, Cluster};
use super::kv::{check, stop_clients};
use crate::{LinkFaults, Plan, Sim};

/// The maximum size of unapplied entries and of a message, in bytes.
const MAX_UNAPPLIED: usize = 4000;
const MESSAGE: usize = 1000;

/// A cluster with clients that write without pauses.
fn busy(seed: u64, nodes: u64) -> Cluster {
    let mut cluster = Cluster::with(seed, nodes, |settings| {
        settings.max_unapplied = MAX_UNAPPLIED;
        settings.max_payload = MESSAGE;
        settings.snapshot_every = 20_000;
        settings.keep_entries = 500;
    });
    for name in 0..4 {
        let plan = Plan::new(move |random, number| {
            let key = format!("key {} of {name}", random.u8(..10));
            Some(Command::put(key, format!("{number:0>100}")))
        });
        cluster
            .sim
            .add_client(plan.thinking(Duration::ZERO..Duration::from_millis(4)));
    }
    cluster
}

/// The size, in bytes, of the entries that this node has and has not applied.
fn unapplied(sim: &Sim, id: NodeId) -> usize {
    let Some(raft) = sim.raft(id) else { return 0 };
    let entries = raft.log().iter();
    let waiting = entries.filter(|(index, _)| *index > raft.applied());
    waiting.map(|(_, entry)| Entry::size(entry)).sum()
}

/// A follower has a slow state machine. It repeatedly reaches its limit, the others continue
/// without it, and in the end it has all entries.
pub fn a_follower_is_full(seed: u64) {
    let mut cluster = busy(seed, 3);
    if seed.is_multiple_of(2) {
        cluster.sim.network().weather = LinkFaults::unreliable();
    }
    let leader = cluster.check_one_leader();
    let slow = cluster.after(leader, 1);
    let long = Duration::from_millis(300)..Duration::from_millis(900);
    cluster.sim.set_apply_time(slow, Some(long));
    let (before, mut full) = (cluster.sim.last_committed(), 0);
    for _ in 0..200 {
        cluster.sim.run_for(Duration::from_millis(50));
        let bytes = unapplied(&cluster.sim, slow);
        full += u32::from(bytes > MAX_UNAPPLIED);
        // The uncommitted proposals that a leader may have, and one message.
        assert!(
            bytes <= 2 * (MAX_UNAPPLIED + MESSAGE),
            "{bytes} bytes wait to be applied"
        );
    }
    let committed = cluster.sim.last_committed() - before;
    assert!(full > 10, "it was full {full} times");
    assert!(
        committed > 300,
        "the others committed {committed} meanwhile"
    );
    finish(cluster, slow);
}

/// All state machines are slow, and leaders change. Clients wait, and no node exceeds its limit.
pub fn all_are_slow(seed: u64) {
    let mut cluster = busy(seed, 5);
    for id in cluster.ids() {
        let long = Duration::from_millis(20)..Duration::from_millis(200);
        cluster.sim.set_apply_time(id, Some(long));
    }
    for _ in 0..10 {
        for _ in 0..20 {
            cluster.sim.run_for(Duration::from_millis(50));
            for id in cluster.ids() {
                let bytes = unapplied(&cluster.sim, id);
                assert!(
                    bytes <= 2 * (MAX_UNAPPLIED + MESSAGE),
                    "{bytes} bytes wait to be applied"
                );
            }
        }
        cluster.connect_all();
        if let Some(leader) = cluster.leader() {
            cluster.disconnect(leader);
        }
    }
    let one = cluster.ids()[0];
    finish(cluster, one);
}

fn finish(mut cluster: Cluster, slow: NodeId) {
    cluster.sim.network().weather = LinkFaults::fair();
    cluster.connect_all();
    for id in cluster.ids() {
        cluster.sim.set_apply_time(id, None);
    }
    let committed = cluster.sim.last_committed();
    let there = |sim: &Sim| sim.applied(slow) >= committed;
    assert!(
        cluster.sim.run_until(10 * BUDGET, there),
        "it never catches up"
    );
    stop_clients(&mut cluster);
    check(&mut cluster.sim);
    cluster.finish();
}
