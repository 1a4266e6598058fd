//! Decides which threads to wake at the end of a critical section, and checks the node's
//! invariants.
//!
//! A [`Digest`] is a small copy of the values that threads wait on. The monitor compares the
//! digests from before and after each critical section, and wakes each [`WaiterKind`] whose part
//! has changed.

use super::NodeState;
use crate::Time;
use crate::lock::{Guarded, sync};
use crate::node::{Leadership, Stopped};
use crate::raft::{Before, Term, Verdict};

/// The kinds of threads that wait on a node's lock. Each kind has its own condition variable.
///
/// With a single condition variable, a vote request with a new term would wake all of the voter's
/// threads, which would delay its reply.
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
    /// Application threads that wait directly on the monitor for a leadership change. The methods
    /// of [`Node`](crate::Node) wait on oneshot channels instead.
    Callers,
}

/// A small copy of the state that waiting threads depend on. A change in it wakes the affected
/// threads, so it must cover everything that their wait predicates read, except deadlines, which
/// `alarm` reports. Comparing other values would cause needless wake-ups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The protocol state that `Raft::check_transition` needs to validate a critical section.
    /// Unlike the other fields, it is not used to decide which threads to wake.
    before: Before,
    election: ElectionDigest,
    /// Whether there is work for the disk thread.
    to_write: bool,
    /// Whether there is work for the apply thread.
    to_apply: bool,
    /// Whether there is work for the snapshot thread.
    to_save: bool,
    /// Whether there is work for the transfer thread.
    to_transfer: bool,
    /// Whether any snapshot is being sent. Once none is, the transfer thread closes its files.
    sends_snapshots: bool,
    leadership: Leadership,
    /// Whether the node has stopped. A change wakes every thread.
    stopped: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ElectionDigest {
    /// The term of the running campaign, with the attempt number if it is a pre-vote.
    campaign: Option<(Term, Option<u64>)>,
    /// The campaign's outcome, once it is decided. Individual votes are left out, so that only the
    /// deciding vote wakes the election thread.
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
            to_transfer: self.has_chunks(),
            sends_snapshots: self.sends_snapshots(),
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
            WaiterKind::Leader => self.tick_due(),
            WaiterKind::Apply => self.apply_pause_end(),
            // These threads have no deadline that another thread could move earlier. If they use a
            // timeout, they choose it themselves before they sleep.
            WaiterKind::Disk
            | WaiterKind::Snapshot
            | WaiterKind::Transfer
            | WaiterKind::Callers => None,
        }
    }

    fn is_due_soon(&self, waiter: WaiterKind) -> bool {
        // Let a leader's apply thread spin before it sleeps. A caller often proposes again as soon
        // as it has a reply, and with in-memory storage that commits within microseconds.
        waiter == WaiterKind::Apply && self.disk.is_instant && self.raft.role().leading().is_some()
    }

    #[inline]
    fn concerns(waiter: WaiterKind, before: &Digest, now: &Digest) -> bool {
        let changed = match waiter {
            WaiterKind::Election => before.election != now.election,
            // The leader thread only waits for a deadline. The monitor tracks changes to that
            // deadline separately, through the `alarm` method.
            WaiterKind::Leader => false,
            WaiterKind::Disk => before.to_write != now.to_write,
            WaiterKind::Apply => before.to_apply != now.to_apply,
            WaiterKind::Snapshot => before.to_save != now.to_save,
            WaiterKind::Transfer => {
                before.to_transfer != now.to_transfer
                    || before.sends_snapshots != now.sends_snapshots
            }
            WaiterKind::Callers => before.leadership != now.leadership,
        };
        changed || before.stopped != now.stopped
    }

    fn check(&self, before: &Digest) -> Result<(), String> {
        if let Some(Stopped::Broken { .. }) = self.stopped {
            // An earlier critical section panicked and stopped the node, so the invariants may no
            // longer hold. Skip the checks, so that other threads can learn of the stop without
            // panicking too.
            return Ok(());
        }
        self.raft.check_transition(&before.before)?;
        if sync::CHECKED {
            self.raft.check_invariants()?;
            self.check_watches()?;
            self.pending
                .check(self.raft.applied(), self.stopped.is_some())?;
            let pending = self.stopped.is_none() && self.disk.storage.is_some();
            // The checks below require that some thread has picked up each urgent write. Skip them
            // while a write that hit a full disk is waiting for the disk thread to retry it.
            let pending = pending && self.disk.shortage.repeated.is_none();
            if pending && !self.raft.is_hard_state_durable() {
                return Err("term or vote must be written, and no thread took the storage".into());
            }
            if pending && self.disk.is_instant && !self.raft.is_durable() {
                return Err("a batch must be written, and no thread took the storage".into());
            }
            let idle = self.stopped.is_none() && self.apply.applier.is_some();
            // Skip the next check while the term and vote are being written to disk. The writing
            // thread only picks up the committed entries once its write has finished.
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
