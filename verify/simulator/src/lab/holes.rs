//! Tests of faults that the course omits, with limits on time or traffic that the swarm tests do
//! not check.

use std::time::Duration;

use biglock::kv::Command;

use super::cluster::{BUDGET, Cluster};
use super::kv::{anything, check, stop_clients};
use crate::{LinkFaults, NarrowLink, Plan, Sim};

/// A cluster with clients that run random commands.
fn busy(seed: u64) -> Cluster {
    let mut cluster = Cluster::with(seed, 3, |settings| {
        settings.snapshot_every = 2000;
        settings.keep_entries = 5;
    });
    for _ in 0..3 {
        cluster.sim.add_client(anything());
    }
    cluster
}

/// Ends all faults, stops the clients, and checks their results.
fn conclude(mut cluster: Cluster) {
    cluster.sim.network().weather = LinkFaults::fair();
    cluster.connect_all();
    cluster.sim.start_all();
    stop_clients(&mut cluster);
    check(&mut cluster.sim);
    cluster.finish();
}

/// The leader's disk stalls for five seconds. Another leader must be elected before the stall ends,
/// and no acknowledged data may be lost.
pub fn the_leaders_disk_stalls(seed: u64) {
    let mut cluster = busy(seed);
    let leader = cluster.check_one_leader();
    cluster.sim.stall_disk(leader, Duration::from_secs(5));
    let before = cluster.sim.now();
    let replaced = |sim: &Sim| sim.leader().is_some_and(|id| id != leader);
    let limit = Duration::from_secs(5);
    assert!(
        cluster.sim.run_until(limit, replaced),
        "a leader whose disk is stuck stays"
    );
    let after = cluster.sim.now().since(before);
    // Allow three election timeouts for the leader to step down, plus the time for an election.
    assert!(after < Duration::from_millis(3500), "{after:?}");
    let committed = cluster.sim.last_committed();
    let go_on = |sim: &Sim| sim.last_committed() > committed + 10;
    assert!(cluster.sim.run_until(2 * BUDGET, go_on));
    cluster.sleep(Duration::from_secs(5));
    conclude(cluster);
}

/// Snapshots are sent in many chunks, which are lost, delayed, duplicated and reordered. Meanwhile
/// the leader keeps taking newer snapshots. A lagging follower must still catch up.
pub fn snapshots_in_many_chunks(seed: u64) {
    // On this network, a snapshot transfer typically takes three seconds, and rarely five.
    let transfer = 7 * BUDGET;
    let mut cluster = Cluster::with(seed, 3, |settings| {
        settings.snapshot_every = 6000;
        settings.keep_entries = 2;
        settings.max_payload = 300;
        settings.max_in_flight = 2;
    });
    cluster.sim.network().weather = LinkFaults {
        repeated: 0.2,
        ..LinkFaults::unreliable()
    };
    for name in 0..4 {
        let plan = Plan::new(move |random, number| {
            let key = format!("key {} of {name}", random.u8(..40));
            Some(Command::put(key, format!("{number:0>100}")))
        });
        let soon = Duration::ZERO..Duration::from_millis(10);
        cluster.sim.add_client(plan.thinking(soon));
    }
    for _ in 0..10 {
        let leader = cluster.check_one_leader();
        let away = cluster.after(leader, 1);
        cluster.disconnect(away);
        cluster.sleep(BUDGET);
        cluster.connect_all();
        cluster.sleep_up_to(1500);
        if cluster.sim.random().bool() {
            cluster.restart(away);
        }
        // The follower may need three transfers to reach `committed`: the one in progress, one of a
        // snapshot that ends just before `committed`, and one of a later snapshot.
        let committed = cluster.sim.last_committed();
        let deadline = cluster.sim.now() + 3 * transfer;
        while cluster.sim.applied(away) < committed {
            let before = cluster.sim.applied(away);
            let advances = |sim: &Sim| sim.applied(away) > before;
            assert!(
                cluster.sim.run_until(transfer, advances) && cluster.sim.now() <= deadline,
                "a follower that is sent snapshots never catches up"
            );
        }
    }
    let chunks = cluster.sim.traffic().snapshots;
    assert!(chunks > 100, "only {chunks} chunks were sent");
    conclude(cluster);
}

/// An active client session must not expire when the leader changes, even if the new leader's clock
/// is far ahead. Expiry uses the timestamps in the log, and a new leader continues counting from
/// its predecessor's timestamps.
pub fn sessions_outlive_leaders(seed: u64) {
    let mut cluster = Cluster::new(seed, 3);
    for _ in 0..4 {
        let mut plan = anything();
        plan.session = 10 * BUDGET;
        cluster.sim.add_client(plan);
    }
    for _ in 0..10 {
        let leader = cluster.check_one_leader();
        cluster.restart(leader);
    }
    assert_eq!(
        cluster.sim.sessions_expired(),
        0,
        "a session that is in use expired: log time is not the time of this leader's clock"
    );
    conclude(cluster);
}

/// The leader's quorum depends on a follower that needs a snapshot over a link of 1 Mbit/s, with a
/// transport that never retransmits. The leader must stay, and must send the snapshot only once.
pub fn a_snapshot_crosses_a_narrow_link_once(seed: u64) {
    const VALUE: usize = 1800;
    // A full window of messages takes a little less than an election timeout to transmit.
    let mut cluster = Cluster::with(seed, 3, |settings| {
        (settings.max_payload, settings.max_in_flight) = (2000, 12);
        (settings.snapshot_every, settings.keep_entries) = (60_000, 2);
    });
    let leader = cluster.check_one_leader();
    let (behind, third) = (cluster.after(leader, 1), cluster.after(leader, 2));
    cluster.sim.crash(behind);
    for key in 0..100 {
        let command = Command::put(format!("key {key}"), "x".repeat(VALUE));
        cluster.agree_on(&command.into(), 2, false);
    }
    // Take two snapshots, because the on-disk log keeps the entries since the previous snapshot.
    for _ in 0..2 {
        cluster.agree(2, false);
        cluster.compact(leader);
    }
    let sim = &mut cluster.sim;
    let (term, goal, link) = (sim.term(leader), sim.last_committed(), (leader, behind));
    let delay = Duration::from_millis(sim.random().u64(1..=100));
    sim.network().weather.delay = delay..delay;
    (sim.network().narrow).insert(link, NarrowLink::new(125_000, BUDGET));
    sim.start(behind);
    sim.run_until(BUDGET, |sim| sim.raft(behind).unwrap().leader().is_some());
    sim.crash(third);
    assert!(
        sim.run_until(5 * BUDGET, |sim| sim.applied(behind) >= goal),
        "a follower does not catch up over a narrow link"
    );
    assert!(sim.leads(leader) && sim.term(leader) == term);
    let times = sim.network().narrow[&link].carried() as f64 / (100 * VALUE) as f64;
    assert!(
        (1.0..=1.2).contains(&times),
        "the link carried {times} times the snapshot"
    );
}
