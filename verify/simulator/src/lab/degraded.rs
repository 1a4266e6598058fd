//! Tests with damaged or hung disks. The faults are never repaired, and the healthy majority must
//! keep serving requests.

use std::time::Duration;

use biglock::raft::Raft;
use biglock::{Metrics, NodeId};

use super::cluster::{BUDGET, Cluster};
use crate::Sim;

/// The leader in these tests. Node 2 is chosen because nodes with an even ID read old entries and
/// snapshots back from disk, and so can run into damaged data.
const LEADER: NodeId = NodeId(2);

const LAGS: NodeId = NodeId(1);
const THIRD: NodeId = NodeId(3);

/// Longer than any test.
const FOR_EVER: Duration = Duration::from_secs(3600);

fn metrics(sim: &Sim, id: NodeId) -> Metrics {
    let node = sim.machines[&id].node.as_ref();
    node.expect("a node that runs").shared.metrics()
}

/// Creates a cluster in which the `lagging` nodes are down, and have missed more entries than the
/// leader keeps in memory.
fn with_lagging(seed: u64, nodes: u64, lagging: &[NodeId]) -> Cluster {
    let mut cluster = Cluster::new(seed, nodes);
    cluster.lead(LEADER);
    cluster.agree(nodes as usize, true);
    lagging.iter().for_each(|&id| cluster.sim.crash(id));
    for number in 0..10 {
        let command = format!("{number:500}").into();
        cluster.agree_on(&command, nodes as usize - lagging.len(), true);
    }
    cluster
}

/// Damages all that the leader has stored.
fn damage(cluster: &Cluster) {
    let disk = cluster.sim.disk(LEADER);
    let (entries, snapshot) =
        disk.inspect(|stored| (stored.log.last().index, stored.log.before().index));
    disk.damage_up_to(entries, snapshot);
}

/// The leader cannot read the entries that a follower needs. The third node is down, so nothing
/// commits until that follower has caught up. The leader must replace the damaged data after at
/// most four failed reads, and bring the follower up to date in the same term.
pub fn a_damaged_log_is_replaced(seed: u64) {
    let mut cluster = with_lagging(seed, 3, &[LAGS]);
    cluster.sim.crash(THIRD);
    let (term, goal) = (cluster.sim.term(LEADER), cluster.sim.last_committed());
    damage(&cluster);
    cluster.sim.start(LAGS);
    assert!(
        (cluster.sim).run_until(3 * BUDGET, |sim| sim.applied(LAGS) >= goal),
        "damaged data of the leader blocks a follower"
    );
    cluster.agree(cluster.reachable().len(), false);
    cluster.sleep(BUDGET);
    assert!(cluster.sim.leads(LEADER) && cluster.sim.term(LEADER) == term);
    assert_eq!(cluster.sim.raft(LEADER).map(Raft::has_damage), Some(false));
    let failed = metrics(&cluster.sim, LEADER).disk_failed_reads;
    assert!((1..=4).contains(&failed), "{failed} reads have failed");
    // After the repair, the leader must be able to restart from its disk.
    cluster.restart(LEADER);
    cluster.finish();
}

/// The leader cannot replace its damaged snapshot, so it must transfer the leadership.
///
/// A new snapshot needs a later index than the damaged one, and thus a new commit. But one of the
/// five nodes is down and two are waiting for the snapshot, so this leader cannot commit. The three
/// running followers have healthy disks, and can form a majority under a new leader.
pub fn a_leader_that_cannot_replace_hands_over(seed: u64) {
    let (lagging, off) = ([LAGS, NodeId(5)], NodeId(4));
    let mut cluster = with_lagging(seed, 5, &lagging);
    cluster.compact(LEADER);
    damage(&cluster);
    cluster.sim.crash(off);
    lagging.iter().for_each(|&id| cluster.sim.start(id));
    let goal = cluster.sim.last_committed() + 1;
    assert!(
        (cluster.sim).run_until(4 * BUDGET, |sim| sim.count_applied(goal) == 4),
        "a leader with damaged data blocks a healthy majority"
    );
    assert!(cluster.sim.leads(THIRD));
    cluster.sleep(BUDGET);
    assert_eq!(cluster.sim.raft(LEADER).map(Raft::has_damage), Some(false));
    cluster.finish();
}

/// All reads from the leader's disk fail, even for the snapshots that it writes to replace damaged
/// data. The leader must transfer its leadership and stop.
pub fn a_dying_disk_stops_its_node(seed: u64) {
    let mut cluster = with_lagging(seed, 3, &[LAGS]);
    cluster.sim.disk(LEADER).damage_up_to(u64::MAX, u64::MAX);
    cluster.sim.start(LAGS);
    assert!(
        (cluster.sim).run_until(3 * BUDGET, |sim| !sim.is_up(LEADER)),
        "a node replaces damaged data without end"
    );
    assert!(
        (cluster.sim).run_until(BUDGET / 10, |sim| sim.leads(THIRD)),
        "a leader without its data does not hand over"
    );
    cluster.agree(2, false);
}

/// The leader's disk hangs while it reads entries for a follower, and no write is pending that
/// would reveal the hang. Heartbeats must continue, and the follower must still catch up.
pub fn a_hung_read_moves_the_leadership(seed: u64) {
    let mut cluster = with_lagging(seed, 3, &[LAGS]);
    cluster.sleep(BUDGET);
    let goal = cluster.sim.last_committed();
    cluster.sim.stall_disk(LEADER, FOR_EVER);
    cluster.sim.start(LAGS);
    cluster.sleep(2 * BUDGET);
    assert_eq!(metrics(&cluster.sim, LEADER).disk_hung, 1);
    let campaigns = metrics(&cluster.sim, LAGS).pre_votes_started;
    assert_eq!(campaigns, 0, "a read delays the heartbeats");
    assert!(
        (cluster.sim).run_until(2 * BUDGET, |sim| sim.applied(LAGS) >= goal),
        "a hung read of the leader blocks a follower"
    );
}
