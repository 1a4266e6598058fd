//! Tests with damaged or hung disks. The faults are never repaired, and the healthy majority must
//! keep serving requests.

use std::time::Duration;

use biglock::node::{Responder, WaitCondition};
use biglock::raft::{Change, ChangeRefused, Raft, TransferRefused};
use biglock::{Metrics, NodeId};

use super::cluster::{BUDGET, Cluster};
use super::load::lead;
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
    lead(&mut cluster, LEADER);
    cluster.agree(nodes as usize, true);
    lagging.iter().for_each(|&id| cluster.sim.crash(id));
    for number in 0..10 {
        let command = format!("{number:500}").into();
        cluster.agree_on(&command, nodes as usize - lagging.len(), true);
    }
    cluster
}

/// Makes the leader take a snapshot and compact its log.
fn compact(cluster: &mut Cluster) {
    // Wait first, because the leader retains entries for followers that have replied recently.
    cluster.sleep(2 * BUDGET);
    cluster.sim.snapshot(LEADER).expect("it runs");
    cluster.sleep(BUDGET);
}

/// Damages all that the leader has stored.
fn damage(cluster: &Cluster) {
    let disk = cluster.sim.disk(LEADER);
    let (entries, snapshot) =
        disk.inspect(|stored| (stored.log.last().index, stored.log.before().index));
    disk.damage_up_to(entries, snapshot);
}

/// Damages the leader's data, and starts the lagging follower. The leader must replace the damaged
/// data after at most four failed reads, and bring the follower up to date in the same term.
fn expect_replacement(mut cluster: Cluster) {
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

/// The leader cannot read the snapshot that a follower needs, and has applied no entries since
/// taking it. The leader must still replace the snapshot.
pub fn a_damaged_snapshot_is_replaced(seed: u64) {
    let mut cluster = with_lagging(seed, 3, &[LAGS]);
    compact(&mut cluster);
    expect_replacement(cluster);
}

/// The leader cannot read the entries that a follower needs, and has no snapshot.
pub fn a_damaged_log_is_replaced(seed: u64) {
    expect_replacement(with_lagging(seed, 3, &[LAGS]));
}

/// The leader's data is damaged and the third node is down. The leader must repair its data even
/// though it cannot commit anything until the lagging follower has caught up.
pub fn a_commit_needs_the_follower_that_waits(seed: u64) {
    let mut cluster = with_lagging(seed, 3, &[LAGS]);
    if seed.is_multiple_of(2) {
        compact(&mut cluster);
        cluster.agree(2, false);
    }
    cluster.sim.crash(THIRD);
    expect_replacement(cluster);
}

/// The leader cannot replace its damaged snapshot, so it must transfer the leadership.
///
/// A new snapshot needs a later index than the damaged one, and thus a new commit. But one of the
/// five nodes is down and two are waiting for the snapshot, so this leader cannot commit. The three
/// running followers have healthy disks, and can form a majority under a new leader.
pub fn a_leader_that_cannot_replace_hands_over(seed: u64) {
    let (lagging, off) = ([LAGS, NodeId(5)], NodeId(4));
    let mut cluster = with_lagging(seed, 5, &lagging);
    compact(&mut cluster);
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

/// First a follower's disk hangs, and then the leader's. The metrics must report each hang, and
/// clear afterwards.
pub fn hung_disks_are_reported(seed: u64) {
    let mut cluster = Cluster::new(seed, 3);
    lead(&mut cluster, LEADER);
    for hung in [LAGS, LEADER] {
        cluster.agree(3, true);
        cluster.sleep(BUDGET);
        cluster.sim.stall_disk(hung, 12 * BUDGET);
        let end = cluster.sim.now() + 8 * BUDGET;
        while cluster.sim.now() < end {
            cluster.agree(2, true);
            cluster.sleep(BUDGET / 2);
        }
        for id in cluster.ids() {
            let seen = metrics(&cluster.sim, id);
            assert_eq!(seen.disk_hung, u64::from(id == hung), "the disk of {id}");
            // Expect a stalled follower only if the disk hung on a follower. If it hung on the
            // leader, that node cannot persist the new term, so it never replies to its successor
            // and is not counted as stalled.
            let sees_follower = hung == LAGS && id == LEADER;
            assert_eq!(seen.disk_stalled_followers, u64::from(sees_follower));
        }
        cluster.sleep(10 * BUDGET);
        for id in cluster.ids() {
            let seen = metrics(&cluster.sim, id);
            assert_eq!((seen.disk_slow, seen.disk_stalled_followers), (0, 0));
        }
    }
    cluster.finish();
}

/// Runs the leader's safety check for removing `voter`, without removing it. The check passes if a
/// majority of the remaining voters reply and can write.
fn guard(sim: &mut Sim, voter: NodeId) -> Result<(), ChangeRefused> {
    let (without, asked) = (Some(voter), sim.clock(LEADER));
    let condition = WaitCondition::MemberChange { without, asked };
    sim.call(LEADER, |node, now| {
        node.watch(now, condition, Responder::call(|_, _| {}));
    });
    sim.run_for(BUDGET);
    let raft = sim.raft(LEADER).expect("it runs");
    raft.check_majority_after(&Change::Remove(voter), asked, sim.clock(LEADER))
}

/// A follower's disk hangs in an idle cluster, so the follower still answers heartbeats. The safety
/// checks for membership changes and leadership transfers must not count it as healthy.
pub fn guards_count_nodes_that_write(seed: u64) {
    let mut cluster = Cluster::new(seed, 3);
    lead(&mut cluster, LEADER);
    cluster.agree(3, true);
    cluster.sleep(BUDGET);
    assert_eq!(guard(&mut cluster.sim, THIRD), Ok(()));
    cluster.sim.stall_disk(LAGS, FOR_EVER);
    let refused = guard(&mut cluster.sim, THIRD);
    let Err(ChangeRefused::NotWriting { stalled, .. }) = refused else {
        panic!("a node with a hung disk counts for a majority: {refused:?}");
    };
    assert_eq!(stalled, [LAGS].into());
    assert_eq!(guard(&mut cluster.sim, LAGS), Ok(()));
    // The follower is three entries behind: the last two `guard` calls and the transfer request
    // each append an empty entry.
    let (to, entries) = (LAGS, 3);
    let refused = Err(Some(TransferRefused::Behind { to, entries }));
    assert_eq!(cluster.sim.transfer(LEADER, to), refused);

    let demoted = cluster.sim.change_members(LEADER, &Change::Demote(LAGS));
    demoted.expect("the others write");
    cluster.agree(2, false);
    let refused = cluster.sim.change_members(LEADER, &Change::Promote(LAGS));
    assert_eq!(refused, Err(Some(ChangeRefused::CatchingUp { entries: 5 })));
}
