//! The work that a critical section leaves for its thread.
//!
//! Every section ends here, and most leave little. So each part first checks whether it has
//! anything to do, and the frequent sections fill a [`Work`] in place: it is too large to move.

use super::super::{Applier, Completion, Events, Job, Leadership, Storage};
use super::NodeState;
use crate::Message;
use crate::raft::{Entries, Members, Mismatch, NodeId, Position, ProcessCheck, Role, Write};

/// The work that a section leaves for its thread, to do without the lock, in this order: send,
/// answer callers, write, apply.
#[must_use = "what a section decided has to be carried out"]
#[derive(Default)]
pub struct Work {
    /// Messages to send now.
    pub messages: Vec<Message>,
    /// Callers whose wait is over, with their results.
    pub told: Vec<Completion>,
    /// A batch to write, and the storage. [`NodeState::finish_write`] takes the storage back.
    pub write: Option<(Box<dyn Storage>, Write)>,
    /// What to apply, and the replicated state. [`NodeState::finish_job`] takes the state back.
    pub job: Option<(Applier, Job)>,
    /// The new leadership, if it changed, for the log. The number, starting at 1, gives the order
    /// of changes that two threads log at the same time.
    pub news: Option<(u64, Leadership)>,
    /// What changed, for the log at level debug. Empty unless that is enabled.
    pub events: Events,
    /// The new members, if they changed, for the transport. Numbered like `news`.
    pub members: Option<(u64, Members)>,
    /// Whether this node was removed from its cluster, if that changed, for the log.
    pub removal: Option<bool>,
    /// Entries that left the log, to be freed.
    pub discarded: Vec<Entries>,
    /// Nodes whose data folders do not fit to this one, for the log.
    pub mismatches: Vec<(NodeId, Mismatch)>,
    /// A question for the transport.
    pub process_check: Option<ProcessCheck>,
}

/// A malicious sender can invent nodes. Later ones are not logged.
const MAX_MISMATCHES: usize = 64;

impl NodeState {
    /// Takes the work of this section. It includes the storage if this thread must write itself:
    /// term and vote, which are urgent, or anything if the storage is instant. If another thread
    /// holds the storage, it picks up the pending writes when it returns it.
    pub fn take_work(&mut self) -> Work {
        let mut work = Work::default();
        self.take_work_into(&mut work);
        work
    }

    /// As [`take_work`](NodeState::take_work), for a thread that must not wait for the disk, such
    /// as the leader thread: the disk must not delay a heartbeat.
    pub fn take_messages(&mut self) -> Work {
        let mut work = Work::default();
        self.take_messages_into(&mut work);
        // A heartbeat may append an entry, and an instant storage has no disk thread.
        if self.instant_disk && self.has_write() {
            work.write = self.take_write();
        }
        work
    }

    /// As [`take_work`](NodeState::take_work). `work` must be empty, except for a job, which stays.
    pub(in crate::node) fn take_work_into(&mut self, work: &mut Work) {
        self.take_messages_into(work);
        if self.has_write() && (self.instant_disk || !self.raft.is_hard_state_durable()) {
            work.write = self.take_write();
        }
        let applies = self.instant_state && self.has_entries() && !self.needs_apply_thread();
        if applies && work.job.is_none() {
            work.job = self.take_entries();
        }
    }

    fn take_messages_into(&mut self, work: &mut Work) {
        self.collect_answers();
        if self.pending.has_results() {
            if !self.instant_calls && self.stopped.is_none() {
                self.pending.leave_calls();
            }
            work.told = self.pending.take_results();
        }
        if self.stopped.is_some() {
            work.events = self.events.take(&self.raft, &[], self.stopped.as_ref());
            return;
        }
        let now = self.leadership();
        if now != self.logged {
            self.changes += 1;
            self.logged = now;
            work.news = Some((self.changes, now));
        }
        work.messages = self.raft.take_messages();
        self.measures.counts.messages_sent += work.messages.len() as u64;
        let taking = self.takes_snapshot();
        let measures = &mut self.measures;
        let lost = measures.section_ends(&self.raft, now, self.now, taking);
        let events = self.events.take(&self.raft, &work.messages, None);
        work.events = events.with_loss(lost);
        work.members = self.take_members();
        work.removal = self.take_removal();
        if self.raft.may_have_mismatches() {
            work.mismatches = self.take_mismatches();
        }
        work.process_check = self.process_check.take();
        work.discarded = self.raft.take_discarded();
    }

    fn collect_answers(&mut self) {
        let applied = self.raft.applied();
        let give_up = self.now + self.raft.settings().patience();
        for answer in self.raft.take_reads() {
            self.pending.read_answered(answer, applied, give_up);
        }
        let leads = matches!(self.raft.role(), Role::Leader(_));
        self.pending
            .update_timeout(leads, self.raft.commit(), give_up);
        if self.pending.awaits_snapshots() {
            self.settle_snapshots();
        }
        self.end_watches();
    }

    /// The mismatches that are new.
    #[cold]
    fn take_mismatches(&mut self) -> Vec<(NodeId, Mismatch)> {
        let mut all = self
            .raft
            .mismatches(self.now)
            .into_iter()
            .collect::<Vec<_>>();
        all.retain(|new| self.mismatches.len() < MAX_MISMATCHES && self.mismatches.insert(*new));
        all
    }

    fn take_members(&mut self) -> Option<(u64, Members)> {
        let index = self.raft.members_since();
        let term = self.raft.log().term_at(index).unwrap_or_default();
        let named = Some(Position { term, index });
        (self.members_reported != named).then(|| {
            self.members_reported = named;
            self.members_changes += 1;
            (self.members_changes, self.raft.members().clone())
        })
    }

    fn take_removal(&mut self) -> Option<bool> {
        let removed = self.raft.is_removed();
        let logged = std::mem::replace(&mut self.removal_logged, removed);
        (logged != removed).then_some(removed)
    }
}
