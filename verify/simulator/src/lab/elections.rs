//! Tests how quickly a leader is elected. The swarm tests allow 30 election timeouts for that, and
//! draw neither narrow ranges of timeouts nor round trips that exceed them.

use std::time::Duration;

use biglock::NodeId;
use biglock::raft::{Change, Settings};

use super::cluster::{BUDGET, Cluster};
use super::kv::anything;
use crate::{DiskFaults, Sim};

const MILLI: Duration = Duration::from_millis(1);
const HEARTBEAT: Duration = Duration::from_millis(30);
const MIN_TIMEOUT: Duration = Duration::from_millis(150);
/// The time for the messages and writes of an election.
const ELECTION: Duration = Duration::from_millis(8);

/// Creates three or five machines, depending on the seed, with the default settings and ordered
/// succession (followers campaign in order of node ID).
fn machines(seed: u64, change: impl Fn(&mut Settings)) -> Sim {
    let mut sim = Sim::of_machines(seed, 3 + seed % 2 * 2, DiskFaults::default(), |settings| {
        *settings = Settings::new(settings.id, settings.members.clone());
        change(settings);
    });
    for machine in sim.machines.values_mut() {
        machine.features.ordered_succession = true;
    }
    set_fsync_time(&sim, MILLI / 4);
    sim
}

fn set_fsync_time(sim: &Sim, time: Duration) {
    for id in sim.ids() {
        sim.disk(id).change(|disk| disk.latency = time..time);
    }
}

/// Lets `fail` end a leadership at a random moment. Another node must win the next term within
/// `limit`, so the votes must not split. With a `lease`, the nodes also have a failure detector.
fn expect_successor(
    seed: u64,
    lease: Option<Duration>,
    limit: Duration,
    fail: impl FnOnce(&mut Cluster, NodeId),
) {
    let mut cluster = Cluster::of(machines(seed, |settings| settings.lease = lease));
    cluster.sim.context.checks.is_calm = true;
    for machine in cluster.sim.machines.values_mut() {
        machine.features.process_checks = lease.is_some();
    }
    cluster.sim.start_all();
    let leader = cluster.check_one_leader();
    cluster.sleep(5 * HEARTBEAT);
    cluster.sleep_up_to(30);
    let term = cluster.sim.term(leader);
    fail(&mut cluster, leader);
    let successor = |sim: &Sim| sim.leader().filter(|&id| id != leader);
    cluster.sim.run_until(limit, |sim| successor(sim).is_some());
    let new_term = successor(&cluster.sim).map(|id| cluster.sim.term(id).0);
    assert_eq!(new_term, Some(term.0 + 1), "the term after {limit:?}");
}

/// A successor is elected as soon as the timeouts, the leases and the disks allow.
pub fn a_failover_takes_one_election(seed: u64) {
    let limit = MIN_TIMEOUT + ELECTION;
    expect_successor(seed, None, limit, |cluster, leader| {
        cluster.sim.add_client(anything());
        cluster.sleep_up_to(30);
        cluster.sim.crash(leader);
    });
    // All followers' promises not to vote expire at the same time.
    let lease = Some(MIN_TIMEOUT * 9 / 10);
    expect_successor(seed, lease, limit, |cluster, id| cluster.sim.crash(id));
    // The candidate and the voters persist their votes in parallel.
    expect_successor(seed, None, limit + 50 * MILLI, |cluster, leader| {
        set_fsync_time(&cluster.sim, 50 * MILLI);
        cluster.sim.crash(leader);
    });
    // The first follower in line lacks the last entry, so it cannot win. The other voters may have
    // heard from the leader one heartbeat interval later.
    expect_successor(seed, None, limit + HEARTBEAT, |cluster, leader| {
        let first = cluster.after(leader, 1);
        cluster.sim.network().cut(leader, first);
        cluster.sim.propose(leader, "last").expect("it leads");
        cluster.sleep(MILLI);
        cluster.sim.crash(leader);
    });
    // A leader that removes itself hands over.
    expect_successor(seed, None, 2 * ELECTION, |cluster, leader| {
        let begun = cluster.sim.change_members(leader, &Change::Remove(leader));
        begun.expect("the leader accepts its removal");
    });
}

/// The election timeouts have no range, and all nodes start at the same moment. Their logs, links
/// and disks are identical, so only the backoff can break a tie. It must also outgrow fsyncs and
/// round trips that take longer than the timeout.
pub fn elections_end_with_equal_timeouts(seed: u64) {
    for (fsync, round_trip) in [(1, 1), (1, 100), (1, 400), (500, 1)] {
        for pre_vote in [true, false] {
            let mut sim = machines(seed, |settings| {
                settings.election_timeout_min = settings.election_timeout_max;
                settings.pre_vote = pre_vote;
            });
            set_fsync_time(&sim, fsync * MILLI);
            let delay = round_trip * MILLI / 2;
            sim.network().weather.delay = delay..delay;
            sim.start_all();
            assert!(
                sim.run_until(120 * BUDGET, |sim| sim.last_committed() > 0),
                "no leader with fsyncs of {fsync} ms and round trips of {round_trip} ms"
            );
        }
    }
}

/// Each vote that a node grants restarts its election timer. So if one node keeps campaigning but
/// is too slow to win, and the others have backed off to longer timeouts, they may never campaign.
pub fn a_slow_candidate_does_not_block_elections(seed: u64) {
    let candidate = NodeId(1);
    for fsync in [167, 297, 400, 1000, 3000].map(|millis| millis * MILLI) {
        for is_ordered in [true, false] {
            let mut sim = machines(seed, |_| {});
            let machine = sim.machines.get_mut(&candidate).expect("it exists");
            machine.features.ordered_succession = is_ordered;
            // The voters start first, on disks so slow that their elections fail and they back off.
            set_fsync_time(&sim, 3 * BUDGET);
            let voters = Vec::from_iter(sim.ids().filter(|&id| id != candidate));
            voters.into_iter().for_each(|id| sim.start(id));
            sim.run_for(10 * BUDGET);
            let disk = sim.disk(candidate).clone();
            disk.change(|disk| disk.latency = fsync..fsync);
            sim.start(candidate);
            sim.run_for(5 * BUDGET);
            assert_eq!(sim.last_committed(), 0, "an election succeeds too early");
            set_fsync_time(&sim, 5 * MILLI);
            disk.change(|disk| disk.latency = fsync..fsync);
            assert!(
                sim.run_until(60 * BUDGET, |sim| sim.last_committed() > 0),
                "a candidate with fsyncs of {fsync:?} blocks all elections"
            );
        }
    }
}
