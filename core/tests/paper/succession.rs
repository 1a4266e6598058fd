//! Succession in order, and vote requests that do not wait for the disk. Not in the paper.

use biglock::raft::{Body, RoleKind};
use biglock::{Message, NodeId};
use biglock_doubles::cluster::{Cluster, HEARTBEAT, MAX, MIN};

/// Server `leader` leads, and all others have its first entry.
fn ordered(n: u64, leader: u64) -> Cluster {
    let mut cluster = Cluster::of(n);
    for id in cluster.ids() {
        cluster.with_raft(id, |raft, _| raft.order_succession());
    }
    cluster.elect(leader);
    for _ in 0..2 {
        cluster.heartbeat(leader);
        cluster.deliver_all();
    }
    cluster
}

fn asks_for_votes(cluster: &Cluster, id: u64) -> bool {
    let asks = |message: &Message| {
        message.from == NodeId(id) && matches!(message.body, Body::RequestVote { .. })
    };
    cluster.wire.iter().any(asks)
}

#[test]
fn the_turns_begin_after_the_leader_at_the_minimum_timeout_and_divide_the_range() {
    let cluster = ordered(5, 3);
    for (turn, id) in (0..).zip([4, 5, 1, 2]) {
        assert_eq!(
            cluster.deadline(id),
            cluster.now + MIN + (MAX - MIN) / 4 * turn
        );
    }
}

#[test]
fn after_a_long_pause_of_the_leader_the_turns_begin_later_for_a_while() {
    let mut cluster = ordered(3, 1);
    let timeouts_after = |cluster: &mut Cluster, pause| {
        cluster.pass(pause);
        cluster.heartbeat(1);
        cluster.deliver_all();
        [2, 3].map(|id| cluster.deadline(id).since(cluster.now).as_millis())
    };
    assert_eq!(timeouts_after(&mut cluster, 2 * HEARTBEAT), [100, 150]);
    assert_eq!(timeouts_after(&mut cluster, 3 * HEARTBEAT), [160, 180]);
    let later = (0..1100).filter(|_| timeouts_after(&mut cluster, HEARTBEAT) != [100, 150]);
    assert_eq!(later.count(), 999);
}

#[test]
fn an_offered_turn_does_not_count_against_a_leader_that_is_in_contact() {
    let mut cluster = ordered(3, 1);
    let deadline = cluster.deadline(3);
    cluster.inject(3, 2, 1, Body::TimeoutNow);
    assert_eq!(cluster.deadline(3), deadline);
    cluster.pass(MIN);
    cluster.inject(3, 9, 1, Body::TimeoutNow);
    assert_eq!(cluster.deadline(3), deadline, "the sender is no voter");
    cluster.inject(3, 2, 1, Body::TimeoutNow);
    assert_eq!(cluster.deadline(3), cluster.now);
}

#[test]
fn failed_elections_lengthen_the_timeout_up_to_a_limit_until_an_entry_is_committed() {
    let mut cluster = ordered(3, 1);
    for factor in [1, 1, 2, 4, 8, 8] {
        cluster.time_out(2);
        cluster.lose(|_| true);
        let timeout = cluster.deadline(2).since(cluster.now);
        assert!(
            (MIN * factor..=MAX * factor).contains(&timeout),
            "{timeout:?}"
        );
    }
    cluster.time_out(2);
    cluster.deliver_all();
    cluster.heartbeat(2);
    cluster.deliver_all();
    cluster.time_out(3);
    cluster.deliver_all();
    for _ in 0..2 {
        cluster.heartbeat(3);
        cluster.deliver_all();
    }
    assert!(cluster.deadline(2) <= cluster.now + MAX);
}

#[test]
fn the_first_failed_election_widens_only_a_narrow_range_and_only_with_succession_in_order() {
    let timeouts = |max, is_ordered: bool| {
        let mut cluster = Cluster::with(3, |settings| {
            (settings.election_timeout_max, settings.pre_vote) = (max, false);
        });
        cluster.with_raft(2, |raft, _| is_ordered.then(|| raft.order_succession()));
        [(); 2].map(|()| {
            cluster.time_out(2);
            cluster.lose(|_| true);
            cluster.deadline(2).since(cluster.now)
        })
    };
    assert_eq!(timeouts(MIN, false), [MIN, MIN]);
    // Each cluster has the same random numbers.
    assert_eq!(timeouts(MIN, true), [MIN, timeouts(2 * MIN, false)[1]]);
    for wide in [2 * MIN, 5 * MIN] {
        assert_eq!(timeouts(wide, true), timeouts(wide, false));
    }
}

#[test]
fn without_succession_in_order_a_candidate_backs_off_only_if_it_uses_pre_vote() {
    for pre_vote in [true, false] {
        let mut cluster = Cluster::with(3, |settings| settings.pre_vote = pre_vote);
        let mut has_backed_off_after_losing = |candidate| {
            cluster.pass(8 * MAX);
            cluster.time_out(candidate);
            while let Some(next) = cluster.wire.first() {
                cluster.deliver(next.from.0, next.to.0);
                cluster.lose(|message| matches!(message.body, Body::VoteReply { .. }));
            }
            [1, 2, 3].map(|id| cluster.raft(id).has_lengthened_timeouts())
        };
        assert_eq!(has_backed_off_after_losing(2), [false; 3]);
        assert_eq!(has_backed_off_after_losing(2), [false; 3]);
        assert_eq!(has_backed_off_after_losing(2), [false, pre_vote, false]);
        assert_eq!(has_backed_off_after_losing(2), [false, pre_vote, false]);
        // Each vote for another candidate undoes one step of node 2's backoff.
        assert_eq!(has_backed_off_after_losing(1), [false, pre_vote, false]);
        assert_eq!(has_backed_off_after_losing(3), [false; 3]);
    }
}

#[test]
fn without_succession_in_order_late_pre_votes_make_a_new_node_back_off() {
    let mut cluster = Cluster::with(3, |settings| settings.pre_vote = true);
    cluster.time_out(2);
    for _ in 0..3 {
        cluster.deliver(2, 1);
        cluster.time_out(2);
        cluster.deliver(1, 2);
    }
    assert_eq!(cluster.vote(2), None);
    assert!(cluster.raft(2).has_lengthened_timeouts());
}

#[test]
fn vote_requests_leave_during_the_write_and_the_win_waits_for_it() {
    let mut cluster = ordered(3, 1);
    cluster.stuck = Some(2);
    cluster.time_out(2);
    assert!(asks_for_votes(&cluster, 2));
    cluster.deliver_all();
    assert_eq!((cluster.vote(1), cluster.vote(3)), (Some(2), Some(2)));
    assert_eq!(cluster.role(2), RoleKind::Candidate);
    cluster.release(2);
    assert_eq!(cluster.role(2), RoleKind::Leader);
}

#[test]
fn vote_requests_wait_if_a_crash_can_shorten_the_log() {
    let mut cluster = ordered(3, 1);
    cluster.stuck = Some(2);
    cluster.propose(1, b"not durable");
    cluster.deliver_all();
    cluster.time_out(2);
    assert!(!asks_for_votes(&cluster, 2));
}

/// The leader of the current term may replace the entries of earlier terms.
#[test]
fn vote_requests_wait_if_a_leader_can_shorten_the_log() {
    let mut cluster = ordered(3, 1);
    cluster.time_out(2);
    cluster.lose(|_| true);
    cluster.stuck = Some(2);
    cluster.time_out(2);
    assert!(!asks_for_votes(&cluster, 2));
}
