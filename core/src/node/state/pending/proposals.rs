//! The queue of callers that wait for the outcome of a proposal.

use std::collections::VecDeque;
use std::collections::vec_deque::Drain;

use crate::node::{Completion, Decided, Responder, Undecided};
use crate::raft::Position;

/// A caller waiting for the outcome of its proposal, which was appended to the log at `at`.
pub(super) struct Proposed {
    pub(super) at: Position,
    pub(super) caller: Responder<Decided>,
}

impl Proposed {
    pub(super) fn fail(self, why: Undecided) -> Completion {
        Completion::Proposal(self.caller, Err(why))
    }
}

/// Proposals, sorted by index and then by term.
///
/// A new proposal normally belongs at the end. But if the log was truncated, proposals from an
/// earlier term may still be waiting at higher indexes. The queue is a gap buffer, so that it does
/// not have to shift those for every new proposal.
#[derive(Default)]
pub(super) struct Proposals {
    before_gap: VecDeque<Proposed>,
    after_gap: VecDeque<Proposed>,
}

impl Proposals {
    pub(super) fn len(&self) -> usize {
        self.before_gap.len() + self.after_gap.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn first(&self) -> Option<&Proposed> {
        self.before_gap.front().or(self.after_gap.front())
    }

    pub(super) fn last(&self) -> Option<&Proposed> {
        self.after_gap.back().or(self.before_gap.back())
    }

    pub(super) fn insert(&mut self, new: Proposed) {
        self.move_gap(|old| (old.at.index, old.at.term) < (new.at.index, new.at.term));
        self.before_gap.push_back(new);
    }

    /// Removes the proposals at or below `index`.
    pub(super) fn take_up_to(&mut self, index: u64) -> Drain<'_, Proposed> {
        let is_taken = |proposed: &Proposed| proposed.at.index <= index;
        self.advance_gap(is_taken);
        let count = self.before_gap.partition_point(is_taken);
        self.before_gap.drain(..count)
    }

    /// Removes the proposals above `index`.
    pub(super) fn take_after(&mut self, index: u64) -> VecDeque<Proposed> {
        self.move_gap(|proposed| proposed.at.index <= index);
        std::mem::take(&mut self.after_gap)
    }

    /// Puts the gap directly behind the last proposal for which `is_before` holds.
    fn move_gap(&mut self, is_before: impl Fn(&Proposed) -> bool) {
        while self.before_gap.back().is_some_and(|last| !is_before(last))
            && let Some(last) = self.before_gap.pop_back()
        {
            self.after_gap.push_front(last);
        }
        self.advance_gap(is_before);
    }

    /// Like `move_gap`, but never moves the gap towards the front.
    fn advance_gap(&mut self, is_before: impl Fn(&Proposed) -> bool) {
        while self.after_gap.front().is_some_and(&is_before) {
            self.before_gap.extend(self.after_gap.pop_front());
        }
    }
}
