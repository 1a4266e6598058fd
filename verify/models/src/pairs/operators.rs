//! Makes an operator's API calls, such as membership changes, and checks their results.

use biglock::raft::{ChangeRefused, TransferRefused};
use biglock::{
    Change, ChangeError, Members, NodeId, Outside, Payload, RoleKind, TransferError, Undecided,
};

use super::caller::{Caller, Outcome};
use crate::history::View;

/// Checks the result of a membership change. `has` tests whether a configuration includes the
/// change.
fn changed(
    caller: &Caller,
    result: Result<(), ChangeError>,
    has: &dyn Fn(&Members) -> bool,
) -> Outcome {
    match &result {
        Ok(()) => {
            caller.scene.record().changes.0 += 1;
            let entries = caller
                .scene
                .world
                .committed_from(caller.begin().committed + 1);
            let is_it = |payload: &Payload| matches!(payload, Payload::Members(new) if has(new));
            assert!(
                entries.iter().any(|(_, entry)| is_it(&entry.payload)),
                "a change of the members succeeds, and is not committed"
            );
        }
        Err(ChangeError::Undecided(why)) => {
            caller.scene.record().changes.1 += usize::from(!matches!(why, Undecided::Lost));
            caller.undecided(None, why);
        }
        Err(ChangeError::Stopped(why)) => return Err(caller.stopped(why)),
        Err(ChangeError::Refused(why)) => check_refusal(caller, why),
        Err(other) => panic!("a change gives {other}"),
    }
    result.map_err(|why| why.to_string())
}

/// Checks how long the leader waited before it refused a membership change. For example, it must
/// wait exactly its maximum election timeout before it reports that too few voters have replied.
fn check_refusal(caller: &Caller, why: &ChangeRefused) {
    let (waited, timeout) = (caller.waited(), caller.scene.member.host.election_timeout());
    match why {
        ChangeRefused::NoMajority { .. } | ChangeRefused::NotWriting { .. } => assert!(
            waited == timeout || caller.scene.record().has_timer,
            "a change still waits for replies after its timeout, or is refused before it"
        ),
        ChangeRefused::TooEarly => assert!(
            waited > timeout || caller.view().hard_state.term > caller.begin().view.hard_state.term,
            "a change is refused as too early, and has not waited"
        ),
        _ => {}
    }
}

async fn change(caller: &Caller, change: Change, force: bool) -> Outcome {
    let node = caller.node();
    let result = match (force, caller.blocks) {
        (false, true) => node.change_members(&change),
        (false, false) => node.change_members_async(&change).await,
        (true, true) => node.force_change_members(&change),
        (true, false) => node.force_change_members_async(&change).await,
    };
    changed(caller, result, &|members| match change {
        Change::AddLearner { id, .. } | Change::Demote(id) => {
            members.contains(id) && !members.votes(id)
        }
        Change::Promote(id) => members.votes(id),
        Change::Remove(id) => !members.contains(id),
    })
}

/// Adds node 9 as a learner. That node does not exist, so it never replies.
pub(super) async fn add_learner(caller: &Caller) -> Outcome {
    let (id, address) = (NodeId(9), String::new());
    change(caller, Change::AddLearner { id, address }, false).await
}

pub(super) async fn promote(caller: &Caller) -> Outcome {
    change(caller, Change::Promote(NodeId(caller.scene.learner)), false).await?;
    let stored = caller.scene.world.disk(caller.scene.learner).log.last();
    assert!(
        stored.term >= caller.begin().view.hard_state.term,
        "a learner is promoted before it has caught up"
    );
    Ok(())
}

pub(super) async fn demote(caller: &Caller) -> Outcome {
    change(caller, Change::Demote(NodeId(caller.scene.far)), false).await
}

pub(super) async fn remove_peer(caller: &Caller) -> Outcome {
    change(caller, Change::Remove(NodeId(caller.scene.peer)), false).await
}

pub(super) async fn remove_self(caller: &Caller) -> Outcome {
    change(caller, Change::Remove(caller.id()), false).await
}

pub(super) async fn force_removal(caller: &Caller) -> Outcome {
    change(caller, Change::Remove(NodeId(caller.scene.peer)), true).await
}

pub(super) async fn move_member(caller: &Caller) -> Outcome {
    let (id, address) = (caller.scene.peer, caller.own(["first", "second"]));
    let result = if caller.blocks {
        caller.node().move_member(id, address)
    } else {
        caller.node().move_member_async(id, address).await
    };
    changed(caller, result, &|members| {
        let moved = members.get(NodeId(id));
        moved.is_some_and(|moved| moved.address == address)
    })
}

async fn transfer_to(caller: &Caller, to: u64, force: bool) -> Outcome {
    let node = caller.node();
    let result = match (force, caller.blocks) {
        (false, true) => node.transfer_leadership(to),
        (false, false) => node.transfer_leadership_async(to).await,
        (true, true) => node.force_transfer_leadership(to),
        (true, false) => node.force_transfer_leadership_async(to).await,
    };
    let target = Some(NodeId(to));
    let next = result.map_err(|why| {
        match &why {
            TransferError::Stopped(why) => return caller.stopped(why),
            TransferError::Failed(next) => {
                assert_ne!(
                    next.leader, target,
                    "a transfer fails, and its target leads"
                );
            }
            TransferError::Refused(TransferRefused::NotLeader) => {
                assert!(
                    caller.views().any(|view| view.role != RoleKind::Leader),
                    "a leader denies that it leads"
                );
            }
            _ => {}
        }
        why.to_string()
    })?;
    assert!(
        [next.leader, caller.scene.world.leader_of(next.term.0)] == [target; 2]
            && next.term > caller.begin().view.hard_state.term,
        "a transfer succeeds, and its target does not lead"
    );
    Ok(())
}

pub(super) async fn transfer(caller: &Caller) -> Outcome {
    transfer_to(caller, caller.scene.peer, false).await
}

pub(super) async fn force_transfer(caller: &Caller) -> Outcome {
    transfer_to(caller, caller.scene.far, true).await
}

/// Transfers leadership and then shuts the node down. In production, `Node::shutdown` does both,
/// but it skips the transfer when the node has a manual clock, as in the models.
pub(super) async fn shutdown(caller: &Caller) -> Outcome {
    let (node, outside) = (caller.node(), &mut Outside::caller());
    let is_handed_over = node.internals().hand_over_leadership(outside);
    let timeout = caller.scene.member.host.election_timeout();
    assert!(
        caller.waited() <= timeout || caller.scene.record().has_timer,
        "a shutdown waits for a successor for longer than an election timeout"
    );
    let led = caller.begin().view.hard_state.term;
    let has_successor = |view: View| view.leader.is_some_and(|leader| leader != caller.id());
    assert!(
        !is_handed_over || caller.views().any(has_successor),
        "a hand-over of {led} succeeds, and no other node leads"
    );
    caller.scene.record().is_stopped = true;
    if let Err(why) = node.shutdown() {
        caller.stopped(&why);
    }
    assert!(caller.view().stopped, "a node runs after its shutdown");
    // A new leader may fail to hand over, because it can pick a successor only after a voter has
    // acknowledged an entry of the current term.
    let committed = caller
        .scene
        .world
        .committed_from(caller.begin().view.commit);
    let is_new = committed.first().is_some_and(|(_, entry)| entry.term < led);
    if is_handed_over || is_new {
        Ok(())
    } else {
        Err("no other node has taken over".into())
    }
}
