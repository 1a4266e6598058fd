//! Checks during a race that the node claims no more than its disk and its peers have done.
//!
//! A comparison of outcomes can miss such a claim, because it often comes true a moment later.
//! The claim still does harm if a node crashes in between.

use biglock::raft::{AppendResult, Body, Raft, VoteResult};
use biglock::{HardState, Message, NodeId, Stored};

use super::messages::describe;
use super::peers::{OWN, Peers};

/// The part of a disk's content that messages rely on.
#[derive(Clone, Copy)]
pub(super) struct Durable {
    hard_state: HardState,
    last_index: u64,
}

impl Durable {
    pub(super) fn of(disk: &Stored) -> Durable {
        Durable {
            hard_state: disk.hard_state,
            last_index: disk.log.last().index,
        }
    }
}

/// Checks a message as it leaves. An error completes the sentence "node 1 ...".
pub(super) fn check_message(message: &Message, durable: Durable) -> Result<(), String> {
    let HardState { term, voted_for } = durable.hard_state;
    let is_written = match *message.body.inner() {
        Body::AppendReply {
            answer: AppendResult::Matched(index),
            ..
        } => index <= durable.last_index,
        Body::VoteReply {
            answer: VoteResult::Granted,
        } => voted_for == Some(message.to),
        _ => return Ok(()),
    };
    // A later term may have replaced the entries or the vote while the message was on its way out.
    if term > message.term || term == message.term && is_written {
        return Ok(());
    }
    Err(format!(
        "sends {} before its write has finished",
        describe(message)
    ))
}

/// Checks the state after a critical section that began with the commit index `committed`.
pub(super) fn check_state(
    raft: &Raft,
    committed: u64,
    disk: &Stored,
    peers: &Peers,
) -> Result<(), String> {
    let (durable, commit) = (raft.durable_log(), raft.commit());
    if durable > disk.log.before().index
        && let Some(term) = raft.log().term_at(durable)
        && disk.log.term_at(durable) != Some(term)
    {
        return Err(format!(
            "takes entry {durable} for durable, but has not written it"
        ));
    }
    if raft.role().leading().is_none() {
        return Ok(());
    }
    let stored = |id: NodeId| match id {
        OWN => durable,
        peer => peers.acknowledged(peer, raft.term()),
    };
    let is_overrated = |&id: &NodeId| raft.follower(id).is_some_and(|it| it.matched > stored(id));
    if let Some(id) = raft.members().ids().find(is_overrated) {
        return Err(format!(
            "credits {id} with entries that it has not acknowledged"
        ));
    }
    if raft.lacks_first_commit() && raft.log().term_at(raft.members_since()) == Some(raft.term()) {
        return Err("changes the members before it has committed an entry of its term".into());
    }
    if commit > committed {
        let copies = raft.members().voters().filter(|&id| stored(id) >= commit);
        if copies.count() < raft.members().majority() {
            return Err(format!("commits entry {commit} without a majority"));
        }
        if raft.log().term_at(commit) != Some(raft.term()) {
            return Err(format!(
                "commits entry {commit} of an earlier term by counting its copies"
            ));
        }
    }
    Ok(())
}
