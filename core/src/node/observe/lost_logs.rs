//! Finds the followers that have returned without their log, for the status and the log.
//!
//! The protocol expels such a follower if its storage has an identity. Otherwise the leader ignores
//! its refusals, and keeps the match that it knows.

use std::collections::BTreeMap;

use crate::Time;
use crate::raft::{AppendResult, Body, Message, NodeId, Raft, Term};

#[derive(Default)]
pub(crate) struct LostLogs(BTreeMap<NodeId, Refusal>);

/// A follower has refused an entry that it is known to have.
struct Refusal {
    /// The term, and the match of the follower. Another value outdates this refusal.
    known: (Term, u64),
    arrived: Time,
    /// The last entry that the follower may still have. `None` until it has also refused a request
    /// from after `arrived`: the first refusal may have been delayed since before the match.
    remaining: Option<u64>,
}

fn known_match(raft: &Raft, id: NodeId) -> Option<(Term, u64)> {
    Some((raft.term(), raft.follower(id)?.matched))
}

impl LostLogs {
    /// Inspects a message before the protocol gets it. Returns whether it proves a new loss.
    pub(crate) fn receives(&mut self, raft: &Raft, now: Time, message: &Message) -> bool {
        let &Body::AppendReply { beat, answer } = message.body.inner() else {
            return false;
        };
        let (from, is_conflict) = (message.from, matches!(answer, AppendResult::Conflict(_)));
        if (!is_conflict && self.0.is_empty())
            || (message.to, message.term) != (raft.id(), raft.term())
        {
            return false;
        }
        self.0
            .retain(|&id, refusal| known_match(raft, id) == Some(refusal.known));
        let identity = raft
            .registry()
            .and_then(|registry| *registry.folders.get(&from)?);
        let Some(known @ (_, matched)) = known_match(raft, from).filter(|_| identity.is_none())
        else {
            return false;
        };
        match answer {
            AppendResult::Conflict(conflict) if conflict.prev <= matched => {
                let first = Refusal {
                    known,
                    arrived: now,
                    remaining: None,
                };
                let refusal = self.0.entry(from).or_insert(first);
                let remaining = conflict.first.saturating_sub(1);
                beat.sent_at() > refusal.arrived && refusal.remaining.replace(remaining).is_none()
            }
            AppendResult::Matched(index) if index >= matched => {
                self.0.remove(&from);
                false
            }
            _ => false,
        }
    }

    /// The last entry that a follower may still have, if it has lost later ones.
    pub(crate) fn remaining(&self, raft: &Raft, id: NodeId) -> Option<u64> {
        let refusal = self.0.get(&id)?;
        refusal
            .remaining
            .filter(|_| known_match(raft, id) == Some(refusal.known))
    }
}
