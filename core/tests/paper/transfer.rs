//! Leadership transfer (dissertation, 3.10).

use std::time::Duration;

use biglock::NodeId;
use biglock::raft::{Body, Change, ProposalRefused, Raft, RoleKind, TransferRefused};
use biglock_doubles::cluster::{Cluster, HEARTBEAT, MAX, MIN, command, matched};

fn transfer(cluster: &mut Cluster, id: u64, to: u64) -> Result<(), TransferRefused> {
    cluster.with_raft(id, |raft, at| raft.transfer(at, NodeId(to)))
}

fn timeouts_sent(cluster: &Cluster, to: u64) -> usize {
    let fits = |m: &&biglock::Message| m.to.0 == to && m.body == Body::TimeoutNow;
    cluster.wire.iter().filter(fits).count()
}

/// "1. The prior leader stops accepting new client requests."
#[test]
fn a_leader_refuses_proposals_during_a_transfer() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    transfer(&mut cluster, 1, 2).expect("it leads");
    let refused = cluster.with_raft(1, |raft, at| raft.propose(at, command(b"x")));
    assert_eq!(refused, Err(ProposalRefused::Transferring));
    assert_eq!(cluster.raft(1).transferring_to(), Some(NodeId(2)));
}

/// "2. The prior leader fully updates the target server's log to match its own, using the normal
/// log replication mechanism."
#[test]
fn timeout_now_is_sent_when_the_target_has_the_complete_log() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    let index = cluster.propose(1, b"x").index;
    transfer(&mut cluster, 1, 2).expect("it leads");
    assert_eq!(timeouts_sent(&cluster, 2), 0);
    cluster.inject(1, 3, 1, matched(index));
    cluster.inject(1, 2, 1, matched(index - 1));
    assert_eq!(
        timeouts_sent(&cluster, 2),
        0,
        "committed, but the target lacks it"
    );
    cluster.inject(1, 2, 1, matched(index));
    assert_eq!(
        (timeouts_sent(&cluster, 2), timeouts_sent(&cluster, 3)),
        (1, 0)
    );
}

/// "3. The prior leader sends a TimeoutNow request to the target server. This request has the same
/// effect as the target server's election timer firing: the target server starts a new election
/// (incrementing its term and becoming a candidate)."
#[test]
fn the_target_starts_an_election_at_once_and_wins() {
    for extras in [false, true] {
        let mut cluster = Cluster::with(5, |settings| {
            settings.pre_vote = extras;
            settings.check_quorum = extras;
        });
        cluster.elect(1);
        cluster.propose(1, b"x");
        cluster.deliver_all();
        let began = cluster.now;
        transfer(&mut cluster, 1, 4).expect("it leads");
        cluster.deliver_all();
        assert_eq!(cluster.deadline(4), began, "now");
        cluster.time_out(4);
        cluster.deliver_all();
        assert_eq!(cluster.now, began);
        assert_eq!((cluster.leaders(), cluster.term(1)), (vec![4], 2));
    }
}

/// "Once the target server receives the TimeoutNow request, it is highly likely to start an
/// election before any other server and become leader in the next term": tested in virtual time,
/// while all servers run.
#[test]
fn a_transfer_takes_a_few_messages_and_no_timeout() {
    let mut cluster = Cluster::with(3, |settings| {
        settings.pre_vote = true;
        settings.check_quorum = true;
    });
    cluster.elect(1);
    transfer(&mut cluster, 1, 3).expect("it leads");
    let end = cluster.now + HEARTBEAT;
    cluster.run(HEARTBEAT / 20, end, &[]);
    assert_eq!(cluster.leaders(), [3]);
}

/// "If leadership transfer does not complete after about an election timeout, the prior leader
/// aborts the transfer and resumes accepting client requests."
#[test]
fn a_transfer_that_takes_too_long_is_given_up() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    cluster.propose(1, b"x");
    let began = cluster.now;
    transfer(&mut cluster, 1, 2).expect("it leads");
    cluster.cut = vec![2];
    while cluster.raft(1).transferring_to().is_some() {
        cluster.heartbeat(1);
        cluster.deliver_without(&[2]);
        assert!(cluster.now <= began + MAX + HEARTBEAT);
    }
    assert!(cluster.now >= began + MAX);
    cluster.propose(1, b"y");
    cluster.deliver_without(&[2]);
    assert_eq!(cluster.commit(1), 3);
    transfer(&mut cluster, 1, 3).expect("another may begin");
}

/// A lost TimeoutNow is sent again.
#[test]
fn a_lost_timeout_now_is_sent_again() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    transfer(&mut cluster, 1, 2).expect("it leads");
    for _ in 0..3 {
        assert_eq!(timeouts_sent(&cluster, 2), 1);
        cluster.wire.clear();
        cluster.heartbeat(1);
    }
    cluster.deliver_all();
    assert_eq!(cluster.deadline(2), cluster.now);
    cluster.time_out(2);
    cluster.deliver_all();
    assert_eq!(cluster.leaders(), [2]);
}

