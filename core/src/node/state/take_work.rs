//! The end of a critical section: collects the work that it leaves for its thread.
//!
//! Every section ends here, and most leave little. So each part first checks whether it has
//! anything to do, and the frequent sections fill a [`Work`] in place: it is too large to move.

use std::time::Duration;

use super::NodeState;
use crate::node::Work;
use crate::raft::{Members, Mismatch, NodeId, Position, Role};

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
    pub(crate) fn take_work_into(&mut self, work: &mut Work) {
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
        self.stop_without_data();
        self.collect_answers();
        if self.pending.has_results() {
            if !self.instant_calls && self.stopped.is_none() {
                self.pending.leave_calls();
            }
            work.told = self.pending.take_results();
        }
        if let stopped @ Some(_) = self.stopped.as_ref() {
            return self
                .events
                .take_into(&mut work.events, &self.raft, &[], stopped);
        }
        let leadership = self.leadership();
        if leadership != self.reported.leadership {
            self.reported.leadership = leadership;
            self.reported.leadership_changes += 1;
            work.news = Some((self.reported.leadership_changes, leadership));
        }
        work.messages = self.raft.take_messages();
        self.measures.counts.messages_sent += work.messages.len() as u64;
        let taking = self.takes_snapshot();
        let lost = self.measures.section_ends(&self.raft, self.now, taking);
        self.events
            .take_into(&mut work.events, &self.raft, &work.messages, None);
        let disk = self.measures.disk.take_news(&self.raft);
        work.events.add(lost, self.take_slow_elections(), disk);
        work.members = self.take_members();
        work.removal = self.take_removal();
        if self.raft.may_have_mismatches() {
            work.mismatches = self.take_mismatches();
        }
        work.process_check = self.process_check.take();
        work.discarded = self.raft.take_discarded();
    }

    fn collect_answers(&mut self) {
        if self.raft.is_hard_state_durable() {
            self.commit_in_durable_term = self.raft.commit();
        }
        let applied = self.raft.applied();
        let deadline = self.now + self.raft.settings().patience();
        for answer in self.raft.take_reads() {
            self.pending.read_answered(answer, applied, deadline);
        }
        let leads = matches!(self.raft.role(), Role::Leader(_));
        let led = leads.then(|| self.raft.term());
        self.pending.settle_confirmations(led, applied);
        self.pending
            .update_timeout(leads, self.applicable(), deadline);
        if self.pending.awaits_snapshots() {
            self.settle_snapshots();
        }
        self.end_watches();
    }

    /// The mismatches that are new.
    #[cold]
    fn take_mismatches(&mut self) -> Vec<(NodeId, Mismatch)> {
        let logged = &mut self.reported.mismatches;
        let mut all = Vec::from_iter(self.raft.mismatches(self.now));
        all.retain(|new| logged.len() < MAX_MISMATCHES && logged.insert(*new));
        all
    }

    fn take_members(&mut self) -> Option<(u64, Members)> {
        let index = self.raft.members_since();
        let term = self.raft.log().term_at(index).unwrap_or_default();
        let named = Some(Position { term, index });
        (self.reported.members != named).then(|| {
            self.reported.members = named;
            self.reported.members_changes += 1;
            (self.reported.members_changes, self.raft.members().clone())
        })
    }

    /// The shortest election timeout, if elections have just turned out to need a longer one.
    fn take_slow_elections(&mut self) -> Option<Duration> {
        let lengthened = self.raft.has_lengthened_timeouts();
        let logged = std::mem::replace(&mut self.reported.lengthened, lengthened);
        (lengthened && !logged).then(|| self.raft.settings().election_timeout_min)
    }

    fn take_removal(&mut self) -> Option<bool> {
        let raft = &self.raft;
        self.reported.was_member = self.reported.was_member || raft.members().contains(raft.id());
        // A node that joins passes through the states of its cluster from before its addition.
        let joins = !self.reported.was_member && !self.reported.removed && raft.leader().is_some();
        let removed = raft.is_removed() && !joins;
        let logged = std::mem::replace(&mut self.reported.removed, removed);
        (logged != removed).then_some(removed)
    }
}
