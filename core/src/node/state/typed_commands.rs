//! What a node with [typed](crate::typed) commands does under its lock: a leader finishes the
//! commands that it has checked, and every node replaces outdated data by a snapshot.

use super::NodeState;
use crate::node::work::command_notes::CommandNotes;
use crate::node::work::command_watch::CommandWatch;
use crate::node::work::snapshot_data::stored_version;
use crate::node::{CommandCheck, Placement, ProposeError, StateMachineError, VersionStatus};
use crate::raft::{Payload, Position, StateVersion, Versions};
use crate::{Outside, SnapshotStore, StorageError, Time};

#[derive(Default)]
pub(super) struct TypedCommands {
    /// `None` unless the state machine has typed commands.
    check: Option<CommandCheck>,
    /// The index of the last command without a seal that is known to have run before the restart.
    last_noted: u64,
    /// The first entry found at startup that this program cannot decode. A leader that has it will
    /// stop there, and must append no command, or no program could read the whole log.
    undecodable: Option<Position>,
    /// After the switch to seals or an upgrade, the index that a snapshot must reach to replace the
    /// earlier data. A later program could misread that data, or lack its code.
    old_data_until: u64,
}

impl NodeState {
    /// Enables upgrades, and connects the node to a state machine that may use typed values.
    /// `check` is that state machine's, and `run` is a random number. Call this after
    /// [`resume`](NodeState::resume), and before the threads start.
    pub fn follow_versions(
        &mut self,
        outside: &Outside,
        check: Option<CommandCheck>,
        store: Option<&dyn SnapshotStore>,
        run: u64,
    ) {
        let stored = self.raft.snapshot();
        let stored = stored.and_then(|snapshot| stored_version(outside, snapshot, store));
        if let Some(version) = stored {
            self.raft.record_stored_version(version);
        }
        self.raft
            .offer_upgrades(check.as_ref().map_or(1, |check| check.latest()));

        let notes = store.filter(|_| check.is_some());
        let notes = notes.and_then(|store| CommandNotes::load(outside, store, &self.raft));
        let notes = notes.unwrap_or_default();
        self.typed.last_noted = notes.last_index();
        let mut watch = CommandWatch::new(run, check.is_some(), notes);
        // An on-disk state resumes without reading its earlier entries, which may lack seals.
        watch.has_old_data = self.raft.applied() > 0 && stored < Some(StateVersion::SEALED);
        let applier = self.apply.applier.as_mut().expect("no job has begun");
        applier.watch = Some(Box::new(watch));

        self.typed.undecodable = check.as_ref().and_then(|check| {
            let mut entries = self.raft.log().iter_from(self.raft.applied() + 1);
            let (index, entry) = entries.find(|(_, entry)| check.stops_at(&entry.payload))?;
            let term = entry.term;
            Some(Position { term, index })
        });
        self.typed.check = check;
        let versions = self.read_versions();
        self.raft.record_applied_versions(versions);
    }

    /// The check that a caller must apply to each proposal before it takes
    /// the lock.
    pub fn command_check(&self) -> Option<&CommandCheck> {
        self.typed.check.as_ref()
    }

    /// Takes note of what the state machine's latest job has found, and returns its versions.
    pub(super) fn read_versions(&mut self) -> Versions {
        let applier = self.apply.applier.as_ref().expect("no job is running");
        let (state, mut service) = (applier.state_version(), 1);
        if let Some(watch) = &applier.watch {
            self.measures.counts.commands_skipped = watch.skipped;
            let is_sealed = self.typed.check.is_some() && state >= StateVersion::SEALED;
            if is_sealed && watch.has_old_data {
                self.typed.old_data_until = self.raft.applied();
            }
            service = watch.service_version;
        }
        Versions { state, service }
    }

    /// Adapts a checked command to the position in the log at which this leader is about to append
    /// it. Leaves any other payload as it is.
    ///
    /// # Errors
    /// [`ProposeError::Busy`] if this leader is about to stop, or does not know yet whether the
    /// command needs a seal.
    #[inline]
    pub(super) fn place_command(
        &mut self,
        now: Time,
        payload: &mut Payload,
    ) -> Result<(), ProposeError> {
        let (Some(check), raft) = (&self.typed.check, &mut self.raft) else {
            return Ok(());
        };
        if raft.role().leading().is_none() {
            return Ok(());
        }
        let is_ahead = |at: Position| raft.applied() < at.index && raft.log().contains(at);
        let placement = if self.typed.undecodable.is_some_and(is_ahead) {
            Placement::Unknown
        } else {
            match raft.appends_at_version(StateVersion::SEALED) {
                None => Placement::Unknown,
                Some(false) => Placement::BeforeSeals,
                Some(true) => Placement::AfterSeals,
            }
        };
        let common = |oldest| raft.common_service_version(now, oldest);
        let is_placed = check.place(payload, placement, &common);
        is_placed.then_some(()).ok_or(ProposeError::Busy)
    }

    /// Whether the node is replaying commands without a seal that have run before the restart.
    ///
    /// It takes no snapshot meanwhile. The replay may reveal a changed command type, and the former
    /// program may be unable to read a snapshot of the present one.
    pub(super) fn replays_noted_commands(&self) -> bool {
        self.raft.applied() < self.typed.last_noted && self.has_entries()
    }

    /// Whether a snapshot should replace data that has no seal, or an earlier version.
    pub fn replaces_old_data(&self) -> bool {
        // A joining node can take no snapshot before it has applied its first membership.
        let head = || self.raft.snapshot_head(self.raft.applied());
        let covered = self
            .raft
            .snapshot()
            .map_or(0, |snapshot| snapshot.last.index);
        covered < self.typed.old_data_until
            && head().is_some_and(|(_, _, members)| !members.is_empty())
    }

    /// Handles a state whose snapshot would not restore it. The log can still rebuild the state, so
    /// the node keeps running. It retries as [after a full disk](super::out_of_space), because a
    /// later command may remove the value that is at fault.
    pub(super) fn refuse_snapshot(&mut self, why: &StateMachineError) {
        let error = StorageError::new(format!("the state machine {why}"));
        self.measures.disk.snapshot_refused(&error);
        self.postpone_snapshots(error);
        self.cancel_renewal();
        self.end_repair_snapshot(false);
    }

    /// The versions for the status. `None` until the node has restored its snapshot.
    pub(super) fn version_status(&self, now: Time) -> Option<VersionStatus> {
        let Versions { state, service } = self.raft.applied_versions();
        let is_restored = self.raft.applied() >= self.raft.log().before().index;
        is_restored.then(|| VersionStatus {
            state: state.0,
            service: self.typed.check.as_ref().map(|_| service),
            delayed_by: self.raft.members_delaying_upgrade(now),
        })
    }
}
