//! Makes an election need every voter if the [marks](super) show that a voter has lost entries. The
//! winner's log is then at least as new as that of any voter that kept its data.
//!
//! 1. **A candidate whose log ends before a known commit index needs every voter.** Without a loss,
//!    no majority would vote for it. A voter tells such a candidate the index. If the voter lacks
//!    the entry too, it also marks its pre-vote reply as a [copy](crate::extensions::copied) does,
//!    in case that notice is lost or the candidate keeps no marks.
//! 2. **A voter whose log ends before the candidate's common index counts as a copy.** It had
//!    stored that entry, and a committed entry survives truncation and snapshots. A pre-vote
//!    carries the index, so that the index cannot get lost separately.
//!
//! # Limits
//!
//! An old image goes unnoticed if the nodes that elect with it know of no later entry. The common
//! index stands still while a voter is down, and the second rule needs pre-vote.

use biglock_base::Time;

use super::Marking;
use crate::extensions::identity::remember;
use crate::message::wire::{ExtensionMessage, Meaning, hash_of};
use crate::paper::election::voter::PreVote;
use crate::{Body, Message, NodeId, Raft, StepContext, Voters};

/// What a pre-vote request has revealed to a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::extensions) enum Loss {
    /// Both the candidate and the voter lack a committed entry.
    Shared,
    /// The voter lacks an entry that it had stored.
    Own,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Finding {
    attempt: u64,
    loss: Loss,
    at: Time,
}

impl Raft {
    /// The highest index that this node knows to be committed, or 0 if it keeps no marks.
    fn known_commit(&self) -> u64 {
        let known = |it: &Marking| self.commit.max(it.marks.commit.index).max(it.marks.heard);
        self.ext.marking.as_deref().map_or(0, known)
    }

    /// Whether this node's log certainly lacks a committed entry.
    pub(in crate::extensions) fn lacks_known_commit(&self) -> bool {
        self.log.last().index < self.known_commit()
    }

    /// Compares an admitted vote request with the marks. If the candidate's log lacks a committed
    /// entry, tells the candidate.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(in crate::extensions) fn check_candidate(
        &mut self,
        at: StepContext,
        message: &Message,
        meaning: &Meaning,
    ) {
        let (Body::PreVote { last, .. } | Body::RequestVote { last, .. }) = message.body else {
            return;
        };
        if let Meaning::PreVote {
            request,
            common_index,
            ..
        } = *meaning
        {
            self.look_for_loss(at.now, message.from, request, common_index);
        }
        if last.index < self.known_commit() {
            // Enter the candidate's term first, because that discards the queued messages.
            if !self.ignores_vote_request(at, message) {
                self.observe_term(at, message.term);
            }
            let notice = ExtensionMessage::Committed(self.known_commit());
            self.send(message.from, notice.encode());
        }
    }

    /// The common index for this node's pre-votes. `None` without marks, or with an empty log.
    pub(in crate::extensions) fn common_index(&self) -> Option<u64> {
        let marks = self.ext.marking.as_ref()?.marks;
        let applies = marks.voters == hash_of(self.members().voters());
        (self.log.last().index > 0).then_some(if applies { marks.common } else { 0 })
    }

    /// Records what a pre-vote of the candidate `from` reveals.
    fn look_for_loss(&mut self, now: Time, from: NodeId, request: PreVote, common_index: u64) {
        let (own, PreVote { attempt, last, .. }) = (self.log.last(), request);
        let loss = if own.index < common_index {
            Some(Loss::Own)
        } else {
            (own <= last && last.index < self.known_commit()).then_some(Loss::Shared)
        };
        let Some(Marking { findings, .. }) = self.ext.marking.as_deref_mut() else {
            return;
        };
        match loss {
            Some(loss) => remember(
                findings,
                from,
                Finding {
                    attempt,
                    loss,
                    at: now,
                },
            ),
            None => drop(findings.remove(&from)),
        }
    }

    /// The loss that the pre-vote `attempt` of `candidate` has revealed.
    pub(in crate::extensions) fn loss_found_by(
        &self,
        candidate: NodeId,
        attempt: u64,
    ) -> Option<Loss> {
        let finding = self.ext.marking.as_ref()?.findings.get(&candidate)?;
        (finding.attempt == attempt).then_some(finding.loss)
    }

    /// Forgets the findings of candidates that have been silent for a few election timeouts, and
    /// those from before the last contact with a leader.
    pub(in crate::extensions) fn forget_old_findings(&mut self, now: Time) {
        let (timeout, contact) = (self.settings.operation_timeout(), self.last_contact);
        if let Some(marking) = &mut self.ext.marking {
            let is_recent = |at: Time| now < at + timeout && Some(at) > contact;
            marking.findings.retain(|_, finding| is_recent(finding.at));
        }
    }

    /// Returns `Some` if this node's campaign shows that a voter has lost entries. The set has the
    /// voters that certainly have. It is empty if only a majority is known to lack a committed
    /// entry.
    #[doc(hidden)]
    pub fn voters_with_lost_entries(&self) -> Option<Voters> {
        let (tally, findings) = (self.role.tally()?, &self.ext.marking.as_ref()?.findings);
        let mut voters = self.ext.doubts.outdated().clone();
        if findings.values().any(|finding| finding.loss == Loss::Own) {
            voters.insert(self.id());
        }
        let lacking = tally.granted.iter().chain(findings.keys()).copied();
        let lacking = Voters::from_iter(lacking.chain([self.id()]));
        let majority_lacks = self.lacks_known_commit() && self.members().are_majority(&lacking);
        (majority_lacks || !voters.is_empty()).then_some(voters)
    }
}
