//! Tests that the cluster makes progress over 1 Mbit/s links, with a transport that never
//! retransmits.

use std::time::Duration;

use biglock::NodeId;
use biglock::kv::Command;

use super::cluster::{BUDGET, Cluster};
use super::load::conclude;
use crate::disk::Disk;
use crate::{DiskFaults, LinkFaults, NarrowLink, Plan, Sim};

/// The bandwidth of a link in bytes per second, which equals 1 Mbit/s.
const RATE: u64 = 125_000;

/// The length of a value, in bytes.
const VALUE: usize = 1800;

#[derive(Clone, Copy, PartialEq)]
enum Storages {
    /// Some nodes have both snapshot files and a log reader, and the others have neither.
    Mixed,
    /// Every node has a minimal storage inside `WithSnapshotFiles`.
    FilesWithoutLogReader,
}

/// Creates a cluster in which a full window of in-flight messages takes a little less than an
/// election timeout to transmit at `RATE`.
fn cluster_with(seed: u64, storages: Storages) -> Cluster {
    let mut sim = Sim::of_machines(seed, 3, DiskFaults::default(), |settings| {
        (settings.max_payload, settings.max_in_flight) = (2000, 12);
        settings.snapshot_every = 60_000;
        settings.keep_entries = 2;
    });
    if storages == Storages::FilesWithoutLogReader {
        for machine in sim.machines.values_mut() {
            machine.disk = Disk::default().with_files();
            machine.features.log_memory = None;
        }
    }
    sim.start_all();
    Cluster::of(sim)
}

/// Like `cluster_with`, with storages that depend on the seed.
fn cluster(seed: u64) -> Cluster {
    match seed % 3 {
        2 => cluster_with(seed, Storages::FilesWithoutLogReader),
        _ => cluster_with(seed, Storages::Mixed),
    }
}

/// Limits all links to `RATE`, with a random round-trip time of up to 200 ms. `queue` is the
/// maximum queueing delay.
fn narrow(cluster: &mut Cluster, queue: Duration) {
    let delay = Duration::from_millis(cluster.sim.random().u64(1..=100));
    let action = format!("all links carry 1 Mbit/s, with a delay of {delay:?}");
    cluster.sim.act(action);
    let (ids, network) = (cluster.ids(), cluster.sim.network());
    for &from in &ids {
        for &to in &ids {
            let (link, mut weather) = (NarrowLink::new(RATE, queue), LinkFaults::fair());
            weather.delay = delay..delay + Duration::from_millis(1);
            network.local_weather.insert((from, to), weather);
            network.narrow.insert((from, to), link);
        }
    }
}

/// A client that writes `values` values, each under its own key. With `None`, it keeps overwriting
/// four keys indefinitely.
fn writer(name: u64, values: Option<u64>) -> Plan {
    let mut plan = Plan::new(move |_, number| {
        let key = format!("key {} of {name}", number % values.unwrap_or(4));
        let continues = values.is_none_or(|values| number < values);
        continues.then(|| Command::put(key, format!("{number:0>VALUE$}")))
    });
    plan.patience = BUDGET;
    plan
}

/// Crashes a follower, writes 100 values and compacts the leader's log, so that the follower needs
/// a snapshot. Returns the leader and the follower.
fn leave_behind(cluster: &mut Cluster) -> (NodeId, NodeId) {
    let leader = cluster.check_one_leader();
    let behind = cluster.after(leader, 1);
    cluster.sim.crash(behind);
    cluster.sleep(2 * BUDGET);
    let client = cluster.sim.add_client(writer(0, Some(100)));
    let is_done = |sim: &Sim| sim.operations(client) == 100;
    assert!(cluster.sim.run_until(20 * BUDGET, is_done));
    // Take two snapshots, because the on-disk log keeps the entries since the previous snapshot.
    for _ in 0..2 {
        cluster.agree(2, true);
        cluster.sim.snapshot(leader);
        cluster.sleep(BUDGET);
    }
    (leader, behind)
}

