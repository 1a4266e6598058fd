//! The end of a critical section: collects the work that it leaves for its thread.

use super::NodeState;
use crate::node::Work;
use crate::raft::Role;

impl NodeState {
    /// Takes the work of this section. It includes the storage if this thread must write itself:
    /// term and vote, which are urgent, or anything if the storage is instant. If another thread
    /// holds the storage, it picks up the pending writes when it returns it.
    pub fn take_work(&mut self) -> Work {
        let mut work = self.take_messages();
        if work.write.is_none() && !self.raft.is_hard_state_durable() {
            work.write = self.take_write();
        }
        // A thread writes first, and with rising terms it may do that for a long time.
        let awaits_disk = work.write.is_some() && !self.disk.is_instant;
        if self.apply.is_instant && !self.needs_apply_thread() && !awaits_disk {
            work.job = self.take_entries();
        }
        work
    }

    /// As [`take_work`](NodeState::take_work), for a thread that must not wait for the disk, such
    /// as the leader thread: the disk must not delay a heartbeat.
    pub fn take_messages(&mut self) -> Work {
        let mut work = Work::default();
        self.stop_without_data();
        self.collect_answers();
        if !self.apply.instant_calls && self.stopped.is_none() {
            self.pending.leave_calls();
        }
        work.told = self.pending.take_results();
        if let Some(why) = &self.stopped {
            self.measures.log_stop(&self.raft, why, &mut work.events);
            return work;
        }
        work.messages = self.raft.take_messages();
        work.process_check = self.process_check.take();
        work.discarded = self.raft.take_discarded();
        let (raft, taking) = (&self.raft, self.takes_snapshot());
        self.measures
            .section_ends(raft, self.now, taking, &mut work);
        // A heartbeat may append an entry, and an instant storage has no disk thread.
        if self.disk.is_instant && self.has_write() {
            work.write = self.take_write();
        }
        work
    }

    fn collect_answers(&mut self) {
        if self.raft.is_hard_state_durable() {
            self.apply.commit_in_durable_term = self.raft.commit();
        }
        let applied = self.raft.applied();
        let deadline = self.now + self.raft.settings().write_timeout();
        let deadline = self.commit_timeout.map_or(deadline, |set| self.now + set);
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
}
