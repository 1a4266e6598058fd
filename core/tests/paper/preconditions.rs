//! Changes of the members and transfers after which the cluster would stop are refused, unless they
//! are forced.

use biglock::raft::{BadChange, Change, ChangeRefused, TransferRefused};
use biglock::{NodeId, Time};
use biglock_doubles::cluster::{Cluster, HEARTBEAT, MAX, MIN};

/// Three servers, led by server 1. Server 3 does not answer.
fn one_is_down() -> Cluster {
    let mut cluster = Cluster::with(3, |settings| settings.check_quorum = true);
    cluster.elect(1);
    let end = cluster.now + MAX * 2;
    cluster.run(HEARTBEAT / 4, end, &[3]);
    assert_eq!(cluster.leaders(), [1]);
    cluster
}

fn check(cluster: &Cluster, change: &Change, asked: Time) -> Result<(), ChangeRefused> {
    cluster
        .raft(1)
        .check_majority_after(change, asked, cluster.now)
}

/// Only replies to messages that were sent after the request count: a server that has just failed
/// replied a moment ago.
#[test]
fn a_voter_that_the_majority_needs_is_not_removed() {
    let mut cluster = one_is_down();
    let asked = cluster.now + HEARTBEAT / 10;
    let [two, three] = [2, 3].map(|id| Change::Remove(NodeId(id)));
    assert_eq!(check(&cluster, &two, asked), Err(ChangeRefused::TooEarly));
    assert_eq!(check(&cluster, &three, asked), Err(ChangeRefused::TooEarly));
    cluster.run(HEARTBEAT / 4, asked + HEARTBEAT * 2, &[3]);
    assert_eq!(check(&cluster, &two, asked), Err(ChangeRefused::TooEarly));
    assert_eq!(check(&cluster, &three, asked), Ok(()));
    cluster.run(HEARTBEAT / 4, asked + MAX, &[3]);
    let refused = ChangeRefused::NoMajority {
        needed: 2,
        voters: 2,
        silent: [NodeId(3)].into(),
    };
    assert_eq!(
        refused.to_string(),
        "2 of the 2 remaining voters must reply, but node 3 did not: start the missing ones first, \
         or force the change at the risk of stopping the cluster"
    );
    for change in [two, Change::Demote(NodeId(1))] {
        assert_eq!(check(&cluster, &change, asked), Err(refused.clone()));
    }
    // It is checked for voters alone, and reports no other mistake.
    for change in [Change::Promote(NodeId(2)), Change::Remove(NodeId(9))] {
        assert_eq!(check(&cluster, &change, asked), Ok(()));
    }
}

/// Such a follower makes no promise that outlasts a restart, but it replies.
#[test]
fn a_leader_with_a_lease_counts_replies_of_voters_without_leases() {
    let mut cluster = Cluster::with(3, |settings| {
        settings.check_quorum = true;
        settings.lease = (settings.id == NodeId(1)).then_some(MIN / 2);
    });
    cluster.elect(1);
    let asked = cluster.now + HEARTBEAT / 10;
    let remove = Change::Remove(NodeId(3));
    assert_eq!(
        check(&cluster, &remove, asked),
        Err(ChangeRefused::TooEarly)
    );
    cluster.run(HEARTBEAT / 4, asked + MAX, &[]);
    assert_eq!(check(&cluster, &remove, asked), Ok(()));
}

#[test]
fn a_silent_learner_is_promoted_by_force() {
    let mut cluster = one_is_down();
    let demote = Change::Demote(NodeId(3));
    cluster
        .with_raft(1, |raft, at| raft.change_members(at, &demote))
        .unwrap();
    let end = cluster.now + MAX * 4;
    cluster.run(HEARTBEAT / 4, end, &[3]);
    let promote = Change::Promote(NodeId(3));
    let refused = cluster.with_raft(1, |raft, at| raft.change_members(at, &promote));
    assert!(refused.is_err(), "{refused:?}");
    let forced = cluster.with_raft(1, |raft, at| raft.force_change(at, &promote));
    forced.unwrap();
    assert!(cluster.raft(1).members().votes(NodeId(3)));
}

/// A transfer stops all writes until it is given up.
#[test]
fn the_leadership_is_not_transferred_to_a_silent_server() {
    let mut cluster = one_is_down();
    let three = NodeId(3);
    let refused = cluster.with_raft(1, |raft, at| raft.transfer(at, three));
    assert_eq!(refused, Err(TransferRefused::Silent(three)));
    cluster.propose(1, b"x");
    cluster
        .with_raft(1, |raft, at| raft.force_transfer(at, three))
        .unwrap();
    assert_eq!(cluster.raft(1).transferring_to(), Some(three));
}

/// After one attempt, writes go on.
#[test]
fn a_target_that_dies_during_the_transfer_gets_no_second_one() {
    let mut cluster = Cluster::with(3, |settings| settings.check_quorum = true);
    cluster.elect(1);
    let two = NodeId(2);
    cluster
        .with_raft(1, |raft, at| raft.transfer(at, two))
        .unwrap();
    let end = cluster.now + MAX + HEARTBEAT;
    cluster.run(HEARTBEAT / 4, end, &[2]);
    assert_eq!(cluster.raft(1).transferring_to(), None);
    let refused = cluster.with_raft(1, |raft, at| raft.transfer(at, two));
    assert_eq!(refused, Err(TransferRefused::Silent(two)));
    cluster.propose(1, b"x");
}

#[test]
fn the_leadership_is_not_transferred_to_a_server_far_behind() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    for _ in 0..10_001 {
        cluster.propose(1, b"");
    }
    let two = NodeId(2);
    let behind = TransferRefused::Behind {
        to: two,
        entries: 10_001,
    };
    let refused = cluster.with_raft(1, |raft, at| raft.transfer(at, two));
    assert_eq!(refused, Err(behind));
    cluster.deliver_all();
    cluster
        .with_raft(1, |raft, at| raft.transfer(at, two))
        .unwrap();
}

/// A member keeps its role and its data when it moves.
#[test]
fn a_member_moves_to_another_address() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    let began = cluster.with_raft(1, |raft, at| raft.move_member(at, NodeId(2), "there"));
    began.unwrap();
    cluster.deliver_all();
    cluster.heartbeat(1);
    cluster.deliver_all();
    for id in 1..=3 {
        let members = cluster.raft(id).members();
        let moved = members.get(NodeId(2)).unwrap();
        assert!(members.voters().count() == 3 && moved.voter && moved.address == "there");
    }
    let members = cluster.raft(1).members().clone();
    for (id, address, why) in [
        (2, "there", BadChange::SameAddress(NodeId(2))),
        (9, "there", BadChange::NotAMember(NodeId(9))),
        (3, &"x".repeat(65), BadChange::AddressTooLong),
    ] {
        assert_eq!(members.with_address(NodeId(id), address), Err(why));
    }
}
