//! A server that was removed learns it, also if it was down at that time. The reply that reports
//! the removal may be old or forged, so it does not silence the server for good.

use biglock::NodeId;
use biglock::raft::{Body, Change, RoleKind, VoteResult};
use biglock_doubles::cluster::{Cluster, HEARTBEAT, MAX, heartbeat};

const DELAY: std::time::Duration = std::time::Duration::from_millis(1);

/// Three servers, led by server 1, which removes server 3. Server 3 receives none of it.
fn removed_while_down(pre_vote: bool) -> Cluster {
    let mut cluster = Cluster::with(3, |settings| {
        settings.pre_vote = pre_vote;
        settings.check_quorum = true;
    });
    cluster.elect(1);
    let remove = Change::Remove(NodeId(3));
    let began = cluster.with_raft(1, |raft, at| raft.change_members(at, &remove));
    began.expect("it leads");
    cluster.deliver_without(&[3]);
    cluster.heartbeat(1);
    cluster.deliver_without(&[3]);
    assert!(!cluster.raft(3).is_removed());
    cluster
}

fn removed(since: u64) -> Body {
    let answer = VoteResult::Removed { since };
    Body::VoteReply { answer }
}

/// The vote requests that server 3 has sent.
fn requests(cluster: &Cluster) -> usize {
    let asks = |body: &Body| matches!(body, Body::PreVote { .. } | Body::RequestVote { .. });
    let sent = cluster.sent.iter();
    sent.filter(|m| m.from.0 == 3 && asks(&m.body)).count()
}

/// Without pre-vote, the voters ignore the term of its request, and still answer.
#[test]
fn a_server_that_was_removed_while_it_was_down_learns_it_and_pauses() {
    for pre_vote in [true, false] {
        let mut cluster = removed_while_down(pre_vote);
        cluster.restart(3);
        let end = cluster.now + MAX * 30;
        cluster.run(DELAY, end, &[]);
        assert!(cluster.raft(3).is_removed());
        assert_eq!(cluster.role(3), RoleKind::Follower);
        assert_eq!(requests(&cluster), 2, "one to each of the others");
        assert_eq!((cluster.leaders(), cluster.term(1)), (vec![1], 1));
        // Later it asks again.
        let later = cluster.now + MAX * 101;
        cluster.run(DELAY, later, &[]);
        assert_eq!(requests(&cluster), 4);
        assert!(cluster.raft(3).is_removed());
    }
}

/// The server has the entry of its removal, but the message with the commit index was lost.
#[test]
fn a_removed_server_learns_that_the_removal_is_committed() {
    let mut cluster = Cluster::with(3, |settings| {
        settings.pre_vote = true;
        settings.check_quorum = true;
    });
    cluster.elect(1);
    let remove = Change::Remove(NodeId(3));
    let began = cluster.with_raft(1, |raft, at| raft.change_members(at, &remove));
    began.expect("it leads");
    cluster.deliver(1, 3);
    cluster.deliver_without(&[3]);
    assert!(!cluster.raft(3).is_removed() && !cluster.raft(3).members().contains(NodeId(3)));
    let end = cluster.now + MAX * 10;
    cluster.run(DELAY, end, &[]);
    assert!(cluster.raft(3).is_removed());
}

/// The pause ends with the first message of a leader.
#[test]
fn a_message_of_a_leader_ends_the_pause() {
    let mut cluster = removed_while_down(true);
    let end = cluster.now + MAX * 3;
    cluster.run(DELAY, end, &[]);
    assert!(cluster.raft(3).is_removed() && cluster.deadline(3) > end + MAX * 50);
    let term = cluster.term(3);
    cluster.inject(3, 1, term, heartbeat());
    assert!(!cluster.raft(3).is_removed());
    assert!(cluster.deadline(3) <= cluster.now + MAX);
}

/// A voter that lags behind does not know yet that the server was added again.
#[test]
fn an_old_answer_does_not_concern_a_server_that_was_added_again() {
    for (since, concerns) in [(1, false), (2, true)] {
        let mut cluster = Cluster::of(3);
        cluster.elect(1);
        let began = cluster.with_raft(1, |raft, at| raft.move_member(at, NodeId(3), "elsewhere"));
        assert_eq!(began.expect("it leads").index, 2);
        cluster.deliver_all();
        cluster.time_out(3);
        cluster.wire.clear();
        for voter in [1, 2] {
            cluster.inject(3, voter, 2, removed(since));
        }
        assert_eq!(cluster.raft(3).is_removed(), concerns);
        let candidate = cluster.role(3) == RoleKind::Candidate;
        assert_eq!(candidate, !concerns);
    }
}

/// One answer is too few to silence a server, even if no other voter answers.
#[test]
fn one_answer_does_not_end_the_campaigns() {
    let mut cluster = Cluster::of(3);
    cluster.time_out(3);
    cluster.inject(3, 1, 1, removed(0));
    cluster.wire.clear();
    let end = cluster.now + MAX * 5;
    cluster.run(DELAY, end, &[1, 2]);
    assert!(cluster.term(3) > 4, "it campaigns");
    let end = cluster.now + MAX * 5;
    cluster.run(HEARTBEAT / 4, end, &[]);
    assert_eq!(cluster.leaders().len(), 1);
    assert!(!cluster.raft(3).is_removed());
}

/// A vote is refused for the usual reasons only: a removal is no reason of its own. The voter may
/// be the one that lags behind (section 6).
#[test]
fn a_server_that_is_no_member_may_still_get_a_vote() {
    let mut cluster = removed_while_down(false);
    cluster.now = cluster.now + MAX * 2;
    let last = cluster.raft(2).log().last();
    let asked = |last| Body::RequestVote {
        last,
        handed_over: false,
    };
    let term = cluster.term(2) + 1;
    let refused = cluster.inject(2, 3, term, asked(Default::default()));
    assert_eq!(refused[0].body, removed(2));
    let granted = cluster.inject(2, 3, term, asked(last));
    assert!(biglock_doubles::cluster::grants(&granted[0].body));
}
