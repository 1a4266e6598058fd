//! A leader gives way to disks that hang only if another leader may do better. Not in the paper.

use std::time::Duration;

use biglock::raft::{GaveUp, Role};
use biglock_doubles::cluster::{Cluster, HEARTBEAT, MAX};

use super::section_7_snapshots::behind;

/// Server 1 leads `n` servers, and proposes a command while the disk of `stuck` hangs and the
/// servers in `down` do nothing. Returns why and after how many maximum timeouts it gives
/// way.
fn gives_way(n: u64, stuck: u64, down: &[u64]) -> Option<(GaveUp, u32)> {
    let mut cluster = Cluster::with(n, |settings| {
        (settings.pre_vote, settings.check_quorum) = (true, true);
    });
    cluster.elect(1);
    cluster.stuck = Some(stuck);
    cluster.propose(1, b"x");
    end_of_leadership(cluster, down)
}

fn end_of_leadership(mut cluster: Cluster, down: &[u64]) -> Option<(GaveUp, u32)> {
    let begin = cluster.now;
    while cluster.now < begin + MAX * 30 {
        cluster.run(Duration::from_millis(1), cluster.now + HEARTBEAT, down);
        if let Role::Follower(following) = cluster.raft(1).role() {
            let timeouts = cluster.now.since(begin).div_duration_f64(MAX) as u32;
            return Some((following.gave_up?, timeouts));
        }
    }
    None
}

#[test]
fn a_leader_whose_disk_hangs_gives_way_to_voters_that_write() {
    assert_eq!(gives_way(3, 1, &[]), Some((GaveUp::StuckDisk, 3)));
}

/// The other follower may reach the silent one.
#[test]
fn a_leader_whose_disk_hangs_gives_way_although_a_voter_is_silent() {
    assert_eq!(gives_way(3, 1, &[3]), Some((GaveUp::StuckDisk, 3)));
}

/// Otherwise a node with a slow disk and short timeouts wins each election, and gives way before
/// its first write ends.
#[test]
fn a_leader_waits_longer_for_its_first_write_after_failed_elections() {
    let mut cluster = Cluster::of(3);
    cluster.with_raft(1, |raft, _| raft.order_succession());
    for _ in 0..3 {
        cluster.lose(|_| true);
        cluster.time_out(1);
    }
    cluster.deliver(1, 2);
    cluster.stuck = Some(1);
    cluster.deliver(2, 1);
    assert_eq!(cluster.leaders(), [1]);
    let end = end_of_leadership(cluster, &[3]);
    assert_eq!(end, Some((GaveUp::StuckDisk, 6)));
}

/// The followers may wait for entries that only this disk has.
#[test]
fn a_leader_whose_disk_hangs_gives_way_later_if_no_voter_is_ahead() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    cluster.stuck = Some(1);
    cluster.propose(1, b"x");
    for (passes, leaders) in [(HEARTBEAT, 1), (MAX * 10 - HEARTBEAT, 1), (HEARTBEAT, 0)] {
        cluster.pass(passes);
        cluster.with_raft(1, |raft, at| raft.heartbeat(at));
        assert_eq!(cluster.leaders().len(), leaders);
    }
}

#[test]
fn a_leader_stays_if_every_majority_needs_its_disk() {
    let why = gives_way(2, 1, &[]);
    assert_eq!(why, None, "a leader stays if no other one can do better");
}

/// Server 3 may reach the silent ones.
#[test]
fn a_follower_whose_disk_hangs_does_not_count_for_the_quorum() {
    let (why, right) = (gives_way(5, 2, &[4, 5]), Some((GaveUp::NoQuorum, 10)));
    assert_eq!(why, right, "only voters that write count for the quorum");
}

/// The follower may only be slow, and an election would interrupt what it receives.
#[test]
fn a_leader_stays_if_no_other_voter_that_writes_replies() {
    assert_eq!(gives_way(3, 2, &[3]), None);
}

#[test]
fn a_leader_stays_while_a_majority_writes() {
    assert_eq!(gives_way(5, 2, &[5]), None);
}

/// Server 3 has waited for the snapshot of server 1, whose chunks are never read.
fn with_waiting_follower(down: &[u64]) -> Cluster {
    let mut cluster = behind(1000);
    cluster.with_raft(1, |raft, _| raft.store_snapshots(1000, None));
    cluster.run(Duration::from_millis(1), cluster.now + MAX * 5, down);
    assert_eq!(cluster.leaders(), [1]);
    cluster
}

fn read_hangs(cluster: &mut Cluster, has_given_way: bool) -> bool {
    cluster.with_raft(1, |raft, at| raft.access_hangs(at, has_given_way))
}

/// Its writes work, so nothing else keeps it from winning the next election.
#[test]
fn a_leader_whose_read_hangs_lets_the_others_campaign_first() {
    let mut cluster = with_waiting_follower(&[]);
    assert!(read_hangs(&mut cluster, false));
    assert!(cluster.leaders().is_empty());
    assert!(cluster.raft(1).election_deadline() > Some(cluster.now + MAX * 3));
}

#[test]
fn it_gives_way_again_only_if_its_majority_needs_the_follower() {
    assert!(!read_hangs(&mut with_waiting_follower(&[]), true));
    assert!(read_hangs(&mut with_waiting_follower(&[2]), true));
}

#[test]
fn it_stays_if_no_follower_waits_for_its_disk() {
    assert!(!read_hangs(&mut with_waiting_follower(&[3]), false));
    // This follower waits for its own disk.
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    cluster.stuck = Some(3);
    cluster.propose(1, b"x");
    cluster.run(Duration::from_millis(1), cluster.now + MAX * 5, &[]);
    assert!(!read_hangs(&mut cluster, false));
    assert_eq!(cluster.leaders(), [1]);
}

/// A program's own driver decides when an access counts.
#[test]
fn a_leader_that_is_told_of_a_hung_disk_gives_way_and_campaigns_last() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    cluster.with_raft(1, |raft, at| raft.disk_hangs(at));
    assert!(cluster.leaders().is_empty());
    assert!(cluster.raft(1).election_deadline() > Some(cluster.now + MAX * 3));
}