/// The leader's quorum depends on a follower that needs a snapshot over a slow link. The leader
/// must stay in office, and must send the snapshot only once.
pub fn a_snapshot_is_sent_once(seed: u64) {
    let mut cluster = cluster(seed);
    let (leader, behind) = leave_behind(&mut cluster);
    let (term, goal) = (cluster.sim.term(leader), cluster.sim.last_committed());
    cluster.sim.start(behind);
    narrow(&mut cluster, BUDGET);
    let follows = |sim: &Sim| sim.raft(behind).unwrap().leader() == Some(leader);
    assert!(cluster.sim.run_until(BUDGET, follows));
    cluster.sim.crash(cluster.after(leader, 2));
    let has_all = |sim: &Sim| sim.applied(behind) >= goal;
    assert!(
        cluster.sim.run_until(5 * BUDGET, has_all),
        "a follower does not catch up over a narrow link"
    );
    assert!(cluster.sim.leads(leader) && cluster.sim.term(leader) == term);
    let carried = cluster.sim.network().narrow[&(leader, behind)].carried();
    let times = carried as f64 / (100 * VALUE) as f64;
    assert!(
        (1.0..=1.2).contains(&times),
        "the link carried {times} times the snapshot"
    );
    conclude(cluster);
}

/// The leader takes its next snapshot during a transfer. It must keep the entries that follow the
/// first snapshot, or the follower would need the second one too.
pub fn a_compaction_keeps_the_entries_after_a_transfer(seed: u64) {
    for storages in [Storages::Mixed, Storages::FilesWithoutLogReader] {
        let mut cluster = cluster_with(seed, storages);
        let (leader, behind) = leave_behind(&mut cluster);
        let sent = cluster.sim.last_committed();
        cluster.sim.start(behind);
        narrow(&mut cluster, BUDGET);
        // Only the follower's link stays slow, so that the commands commit during the transfer.
        let weather = &mut cluster.sim.network().local_weather;
        weather.retain(|&(from, to), _| from == behind || to == behind);
        cluster.sleep(BUDGET / 2);
        let client = cluster.sim.add_client(writer(1, Some(5)));
        assert!(
            cluster
                .sim
                .run_until(BUDGET, |sim| sim.operations(client) == 5)
        );
        cluster.sim.snapshot(leader);
        assert!(cluster.sim.applied(behind) < sent, "the transfer has ended");
        let goal = cluster.sim.last_committed();
        assert!(
            cluster
                .sim
                .run_until(10 * BUDGET, |sim| sim.applied(behind) >= goal)
        );
        let carried = cluster.sim.network().narrow[&(leader, behind)].carried();
        let times = carried as f64 / (100 * VALUE) as f64;
        assert!(times < 1.5, "the link carried {times} times the snapshot");
        conclude(cluster);
    }
}

/// The link queues hold only a few messages, so many snapshot chunks are dropped and must be
/// retransmitted. The follower must still catch up.
pub fn a_short_queue_loses_chunks(seed: u64) {
    let mut cluster = cluster(seed);
    let (_, behind) = leave_behind(&mut cluster);
    let goal = cluster.sim.last_committed();
    cluster.sim.start(behind);
    narrow(&mut cluster, Duration::from_millis(50));
    let has_all = |sim: &Sim| sim.applied(behind) >= goal;
    assert!(
        cluster.sim.run_until(30 * BUDGET, has_all),
        "a follower does not catch up over a link that loses chunks"
    );
    conclude(cluster);
}

/// Clients saturate the links while a follower catches up. Every client must keep making progress,
/// and the leader must not change.
pub fn clients_are_served(seed: u64) {
    let mut cluster = cluster(seed);
    let (leader, behind) = leave_behind(&mut cluster);
    let (term, goal) = (cluster.sim.term(leader), cluster.sim.last_committed());
    let add = |name| cluster.sim.add_client(writer(name, None));
    let clients: Vec<_> = (1..=8).map(add).collect();
    cluster.sim.start(behind);
    narrow(&mut cluster, BUDGET);
    for _ in 0..3 {
        let count =
            |sim: &Sim| -> Vec<u64> { clients.iter().map(|id| sim.operations(*id)).collect() };
        let before = count(&cluster.sim);
        cluster.sleep(2 * BUDGET);
        let is_served = count(&cluster.sim).iter().zip(&before).all(|(a, b)| a > b);
        assert!(is_served, "a client is not served while links are narrow");
    }
    assert!(cluster.sim.applied(behind) >= goal, "a follower starves");
    assert!(cluster.sim.leads(leader) && cluster.sim.term(leader) == term);
    conclude(cluster);
}
