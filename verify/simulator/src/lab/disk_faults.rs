//! Disks that stall, fail, or lose power during a write.

use std::time::Duration;

use biglock::NodeId;

use super::cluster::{BUDGET, Cluster};
use super::kv::anything;
use super::load::{busy, conclude};
use crate::{DiskFaults, Sim};

/// Any machine loses power at any moment, also during a write. Data that was not synced is lost, or
/// is on the disk without having been reported.
pub fn crashes_in_the_middle_of_writes(seed: u64) {
    let mut cluster = busy(seed, 5, 4);
    for id in cluster.ids() {
        cluster.sim.disk(id).change(|disk| {
            disk.latency = Duration::from_millis(1)..Duration::from_millis(30);
        });
    }
    let mut in_a_write = 0;
    for _ in 0..150 {
        cluster.sleep_up_to(150);
        let ids = cluster.ids();
        let id = ids[cluster.sim.random().usize(..ids.len())];
        in_a_write += u32::from(cluster.sim.is_writing(id));
        cluster.sim.crash(id);
        if cluster.sim.random().u8(..4) > 0 {
            cluster.sim.start(id);
        }
        let up = ids.iter().filter(|&&id| cluster.sim.is_up(id)).count();
        if up < 3 {
            cluster.sim.start_all();
        }
    }
    assert!(in_a_write > 5, "{in_a_write} crashes hit a write");
    conclude(cluster);
}

/// The leader's disk stalls for five seconds. Another leader is elected before that, and no
/// acknowledged data is lost.
pub fn the_leaders_disk_stalls(seed: u64) {
    let mut cluster = busy(seed, 3, 3);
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
    // Three election timeouts until the leader gives up, and an election.
    assert!(after < Duration::from_millis(3500), "{after:?}");
    let others: Vec<NodeId> = cluster.ids();
    let committed = cluster.sim.last_committed();
    let go_on = |sim: &Sim| sim.last_committed() > committed + 10;
    assert!(cluster.sim.run_until(2 * BUDGET, go_on));
    assert!(others.len() == 3);
    cluster.sleep(Duration::from_secs(5));
    conclude(cluster);
}

/// A follower's disk stalls, without an effect on the others.
pub fn a_followers_disk_stalls(seed: u64) {
    let mut cluster = busy(seed, 3, 3);
    let leader = cluster.check_one_leader();
    let term = cluster.sim.term(leader);
    cluster.sleep(BUDGET);
    let follower = cluster.after(leader, 1);
    cluster.sim.stall_disk(follower, Duration::from_secs(5));
    let committed = cluster.sim.last_committed();
    cluster.sleep(4 * BUDGET);
    assert_eq!(cluster.check_one_leader(), leader);
    assert_eq!(cluster.sim.term(leader), term);
    let more = cluster.sim.last_committed() - committed;
    assert!(more > 50, "only {more} were committed meanwhile");
    conclude(cluster);
}

/// Disks stall again and again, for random times.
pub fn disks_stall(seed: u64) {
    let mut cluster = busy(seed, 5, 4);
    for _ in 0..30 {
        let id = cluster.any();
        let millis = cluster.sim.random().u64(..4000);
        cluster.sim.stall_disk(id, Duration::from_millis(millis));
        cluster.sleep_up_to(1500);
        if cluster.sim.random().u8(..4) == 0 {
            cluster.restart(id);
        }
    }
    for id in cluster.ids() {
        cluster.sim.stall_disk(id, Duration::ZERO);
    }
    cluster.sleep(4 * BUDGET);
    conclude(cluster);
}

/// Writes take up to 120 ms while leaders change. An entry may be overwritten during its write.
pub fn slow_disks(seed: u64) {
    let mut cluster = busy(seed, 3, 4);
    for id in cluster.ids() {
        cluster.sim.disk(id).change(|disk| {
            disk.latency = Duration::from_millis(1)..Duration::from_millis(120);
        });
    }
    for _ in 0..25 {
        let leader = cluster.leader();
        let ids = cluster.ids();
        let id = ids[cluster.sim.random().usize(..ids.len())];
        let cut = leader.filter(|_| cluster.sim.random().bool()).unwrap_or(id);
        cluster.disconnect(cut);
        let command = cluster.new_command();
        for id in ids {
            cluster.start(id, &command);
        }
        cluster.sleep_up_to(1500);
        cluster.connect_all();
        cluster.sleep_up_to(300);
    }
    conclude(cluster);
}

/// A write fails: the node stops and sends nothing that is not durable. The others continue.
pub fn a_write_fails(seed: u64) {
    let mut cluster = busy(seed, 3, 3);
    for _ in 0..5 {
        let leader = cluster.check_one_leader();
        cluster.sim.disk(leader).change(|disk| disk.fails = true);
        let stopped = |sim: &Sim| !sim.is_up(leader);
        assert!(cluster.sim.run_until(5 * BUDGET, stopped));
        assert_eq!(cluster.sim.waiting_callers(leader), 0);
        cluster.check_one_leader();
        cluster.sim.crash(leader);
        cluster.sim.disk(leader).change(|disk| disk.fails = false);
        cluster.sim.start(leader);
    }
    conclude(cluster);
}

/// Writes take no time, so the thread that has something to write writes it itself.
pub fn instant_disks(seed: u64) {
    let disks = DiskFaults {
        instant: true,
        ..DiskFaults::default()
    };
    let mut cluster = Cluster::on_disks(seed, 5, disks);
    for _ in 0..4 {
        cluster.sim.add_client(anything());
    }
    for _ in 0..20 {
        cluster.sleep_up_to(1000);
        let id = cluster.any();
        cluster.restart(id);
    }
    conclude(cluster);
}
