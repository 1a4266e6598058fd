//! Decides when a follower warns that its leader gets none of its replies. It does no I/O, and runs
//! under the transport's lock.
//!
//! The follower warns once in a term, if one of these symptoms lasts for the same
//! [delay](super::moved::delay) as that of a moved member, while its log does not grow:
//!
//! - It keeps refusing the leader's entries, and the leader sends no earlier ones.
//! - The leader's heartbeats refer to an entry before the last one that it has acknowledged.
//! - It lacks committed entries, and the leader sends from an unknown address. Without the second
//!   condition, a follower whose disk hangs would warn too.
//!
//! An idle follower that has all entries sees no symptom until the next write.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::raft::{AppendResult, Body};
use biglock::{Message, NodeId, Term, Time};

use super::{Addresses, PossibleMove, Symptom, moved};

#[derive(Default)]
pub(crate) struct UnheardReplies {
    leader: (NodeId, Term),
    /// The highest index that we have acknowledged to that leader.
    acknowledged: u64,
    /// Whether our latest reply was a refusal.
    is_refusing: bool,
    symptom: Symptom,
}

impl UnheardReplies {
    pub(crate) fn sending(&mut self, message: &Message) {
        if let Body::AppendReply { answer, .. } = message.body.inner()
            && (message.to, message.term) == self.leader
        {
            self.is_refusing = matches!(answer, AppendResult::Conflict(_));
            if let AppendResult::Matched(index) = *answer
                && index > self.acknowledged
            {
                self.acknowledged = index;
                self.symptom.interrupt();
            }
        }
    }

    /// Returns the details if it is time to warn. `is_expected` says whether we send to `source`.
    pub(crate) fn received(
        &mut self,
        (now, election_timeout): (Time, Duration),
        (message, source, is_expected): (&Message, SocketAddr, bool),
        addresses: &Addresses,
    ) -> Option<PossibleMove> {
        let body = message.body.inner();
        if matches!(body, Body::InstallSnapshot { .. }) {
            self.symptom.interrupt();
        }
        let Body::AppendEntries { prev, commit, .. } = body else {
            return None;
        };
        if self.leader != (message.from, message.term) {
            *self = UnheardReplies::default();
            self.leader = (message.from, message.term);
        }
        // A heartbeat refers to index 0 if the acknowledged entry is no longer in memory.
        let is_unheard = self.is_refusing
            || (1..self.acknowledged).contains(&prev.index)
            || (!is_expected && *commit > self.acknowledged);
        if !(is_unheard && self.symptom.occurs(now, moved::delay(election_timeout))) {
            return None;
        }
        let mut details = PossibleMove::new(message.from, source, addresses)?;
        details.loses_replies = true;
        Some(details)
    }
}
