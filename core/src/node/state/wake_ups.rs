//! Which threads a critical section wakes, and the invariants that it checks at its end.
//!
//! The monitor takes a [`Digest`] of the state at the end of each section, and compares it with the
//! one before. It wakes the threads of each [`WaiterKind`] that could see a difference.

use super::NodeState;
use crate::Time;
use crate::lock::{Guarded, sync};
use crate::node::{Leadership, Stopped};
use crate::raft::{Before, Term, Verdict};

/// The kinds of waiting threads. Each waits for one kind of change.
///
/// With a single condition variable, each new term would wake all threads of a voter before it
/// could answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaiterKind {
    /// The election thread.
    Election,
    /// The leader thread.
    Leader,
    /// The disk thread.
    Disk,
    /// The apply thread.
    Apply,
    /// The snapshot thread.
    Snapshot,
    /// The transfer thread.
    Transfer,
    /// Threads of a program that wait on the monitor itself for a change of the leadership. The
    /// calls of [`Node`](crate::Node) wait in cells instead.
    Callers,
}

/// The part of the state that waiting threads observe: everything that their predicates read, and
/// nothing else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digest {
    /// No thread waits for this part. The invariants compare it.
    before: Before,
    election: ElectionDigest,
    /// Whether there is work for the disk thread.
    to_write: bool,
    /// Whether there is work for the apply thread.
    to_apply: bool,
    /// Whether there is work for the snapshot thread.
    to_save: bool,
    /// Whether there is work for the transfer thread, and whether snapshots are being sent.
    to_transfer: (bool, bool),
    leadership: Leadership,
    /// Whether the node has stopped, for all waiters.
    stopped: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ElectionDigest {
    /// The running campaign: its term, and the attempt if it is a pre-vote.
    campaign: Option<(Term, Option<u64>)>,
    /// Its result, once it is decided. Single votes are not part of the digest.
    standing: Option<Verdict>,
}

impl Guarded for NodeState {
    type Digest = Digest;
    type Audience = WaiterKind;
    const AUDIENCES: &'static [WaiterKind] = &[
        WaiterKind::Election,
        WaiterKind::Leader,
        WaiterKind::Disk,
        WaiterKind::Apply,
        WaiterKind::Snapshot,
        WaiterKind::Transfer,
        WaiterKind::Callers,
    ];

    fn digest(&self) -> Digest {
        Digest {
            before: self.raft.before(),
            election: ElectionDigest {
                campaign: self.raft.campaign_running(),
                standing: self.raft.standing(),
            },
            to_write: self.has_write(),
            to_apply: self.has_apply_work(),
            to_save: self.has_frozen(),
            to_transfer: (self.has_chunks(), self.sends_snapshots()),
            leadership: self.leadership(),
            stopped: self.stopped.is_some(),
        }
    }

    fn digest_cache(&mut self) -> Option<&mut Option<Digest>> {
        Some(&mut self.digest)
    }

    #[inline(always)]
    fn alarm(&self, waiter: WaiterKind) -> Option<Time> {
        match waiter {
            WaiterKind::Election => self.raft.next_check(),
            WaiterKind::Leader => self.upkeep_due(),
            WaiterKind::Apply => self.apply_pause_end(),
            // These threads wait for no time. Each caller has its own timeout, which never moves
            // closer.
            WaiterKind::Disk
            | WaiterKind::Snapshot
            | WaiterKind::Transfer
            | WaiterKind::Callers => None,
        }
    }

    fn is_due_soon(&self, waiter: WaiterKind) -> bool {
        // A caller often proposes its next command as soon as it has a reply. With an instant
        // storage, that command is committed some microseconds later.
        waiter == WaiterKind::Apply && self.disk.is_instant && self.raft.role().leading().is_some()
    }

    #[inline]
    fn concerns(waiter: WaiterKind, before: &Digest, now: &Digest) -> bool {
        let changed = match waiter {
            WaiterKind::Election => before.election != now.election,
            // It waits only for a time, which is its alarm.
            WaiterKind::Leader => false,
            WaiterKind::Disk => before.to_write != now.to_write,
            WaiterKind::Apply => before.to_apply != now.to_apply,
            WaiterKind::Snapshot => before.to_save != now.to_save,
            WaiterKind::Transfer => before.to_transfer != now.to_transfer,
            WaiterKind::Callers => before.leadership != now.leadership,
        };
        changed || before.stopped != now.stopped
    }

    fn check(&self, before: &Digest) -> Result<(), String> {
        if let Some(Stopped::Broken { .. }) = self.stopped {
            // The error is already known. Later sections only read it.
            return Ok(());
        }
        self.raft.check_transition(&before.before)?;
        if sync::CHECKED {
            self.raft.check_invariants()?;
            self.check_watches()?;
            self.pending
                .check(self.raft.applied(), self.stopped.is_some())?;
            let pending = self.stopped.is_none() && self.disk.storage.is_some();
            // The disk thread repeats a refused write.
            let pending = pending && self.disk.shortage.repeated.is_none();
            if pending && !self.raft.is_hard_state_durable() {
                return Err("term or vote must be written, and no thread took the storage".into());
            }
            if pending && self.disk.is_instant && !self.raft.is_durable() {
                return Err("a batch must be written, and no thread took the storage".into());
            }
            let idle = self.stopped.is_none() && self.apply.applier.is_some();
            // The end of the write of term and vote takes the entries.
            let idle = idle && (self.disk.is_instant || self.raft.is_hard_state_durable());
            if idle && self.apply.is_instant && self.has_entries() && !self.needs_apply_thread() {
                return Err("entries must be applied, and no thread took the state machine".into());
            }
        }
        Ok(())
    }

    fn give_up(&mut self, section: &'static str) {
        self.stop(Stopped::Broken { section });
    }
}
