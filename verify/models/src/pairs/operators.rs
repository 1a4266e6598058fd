//! The commands of an operator, and their promises.

use biglock::raft::{ChangeRefused, TransferRefused};
use biglock::{
    Change, ChangeError, Members, NodeId, Outside, Payload, RoleKind, TransferError, Undecided,
};

use super::caller::{Caller, Outcome};

/// Checks the result of a change. `has` recognises the members after it.
fn changed(
    it: &Caller,
    result: Result<(), ChangeError>,
    has: &dyn Fn(&Members) -> bool,
) -> Outcome {
    match &result {
        Ok(()) => {
            it.scene.record().changes.0 += 1;
            let entries = it.scene.world.committed_from(it.begin().committed + 1);
            let is_it = |payload: &Payload| matches!(payload, Payload::Members(new) if has(new));
            assert!(
                entries.iter().any(|(_, entry)| is_it(&entry.payload)),
                "a change of the members succeeds, and is not committed"
            );
        }
        Err(ChangeError::Undecided(why)) => {
            it.scene.record().changes.1 += usize::from(!matches!(why, Undecided::Lost));
            it.undecided(None, why);
        }
        Err(ChangeError::Stopped(why)) => return Err(it.stopped(why)),
        Err(ChangeError::Refused(why)) => check_refusal(it, why),
        Err(other) => panic!("a change gives {other}"),
    }
    result.map_err(|why| why.to_string())
}

/// A leader waits for the replies of the voters for exactly its longest election timeout.
fn check_refusal(it: &Caller, why: &ChangeRefused) {
    let (waited, timeout) = (it.waited(), it.scene.member.host.election_timeout());
    match why {
        ChangeRefused::NoMajority { .. } | ChangeRefused::NotWriting { .. } => assert!(
            waited == timeout || it.scene.record().has_timer,
            "a change still waits for replies after its timeout, or is refused before it"
        ),
        ChangeRefused::TooEarly => assert!(
            waited > timeout || it.view().hard_state.term > it.begin().view.hard_state.term,
            "a change is refused as too early, and has not waited"
        ),
        _ => {}
    }
}

async fn change(it: &Caller, change: Change, force: bool) -> Outcome {
    let node = it.node();
    let result = match (force, it.blocks) {
        (false, true) => node.change_members(&change),
        (false, false) => node.change_members_async(&change).await,
        (true, true) => node.force_change_members(&change),
        (true, false) => node.force_change_members_async(&change).await,
    };
    changed(it, result, &|members| match change {
        Change::AddLearner { id, .. } | Change::Demote(id) => {
            members.contains(id) && !members.votes(id)
        }
        Change::Promote(id) => members.votes(id),
        Change::Remove(id) => !members.contains(id),
    })
}

/// The new node never starts.
pub(super) async fn add_learner(it: &Caller) -> Outcome {
    let (id, address) = (NodeId(9), String::new());
    change(it, Change::AddLearner { id, address }, false).await
}

pub(super) async fn promote(it: &Caller) -> Outcome {
    change(it, Change::Promote(NodeId(it.scene.learner)), false).await?;
    let stored = it.scene.world.disk(it.scene.learner).log.last();
    assert!(
        stored.term >= it.begin().view.hard_state.term,
        "a learner is promoted before it has caught up"
    );
    Ok(())
}

pub(super) async fn demote(it: &Caller) -> Outcome {
    change(it, Change::Demote(NodeId(it.scene.far)), false).await
}

pub(super) async fn remove_peer(it: &Caller) -> Outcome {
    change(it, Change::Remove(NodeId(it.scene.peer)), false).await
}

pub(super) async fn remove_self(it: &Caller) -> Outcome {
    change(it, Change::Remove(it.id()), false).await
}

pub(super) async fn force_removal(it: &Caller) -> Outcome {
    change(it, Change::Remove(NodeId(it.scene.peer)), true).await
}

pub(super) async fn move_member(it: &Caller) -> Outcome {
    let (id, address) = (it.scene.peer, it.own(["first", "second"]));
    let result = if it.blocks {
        it.node().move_member(id, address)
    } else {
        it.node().move_member_async(id, address).await
    };
    changed(it, result, &|members| {
        let moved = members.get(NodeId(id));
        moved.is_some_and(|moved| moved.address == address)
    })
}

async fn transfer_to(it: &Caller, to: u64, force: bool) -> Outcome {
    let node = it.node();
    let result = match (force, it.blocks) {
        (false, true) => node.transfer_leadership(to),
        (false, false) => node.transfer_leadership_async(to).await,
        (true, true) => node.force_transfer_leadership(to),
        (true, false) => node.force_transfer_leadership_async(to).await,
    };
    let target = Some(NodeId(to));
    let next = result.map_err(|why| {
        match &why {
            TransferError::Stopped(why) => return it.stopped(why),
            TransferError::Failed(next) => {
                assert_ne!(
                    next.leader, target,
                    "a transfer fails, and its target leads"
                );
            }
            TransferError::Refused(TransferRefused::NotLeader) => {
                let role = it.begin().view.role;
                assert_ne!(role, RoleKind::Leader, "a leader denies that it leads");
            }
            _ => {}
        }
        why.to_string()
    })?;
    assert!(
        [next.leader, it.scene.world.leader_of(next.term.0)] == [target; 2]
            && next.term > it.begin().view.hard_state.term,
        "a transfer succeeds, and its target does not lead"
    );
    Ok(())
}

pub(super) async fn transfer(it: &Caller) -> Outcome {
    transfer_to(it, it.scene.peer, false).await
}

pub(super) async fn force_transfer(it: &Caller) -> Outcome {
    transfer_to(it, it.scene.far, true).await
}

/// With a manual clock, `Node::shutdown` leaves the hand-over to its caller.
pub(super) async fn shutdown(it: &Caller) -> Outcome {
    let (node, outside) = (it.node(), &mut Outside::caller());
    let is_handed_over = node.internals().hand_over_leadership(outside);
    let (view, timeout) = (it.view(), it.scene.member.host.election_timeout());
    assert!(
        it.waited() <= timeout || it.scene.record().has_timer,
        "a shutdown waits for a successor for longer than an election timeout"
    );
    let led = it.begin().view.hard_state.term;
    assert!(
        !is_handed_over || it.scene.world.leader_of(view.hard_state.term.0) != Some(it.id()),
        "a hand-over of {led} succeeds, and no other node leads"
    );
    it.scene.record().is_stopped = true;
    if let Err(why) = node.shutdown() {
        it.stopped(&why);
    }
    assert!(it.view().stopped, "a node runs after its shutdown");
    // A leader has a successor only when a voter has confirmed an entry of its term.
    let committed = it.scene.world.committed_from(it.begin().view.commit);
    let is_new = committed.first().is_some_and(|(_, entry)| entry.term < led);
    if is_handed_over || is_new {
        Ok(())
    } else {
        Err("no other node has taken over".into())
    }
}
