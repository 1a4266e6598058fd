//! Keeps a voter that has missed a membership change from blocking elections when pre-vote is off.
//!
//! Such a voter may not know the only node that can win, and so never asks it for its vote. That
//! candidate then learns the voter's term only when its own requests are refused. If the voter has
//! the shorter election timeout, its term has risen again before each new request arrives, and no
//! leader is ever elected.
//!
//! So once an unknown candidate with a newer log has asked for its vote, a node starts every
//! campaign with a pre-vote until its log changes. Its term then rises only if it can win. The rule
//! only delays elections, so it cannot affect safety.
//!
//! A candidate that the node knows triggers no pre-votes, so a cluster with fixed members keeps the
//! paper's elections.

use biglock_base::Time;

use crate::{Body, Message, Raft};

impl Raft {
    /// Records whether `message` is a vote request which shows that this node has missed a
    /// membership change.
    ///
    /// Call this before [`admit`](Raft::admit), which forgets an identity mismatch with the sender.
    pub(super) fn detect_missed_members(&mut self, now: Time, message: &Message) {
        let (Body::PreVote { last, .. } | Body::RequestVote { last, .. }) = message.body.inner()
        else {
            return;
        };
        // A candidate that reuses a removed voter's ID is unknown too. This node does ask it for
        // its vote, but it rejects those requests, because they name the former data directory.
        let is_unknown = !self.members().votes(message.from)
            || self.current_mismatch(message.from, now).is_some();
        self.ext.has_missed_members |= is_unknown
            && !self.settings.pre_vote
            && *last > self.log.last()
            && !self.refuses_address(message);
    }
}
