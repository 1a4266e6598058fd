//! Lets a new member win the vote of a node that has missed its promotion, when pre-vote is off.
//!
//! The lagging node does not know the new member as a voter, and so never asks it for its vote. The
//! new member therefore learns that node's term only when its own requests are refused. If the
//! lagging node has the shorter election timeout, its term has risen again before each new request
//! arrives. If only the new member can win, no leader is ever elected.
//!
//! So if such a candidate asks for a vote in a term that the lagging node has already reached, that
//! node starts its campaigns with a pre-vote for a while. It then raises its term only if it can
//! win, or for a leadership transfer. The rule only affects when elections begin, so it cannot
//! affect safety.
//!
//! The pre-votes end after a fixed time. The candidate may have failed or won in the meantime, and
//! then they only do harm, in three ways:
//!
//! - They slow down elections. This node needs two round trips to win, so its peers' campaigns
//!   interrupt it more easily.
//! - Without check-quorum, they keep this node from deposing a leader that sends but does not
//!   receive.
//! - If this node is removed, its pre-vote with a higher term still deposes the leader.
//!
//! As a known limit, the rule does not stop a running node that has missed its own removal or
//! demotion from raising the term, because the new member never asks that node for its vote.

use biglock_base::Time;

use crate::{Body, Message, Raft};

/// For how long a node uses pre-votes after the candidate's latest request, as a multiple of its
/// maximum election timeout. This must outlast the wait for the candidate's next campaign. Backoff
/// raises the candidate's maximum timeout to at least twice its minimum, and then lengthens it
/// eightfold. So the candidate's maximum timeout may be up to four times this node's maximum, and
/// its minimum up to twice this node's maximum.
const PRE_VOTE_PERIOD: u32 = 32;

impl Raft {
    /// Starts or extends the period of pre-votes if `message` is a vote request from a candidate
    /// that this node does not know as a voter. The candidate's log must be newer than this node's,
    /// and its term must not be higher.
    ///
    /// The message must have passed the identity check. Call this before [`admit`](Raft::admit),
    /// which forgets an identity mismatch with the sender.
    pub(super) fn await_unknown_candidate(&mut self, now: Time, message: &Message) {
        let (Body::PreVote { last, .. } | Body::RequestVote { last, .. }) = message.body.inner()
        else {
            return;
        };
        // A candidate that reuses a removed voter's ID is unknown too. This node does ask it for
        // its vote, but it rejects those requests, because they name the former data directory.
        let is_unknown = !self.members().votes(message.from)
            || self.current_mismatch(message.from, now).is_some();
        let is_outrun = *last > self.log.last() && message.term <= self.term();
        if is_unknown && is_outrun && !self.settings.pre_vote {
            let timeout = self.settings.election_timeout_max;
            self.ext.pre_votes_until = Some(now + timeout.saturating_mul(PRE_VOTE_PERIOD));
        }
    }

    /// Whether campaigns must start with a pre-vote, so that an unknown candidate can catch up.
    pub(super) fn awaits_unknown_candidate(&self, now: Time) -> bool {
        self.ext.pre_votes_until.is_some_and(|until| now < until)
    }

    /// Ends the period of pre-votes. Called when the log changes, because a leader exists then.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(super) fn forget_unknown_candidate(&mut self) {
        self.ext.pre_votes_until = None;
    }
}