/// Only TimeoutNow from the leader of the term is accepted.
#[test]
fn only_the_leader_can_start_an_election() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    let deadline = cluster.deadline(2);
    cluster.inject(2, 3, 1, Body::TimeoutNow);
    cluster.inject(2, 1, 0, Body::TimeoutNow);
    assert_eq!(cluster.deadline(2), deadline);
    cluster.inject(1, 2, 1, Body::TimeoutNow);
    assert_eq!(cluster.role(1), RoleKind::Leader);
}

/// Invalid transfers are refused without any effect.
#[test]
fn invalid_transfers_are_refused() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    let why = TransferRefused::NotAVoter(NodeId(9));
    assert_eq!(transfer(&mut cluster, 1, 9), Err(why));
    assert_eq!(transfer(&mut cluster, 1, 1), Ok(()), "it leads already");
    assert_eq!(cluster.raft(1).transferring_to(), None);
    assert_eq!(
        transfer(&mut cluster, 2, 1),
        Err(TransferRefused::NotLeader)
    );
    transfer(&mut cluster, 1, 2).expect("it leads");
    for to in [1, 3] {
        assert_eq!(transfer(&mut cluster, 1, to), Err(TransferRefused::Pending));
    }
}

/// A transfer ends with its term.
#[test]
fn a_transfer_does_not_outlive_the_term() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    cluster.propose(1, b"x");
    transfer(&mut cluster, 1, 2).expect("it leads");
    cluster.wire.clear();
    cluster.elect(3);
    cluster.elect(1);
    assert_eq!(cluster.raft(1).transferring_to(), None);
    assert_eq!(timeouts_sent(&cluster, 2), 0);
    let proposed = cluster.with_raft(1, |raft, at| raft.propose(at, command(b"y")));
    assert!(
        proposed.is_ok(),
        "a transfer ends with its term, and a leader that is elected again accepts proposals: \
         {proposed:?}"
    );
}

/// A leader that is shut down chooses its successor itself.
#[test]
fn the_successor_is_the_voter_with_the_most_complete_log_of_those_that_reply() {
    let successor = |cluster: &Cluster| {
        let found = cluster.raft(1).successor(cluster.now);
        found.map(|id| id.0)
    };
    let mut cluster = Cluster::of(4);
    assert_eq!(successor(&cluster), None, "it does not lead");
    cluster.time_out(1);
    cluster.deliver_votes(1);
    assert_eq!(
        successor(&cluster),
        None,
        "no other has an entry of its term"
    );
    cluster.deliver_all();
    for (id, index) in [(2, 3), (3, 4), (4, 2)] {
        while cluster.end(1) < 4 {
            cluster.propose(1, b"x");
        }
        cluster.inject(1, id, 1, matched(index));
    }
    assert_eq!(successor(&cluster), Some(3));
    cluster.pass(MIN);
    assert_eq!(successor(&cluster), None, "all are silent");
    cluster.inject(1, 4, 1, matched(2));
    assert_eq!(successor(&cluster), Some(4), "the only one that replies");
}

/// The node that is down has the complete log, and has replied as recently as the others.
#[test]
fn a_transfer_to_any_voter_skips_a_node_that_has_just_stopped() {
    for down in 2..=5 {
        let mut cluster = Cluster::of(5);
        cluster.elect(1);
        assert!(cluster.with_raft(1, Raft::transfer_to_any));
        assert_eq!(timeouts_sent(&cluster, down), 0);
        cluster.run(Duration::ZERO, cluster.now + HEARTBEAT / 2, &[down]);
        let leader = cluster.leader(1).expect("the next leader");
        assert!(leader != 1 && leader != down, "node {leader}");
        assert_eq!(cluster.term(leader), 2);
    }
}

#[test]
fn a_transfer_to_any_voter_chooses_one_voter_with_the_complete_log() {
    let mut cluster = Cluster::of(4);
    cluster.elect(1);
    let add = Change::AddLearner {
        id: NodeId(5),
        address: String::new(),
    };
    let added = cluster.with_raft(1, |raft, at| raft.change_members(at, &add));
    let last = added.expect("it leads").index;
    assert!(cluster.with_raft(1, Raft::transfer_to_any));
    for (id, index) in [(5, last), (2, last - 1), (3, last), (2, last), (4, last)] {
        cluster.inject(1, id, 1, matched(index));
    }
    cluster.heartbeat(1);
    assert_eq!(
        [2, 3, 4, 5].map(|id| timeouts_sent(&cluster, id)),
        [0, 2, 0, 0]
    );
    assert_eq!(cluster.raft(1).transferring_to(), Some(NodeId(3)));
}

#[test]
fn a_transfer_to_any_voter_keeps_an_earlier_target() {
    let mut cluster = Cluster::of(3);
    assert!(!cluster.with_raft(1, Raft::transfer_to_any), "a follower");
    cluster.elect(1);
    let index = cluster.propose(1, b"x").index;
    transfer(&mut cluster, 1, 2).expect("it leads");
    assert!(cluster.with_raft(1, Raft::transfer_to_any));
    cluster.inject(1, 3, 1, matched(index));
    assert_eq!(cluster.raft(1).transferring_to(), Some(NodeId(2)));
}
