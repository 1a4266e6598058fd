//! The callers that wait until the leadership of this node is confirmed.
//!
//! Each has a read that no lease answers. The read counts only while this node still leads the term
//! in which it began, so its answer is from a heartbeat round of this node, not of a successor.

use std::collections::BTreeMap;

use crate::Time;
use crate::node::{Completion, ReadError, Responder, Served};
use crate::raft::{ReadAnswer, ReadId, Term};

struct Confirmation {
    /// The term that this node led when the read began.
    term: Term,
    answer: Option<ReadAnswer>,
    /// When it is given up, if the index in the answer is not applicable by then.
    deadline: Time,
    caller: Responder<Served>,
}

/// The confirmations in the order of their reads, which is also the order of their answers.
#[derive(Default)]
pub(super) struct Confirmations(BTreeMap<ReadId, Confirmation>);

impl Confirmations {
    pub(super) fn add(&mut self, id: ReadId, term: Term, caller: Responder<Served>) {
        let confirmation = Confirmation {
            term,
            answer: None,
            deadline: Time::NEVER,
            caller,
        };
        self.0.insert(id, confirmation);
    }

    /// Records the answer to a read, if a confirmation waits for it.
    pub(super) fn record(&mut self, answer: ReadAnswer, deadline: Time) {
        if let Some(confirmation) = self.0.get_mut(&answer.id) {
            (confirmation.answer, confirmation.deadline) = (Some(answer), deadline);
        }
    }

    /// When the first confirmation is given up, if it waits for an index that is not applicable.
    pub(super) fn deadline(&self, applicable: u64) -> Option<Time> {
        let first = self.0.values().next()?;
        (first.answer?.index? > applicable).then_some(first.deadline)
    }

    /// Lets the confirmations fail whose index is not applicable at their deadline.
    pub(super) fn give_up(&mut self, applicable: u64, now: Time) {
        for late in self.0.values_mut().filter(|it| it.deadline <= now) {
            if let Some(answer) = &mut late.answer {
                answer.index.take_if(|index| *index > applicable);
            }
        }
    }

    /// Takes the first confirmation, if it is decided. `led` is the term that this node leads now.
    pub(super) fn take_decided(&mut self, led: Option<Term>, applied: u64) -> Option<Completion> {
        let first = self.0.first_entry()?;
        let still_leads = led == Some(first.get().term);
        let index = if still_leads {
            first.get().answer?.index
        } else {
            None
        };
        let outcome = match index {
            Some(index) if applied < index => return None,
            Some(_) => Ok(()),
            None => Err(ReadError::NoLeader),
        };
        Some(Completion::Read(first.remove().caller, outcome))
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Responder<Served>> + use<> {
        std::mem::take(&mut self.0)
            .into_values()
            .map(|it| it.caller)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
