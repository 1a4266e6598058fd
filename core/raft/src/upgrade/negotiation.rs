//! A leader asks all members, and raises the [`StateVersion`] when all of them know the latest.

use super::state::{Negotiation, Question, VERSION};
use crate::{Body, NodeId, Payload, Raft, Role, StateVersion, StepContext};

#[doc(hidden)]
impl Raft {
    /// The members from which this leader awaits an answer to a question.
    pub(crate) fn unanswered(&self, question: Question) -> Vec<NodeId> {
        let Some(leading) = self.role.leading() else {
            return Vec::new();
        };
        let upgrade = leading.upgrade.as_ref().filter(|it| !it.proposed);
        let awaited = |id: &NodeId| match question {
            Question::Version => upgrade.is_some_and(|it| !it.ready.contains(id)),
            Question::Identity => {
                self.is_unregistered(*id) && !leading.registration.told.contains_key(id)
            }
        };
        self.peers().filter(awaited).collect()
    }

    /// Asks the members that have not answered this question.
    pub(crate) fn ask_members(&mut self, question: Question) {
        let read = question as u64;
        for id in self.unanswered(question) {
            self.send(id, Body::ReadIndex { read });
        }
    }

    /// Repeats the open questions at a heartbeat. Also repeats the entry with the version if that
    /// was refused, as it is during a leadership transfer.
    pub(crate) fn negotiate(&mut self, at: StepContext) {
        if let Some(negotiation) = self.negotiation() {
            negotiation.count_question();
            self.raise_state_version(at);
        }
        self.ask_members(Question::Version);
        self.ask_members(Question::Identity);
    }

    /// Raises the version of the replicated state to the latest, if this node leads and all members
    /// know it. Otherwise the next heartbeats ask them. Call it again after more entries were
    /// applied, as long as the state wants later rules.
    pub fn raise_state_version(&mut self, at: StepContext) {
        if let Role::Leader(leading) = &mut self.role
            && !leading.upgrade.get_or_insert_default().proposed
            && self.unanswered(Question::Version).is_empty()
        {
            let latest = Payload::StateVersion(StateVersion::LATEST);
            let proposed = self.propose(at, latest).is_ok();
            if let Some(negotiation) = self.negotiation() {
                negotiation.proposed = proposed;
            }
        }
    }

    /// Tells another node the latest version that this one knows.
    pub(crate) fn answer_version(&mut self, to: NodeId) {
        let (read, index) = (VERSION, Some(StateVersion::LATEST.0.into()));
        self.send(to, Body::ReadIndexReply { read, index });
    }

    /// Counts the answer to the question for the version. The last answer raises it.
    pub(crate) fn on_version_reply(&mut self, at: StepContext, from: NodeId, known: Option<u64>) {
        let Some(negotiation) = self.negotiation() else {
            return;
        };
        if known < Some(StateVersion::LATEST.0.into()) {
            negotiation.refused = true;
            return;
        }
        negotiation.ready.insert(from);
        self.raise_state_version(at);
    }

    fn negotiation(&mut self) -> Option<&mut Negotiation> {
        match &mut self.role {
            Role::Leader(leading) => leading.upgrade.as_mut(),
            _ => None,
        }
    }
}
