//! Labs 3 and 4: a fault-tolerant key-value service with client sessions. In every test, the
//! results of the clients must be linearizable. The course has further tests, with subsets of the
//! conditions that the last test here combines.

use std::time::Duration;

use biglock::NodeId;
use biglock::kv::Command;

use self::Condition::{Partitions, Restarts, SharedKeys, Snapshots, Unreliable};
use super::cluster::{BUDGET, Cluster};
use crate::linearizable;
use crate::{ClientId, LinkFaults, Plan, Sim};

/// A fault or feature that a test can enable.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Unreliable,
    Partitions,
    /// All servers are restarted between the rounds.
    Restarts,
    Snapshots,
    /// Uses seven servers, and makes all clients share the same keys. The default is five servers
    /// and a separate key for each client.
    SharedKeys,
}

/// The length of a round.
const ROUND: Duration = Duration::from_secs(3);

/// The size of the entries, in bytes, after which a snapshot is taken.
const EVERY: usize = 1000;

/// Runs three rounds with this number of clients.
fn run(seed: u64, clients: u64, conditions: &[Condition]) {
    let has = |condition| conditions.contains(&condition);
    let servers = if has(SharedKeys) { 7 } else { 5 };
    let mut cluster = Cluster::with(seed, servers, |settings| {
        if has(Snapshots) {
            settings.snapshot_every = EVERY;
            settings.keep_entries = 3;
        }
    });
    if has(Unreliable) {
        cluster.sim.network().weather = LinkFaults::unreliable();
        cluster.sim.network().to_clients = LinkFaults::unreliable();
    }
    let mut next = 0;
    for _ in 0..3 {
        let added: Vec<ClientId> = (0..clients)
            .map(|number| {
                let plan = if has(SharedKeys) {
                    anything()
                } else {
                    appends(next + number)
                };
                cluster.sim.add_client(plan)
            })
            .collect();
        next += clients;
        if has(Partitions) {
            partition_again_and_again(&mut cluster)
        } else {
            cluster.sleep(ROUND)
        }
        cluster.connect_all();
        stop_clients(&mut cluster);
        for client in added {
            let many = cluster.sim.operations(client);
            assert!(many > 0, "client {client:?} did nothing");
        }
        if has(Restarts) {
            for id in cluster.ids() {
                cluster.sim.crash(id);
            }
            cluster.sleep(BUDGET);
            cluster.sim.start_all();
        }
        if has(Snapshots) {
            check_sizes(&mut cluster);
        }
    }
    check(&mut cluster.sim);
    cluster.sim.network().weather = LinkFaults::fair();
    cluster.finish();
}

/// For one round, splits the servers into two random partitions every 500 to 900 ms.
fn partition_again_and_again(cluster: &mut Cluster) {
    let end = cluster.sim.now() + ROUND;
    while cluster.sim.now() < end {
        let (mut left, mut right) = (Vec::new(), Vec::new());
        for id in cluster.ids() {
            if cluster.sim.random().bool() {
                left.push(id)
            } else {
                right.push(id)
            }
        }
        cluster.sim.partition(&[&left, &right]);
        let pause = 500 + cluster.sim.random().u64(..400);
        cluster.sleep(Duration::from_millis(pause));
    }
}

/// Checks that the logs are compacted: no disk may hold much more data than its snapshot.
fn check_sizes(cluster: &mut Cluster) {
    cluster.agree(cluster.ids().len(), true);
    cluster.sleep(BUDGET);
    for id in cluster.ids() {
        let (state, all) = cluster.sim.disk(id).inspect(|disk| {
            let state = disk.snapshot.as_ref().map_or(0, |s| s.data.len());
            let state = disk.snapshot_length.map_or(state, |length| length as usize);
            (state, state + disk.log.bytes())
        });
        // A node that stores snapshots in files lets its log grow somewhat larger than the
        // snapshot.
        let limit = 3 * state + 8 * EVERY;
        assert!(
            all <= limit,
            "{id} has {all} bytes on its disk, of which {state} are the state"
        );
    }
}

/// A client workload that appends to its own key and reads it back. The linearizability check then
/// shows that each append took effect once, in order.
fn appends(key: u64) -> Plan {
    let key = format!("key {key}");
    let plan = Plan::new(move |random, number| {
        Some(match random.u8(..3) {
            0 => Command::get(key.clone()),
            _ => Command::append(key.clone(), format!("{number} ")),
        })
    });
    plan.thinking(pause()).reading_off_log(0.5)
}

