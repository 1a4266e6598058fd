//! The public functions that add the extensions' work before and after a step of `paper/`, which
//! therefore needs no hook for that work.

use super::copied::Doubts;
use super::identity::Identities;
use crate::message::wire::{ExtensionMessage, Meaning};
use crate::{
    Admission, Ballot, Body, Message, NodeId, Raft, Role, Settings, StepContext, Stored, Term,
    VoteResult, Write, WriteId,
};

impl Raft {
    /// Creates a node from its stored state. It begins as a follower.
    ///
    /// # Panics
    /// If the settings are invalid, or if the stored entries do not follow the stored snapshot.
    pub fn new(at: StepContext, settings: Settings, mut stored: Stored) -> Raft {
        let (identity, is_copy, marks) = (stored.identity.take(), stored.is_copy, stored.marks());
        let mut raft = Raft::from_stored(at, settings, stored);
        if let Some(marks) = marks {
            raft.load_marks(marks);
        }
        raft.ext.identities = Identities::loaded(identity);
        raft.ext.doubts = Doubts::loaded(is_copy);
        raft.track_registry(raft.log.first());
        if raft.is_own_directory_registered() {
            raft.trust_logged_membership();
        }
        raft.parameters.first_round = raft.first_round();
        raft.promise_after_restart(at);
        raft
    }

    /// Handles one message completely. The caller holds the lock for the whole call (rules 2 and 3
    /// of the MIT 6.824 locking advice).
    ///
    /// Messages to another node are ignored. Requests from servers that are not members are
    /// answered: "servers process incoming RPC requests without consulting their current
    /// configurations" (dissertation, 4.1). Votes and replies of such servers do not count.
    ///
    /// # Panics
    /// If the message proves that an invariant is violated: two leaders in one term, or a conflict
    /// with a committed entry.
    pub fn receive(&mut self, at: StepContext, message: Message) {
        self.receive_checked(at, self.admission(&message), message);
    }

    /// Like [`receive`](Raft::receive), for a caller that has already made the identity check. The
    /// state must not have changed since.
    #[doc(hidden)]
    pub fn receive_checked(&mut self, at: StepContext, admission: Admission, mut message: Message) {
        let (from, term) = (message.from, message.term);
        let is_misdirected = message.to != self.id() || from == self.id();
        if is_misdirected || self.guard_committed_entries(at.now, &message) {
            return;
        }
        let meaning = self.decode(&mut message);
        self.learn_marks(at.now, admission, &message, &meaning);
        if admission == Admission::Admitted {
            self.await_unknown_candidate(at.now, &message);
        }
        self.look_for_entries(at.now, &message);
        if !self.admit(at, admission, &mut message) {
            return;
        }
        self.update_doubts(&message, &meaning);
        if self.is_empty_and_guarded() && !self.passes_empty_log(&message, &meaning) {
            return;
        }
        self.check_candidate(at, &message, &meaning);
        self.exchange_space(at.now, &message);
        let is_current = term == self.term();
        match (meaning, &message.body) {
            (Meaning::Extension(it), _) => return self.on_extension_message(at, from, term, it),
            (Meaning::PreVote { request, .. }, _) => self.remember_pre_vote(at, from, request),
            (_, &Body::PreVoteReply { attempt, answer }) if is_current => {
                self.on_message(at, message);
                return self.pre_vote_answered(at, from, attempt, answer);
            }
            (_, &Body::AppendEntries { commit, .. }) => self.record_announced_commit(term, commit),
            (_, &Body::AppendReply { beat, answer })
                if is_current && self.has_lost_entries(from, beat, answer) =>
            {
                return self.expel_dir(at, from);
            }
            (Meaning::RejectionByCopy(conflict), _) if is_current => {
                self.reset_copy(from, conflict)
            }
            _ => {}
        }
        self.on_message(at, message);
    }

    fn on_extension_message(
        &mut self,
        at: StepContext,
        from: NodeId,
        term: Term,
        message: ExtensionMessage,
    ) {
        use ExtensionMessage::*;
        if let VersionQuery | VersionReply(_) | SlotOffer = message {
            self.observe_term(at, term);
        }
        match message {
            VersionQuery => self.answer_version(from),
            SpaceReport(space) => self.record_report(at.now, from, space),
            _ if term != self.term() => {}
            VersionReply(versions) => self.on_version_reply(at, from, versions),
            SlotOffer => self.on_slot_offered(at, from),
            // `admit` and `learn_marks` have handled these.
            IdentityQuery | Committed(_) | CommonIndex(_) => {}
        }
    }

    /// Adapts the campaign's timing after a pre-candidate has handled a reply to the attempt `id`.
    fn pre_vote_answered(&mut self, at: StepContext, from: NodeId, id: u64, answer: VoteResult) {
        let Role::PreCandidate { attempt, .. } = self.role else {
            return;
        };
        if attempt == id {
            self.await_veto(at.now, from);
            self.pass_slot(at, from, answer);
        } else if answer == VoteResult::Granted {
            self.record_election(self.id());
        }
    }

    /// Counts the votes and acts on the result, provided that the campaign identified by `ballot`
    /// is still running.
    ///
    /// Returns the same ballot if the campaign is undecided, a new ballot if a successful pre-vote
    /// has started the election, and `None` if the campaign is over.
    pub fn count_votes(&mut self, at: StepContext, ballot: Ballot) -> Option<Ballot> {
        let was_leader = self.role.leading().is_some();
        let next = self.act_on_votes(at, ballot);
        if !was_leader && self.role.leading().is_some() {
            self.forget_heard_commit();
            self.append_first_command(at);
            self.check_caught_up();
            self.ask_for_dirs();
        }
        next
    }

    /// The next write, if anything must be written and no write is in progress. It contains all
    /// changes since the previous write. So the writes reach the disk in the order of the changes,
    /// and changes that arrive while the disk is busy share one fsync (group commit).
    pub fn take_write(&mut self) -> Option<Write> {
        let mut write = self.begin_write()?;
        let batch = &mut write.batch;
        batch.keep_from = self.keep_from().filter(|_| batch.snapshot.is_some());
        batch.registry = self.ext.identities.take_unwritten();
        batch.confirms_copy = self.ext.doubts.take_unwritten();
        self.add_marks(batch);
        Some(write)
    }

    /// Records that the write returned by [`take_write`](Raft::take_write) is durable.
    ///
    /// # Panics
    /// If `id` is not the write in progress.
    pub fn written(&mut self, id: WriteId) {
        self.end_write(id);
        self.resume_commits();
    }

    /// The messages that may be sent now, in order.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn take_messages(&mut self) -> Vec<Message> {
        let mut messages = self.take_ready_messages();
        for message in &mut messages {
            self.mark_doubt(message);
            self.address(message);
        }
        messages
    }
}
