//! Detects followers that have lost entries which they had acknowledged, for example by restarting
//! with an empty `MemoryStorage`. The leader logs a warning, and shows the loss in its status.
//!
//! This is only needed for storage without an identity (the random ID of a data directory). If the
//! storage has an identity, the protocol itself expels the follower. Otherwise the protocol ignores
//! the follower's rejections of AppendEntries, and keeps its old match index. The follower can only
//! see that its leader never sends it the first entry, and says so in its own status.

use std::collections::BTreeMap;

use crate::Time;
use crate::raft::{AppendResult, Body, Message, NodeId, Raft, Term};

#[derive(Default)]
pub(crate) struct LostLogs(BTreeMap<NodeId, Refusal>);

/// Since when the leader of a term has addressed this empty node as if it had entries.
#[derive(Default)]
pub(crate) struct EmptyLog(Option<(Term, Time)>);

impl EmptyLog {
    /// Inspects an incoming message before the protocol handles it.
    pub(crate) fn receives(&mut self, raft: &Raft, now: Time, message: &Message) {
        if raft.log().last().index > 0 || raft.folder().is_some() {
            return;
        }
        match message.body.inner() {
            Body::AppendEntries { prev, .. } if prev.index > 0 => {
                self.0.take_if(|(term, _)| *term < message.term);
                self.0.get_or_insert((message.term, now));
            }
            Body::InstallSnapshot { .. } => self.0 = None,
            _ => {}
        }
    }

    /// The leader, if it has left this node's log empty for several election timeouts.
    pub(crate) fn left_by(&self, raft: &Raft, now: Time) -> Option<NodeId> {
        let (term, since) = self.0?;
        let is_empty = raft.log().last().index == 0 && raft.snapshot_received().is_none();
        let has_waited = term == raft.term() && since + raft.settings().operation_timeout() <= now;
        raft.leader().filter(|_| is_empty && has_waited)
    }
}

/// Records that a follower rejected an AppendEntries at or below its match index, which suggests
/// that it has lost entries.
struct Refusal {
    /// The leader's term and the follower's match index when the rejection arrived. This record is
    /// obsolete once either changes.
    known: (Term, u64),
    arrived: Time,
    /// The highest index that the follower may still have, or `None` while the loss is unconfirmed.
    /// One rejection proves nothing, because it may be an old, delayed reply. The follower must
    /// also reject a request that was sent after `arrived`.
    remaining: Option<u64>,
}

fn known_match(raft: &Raft, id: NodeId) -> Option<(Term, u64)> {
    Some((raft.term(), raft.follower(id)?.matched))
}

impl LostLogs {
    /// Inspects an incoming message before the protocol handles it. Returns true when a follower's
    /// reply first proves that the follower has lost acknowledged entries.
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

    /// If follower `id` is known to have lost entries, returns the highest index it may still have.
    pub(crate) fn remaining(&self, raft: &Raft, id: NodeId) -> Option<u64> {
        let refusal = self.0.get(&id)?;
        refusal
            .remaining
            .filter(|_| known_match(raft, id) == Some(refusal.known))
    }
}