/// A client workload of random commands on five shared keys.
pub fn anything() -> Plan {
    let plan = Plan::new(|random, number| {
        let key = format!("key {}", random.u8(..5));
        let value = format!("{} of {}", number, random.u16(..));
        Some(match random.u8(..10) {
            0..4 => Command::get(key),
            4..7 => Command::put(key, value),
            7 => Command::append(key, format!("{number} ")),
            8 => Command::delete(key),
            _ => Command::compare_and_swap(key, None, value),
        })
    });
    plan.thinking(pause()).reading_off_log(0.5)
}

fn pause() -> std::ops::Range<Duration> {
    Duration::ZERO..Duration::from_millis(40)
}

/// Stops the clients and waits until their operations have ended.
///
/// # Panics
/// If that takes too long.
pub fn stop_clients(cluster: &mut Cluster) {
    cluster.sim.stop_clients();
    let idle = cluster.sim.run_until(10 * BUDGET, Sim::clients_are_idle);
    assert!(idle, "clients wait although all is well");
}

/// Checks that the results of the clients are linearizable.
///
/// # Panics
/// If they are not, or if the check reaches its bound.
pub fn check(sim: &mut Sim) {
    let history = sim.history();
    assert!(!history.is_empty());
    if let Err(violation) = linearizable::check(history) {
        panic!("{violation}");
    }
}

/// One client.
pub fn basic(seed: u64) {
    run(seed, 1, &[]);
}

/// Runs 1,000 operations in sequence. Their mean latency must be below a third of a heartbeat
/// interval.
pub fn speed(seed: u64) {
    let mut cluster = Cluster::new(seed, 3);
    cluster.check_one_leader();
    let plan = Plan::new(|_, number| {
        (number < 1000).then(|| Command::append("key", format!("{number} ")))
    });
    let start = cluster.sim.now();
    let nothing = Duration::ZERO..Duration::ZERO;
    let client = cluster.sim.add_client(plan.thinking(nothing));
    let done = |sim: &Sim| sim.operations(client) == 1000;
    let limit = 1000 * Duration::from_millis(50) / 3;
    assert!(cluster.sim.run_until(limit, done));
    let each = cluster.sim.now().since(start) / 1000;
    assert!(each < Duration::from_millis(17), "{each:?} each");
    check(&mut cluster.sim);
    cluster.finish();
}

/// Five clients, unreliable network.
pub fn unreliable(seed: u64) {
    run(seed, 5, &[Unreliable]);
}

/// Clients that reach the majority continue. A client that reaches only the minority waits until
/// the partition ends.
pub fn one_partition(seed: u64) {
    let mut cluster = Cluster::new(seed, 5);
    let leader = cluster.check_one_leader();
    let minority: Vec<NodeId> = (0..2).map(|many| cluster.after(leader, many)).collect();
    let majority: Vec<NodeId> = (2..5).map(|many| cluster.after(leader, many)).collect();
    cluster.sim.partition(&[&minority, &majority]);
    let mut lucky = appends(1);
    lucky.nodes = majority;
    let lucky = cluster.sim.add_client(lucky);
    let unlucky = [0.0, 1.0].map(|off_log| {
        let mut unlucky = Plan::new(|_, number| (number == 0).then(|| Command::get("key 1")));
        unlucky.reads_off_log = off_log;
        unlucky.nodes = minority.clone();
        cluster.sim.add_client(unlucky)
    });
    cluster.sleep(5 * BUDGET);
    assert!(cluster.sim.operations(lucky) > 50);
    for client in unlucky {
        assert_eq!(cluster.sim.operations(client), 0, "it reaches no majority");
    }
    cluster.connect_all();
    for client in unlucky {
        let all = cluster.ids();
        cluster.sim.set_nodes(client, all);
    }
    let done = |sim: &Sim| unlucky.iter().all(|&client| sim.operations(client) == 1);
    assert!(cluster.sim.run_until(5 * BUDGET, done));
    stop_clients(&mut cluster);
    check(&mut cluster.sim);
    cluster.finish();
}

/// Restarts from snapshots, one client.
pub fn snapshot_recover(seed: u64) {
    run(seed, 1, &[Restarts, Snapshots]);
}

/// Snapshots, restarts and partitions on an unreliable network, with 7 servers and 15 clients that
/// share keys.
pub fn snapshot_unreliable_recover_concurrent_partition_linearizable(seed: u64) {
    let all = [Unreliable, Restarts, Partitions, Snapshots, SharedKeys];
    run(seed, 15, &all);
}
