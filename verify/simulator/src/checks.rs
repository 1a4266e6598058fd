//! The checks that the simulator adds to the shared [`Invariants`]:
//!
//! - Applying an entry gives the same result on all nodes.
//! - The state that a node derives from its log is correct.
//! - The marks are true, so they hold up no election unless a node has lost entries.
//! - No thread misses a wake-up.
//!
//! To keep runs fast, each check examines only what has changed. A violation panics with a
//! description of the broken rule.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use biglock::kv::KvStore;
use biglock::node::{Job, Leadership, NodeState, Reply, WaiterKind};
use biglock::raft::{
    ClusterId, Log, Members, Mismatch, Payload, Raft, RegistryAt, Settings, Snapshot, SnapshotHead,
    WriteId,
};
use biglock::{
    Entry, LogReader, Message, NodeId, Position, SessionReply, SessionRequest, Term, Time,
};
use biglock_spec::invariants::{Input, Invariants, check_election_timer, enforce};
use biglock_spec::{Reference, Refused};
use bytes::Bytes;

use super::Context;
use super::disk::Disk;
use super::replicated::{Configurations, SessionModel};
use super::store::unscrambled;

/// The cluster-wide state of the checks, including the committed entries and their results.
#[derive(Default)]
pub(super) struct Checks {
    pub(super) invariants: Invariants,
    /// The term of each applied entry and the state machine's reply to it, by log index.
    replies: BTreeMap<u64, (Term, Reply)>,
    /// The command that has run for each session and sequence number.
    commands: BTreeMap<(u64, u64), Bytes>,
    /// The offset that a restored or recovered cluster adds to its session IDs.
    session_offset: u64,
    pub(super) configurations: Configurations,
    /// A reference model of the session table. It ignores the table's size limits, so only tests
    /// that stay below those limits enable it.
    pub(super) sessions: Option<SessionModel>,
    /// Whether the test has introduced a data directory or messages from another cluster. If so,
    /// warnings about identity mismatches are expected.
    pub(super) has_foreign_nodes: bool,
    /// Whether the test has started a node on an old image or copy of its data directory.
    pub(super) has_old_images: bool,
    /// Whether the nodes follow the rules for empty storages, and so never reuse a registered ID.
    pub(super) refuses_used_ids: bool,
    /// Whether all faults have ended, so that every call must succeed.
    pub(super) is_calm: bool,
    /// Whether to run the [lookahead checks](super::lookahead), which try hypothetical events on
    /// clones of the nodes.
    pub(super) looks_ahead: bool,
    /// Whether to skip the comparison of each step and message with the specification. It hashes
    /// every command on every node, which is too slow for tests that write gigabytes.
    pub(super) skips_specification: bool,
    /// Whether the nodes run a user's state machine instead of the key-value store. Its snapshots
    /// cannot be compared byte by byte, because equal states may be encoded differently.
    pub(super) has_service: bool,
    /// Whether the leader rewrites commands before it appends them, because they are typed.
    pub(super) has_typed_commands: bool,
    /// If set, collects the snapshots of a user's state machine, each with the node that has it.
    pub(super) service_snapshots: Option<Vec<(NodeId, Snapshot)>>,
    /// For each snapshot restore, the node's applied index before and after the restore.
    pub(super) restores: Vec<(u64, u64)>,
    /// The content of the backups that were taken.
    pub(super) backups: Vec<Snapshot>,
}

/// What the checks have observed of one node since its latest start.
#[derive(Default)]
pub(super) struct Seen {
    commit: u64,
    pub(super) applied: u64,
    /// Records in which term the node learned of each commit. A pair `(index, term)` applies to the
    /// entries from `index` until the next pair's index. Tracked only for an on-disk state machine.
    learned: VecDeque<(u64, Term)>,
    /// The position of the last entry that the node's latest snapshot covers.
    snapshot: Option<Position>,
    /// `(latest write, latest durable write, whether the state machine has restored the snapshot)`.
    /// The storage checks run only when this tuple changes.
    stored: Option<(WriteId, WriteId, bool)>,
}

impl Checks {
    /// Creates the checks for a cluster that is restored from a backup. The new cluster begins with
    /// the snapshot `start`, and has no sessions.
    pub(super) fn after_restore(&self, start: Snapshot, registry: Option<RegistryAt>) -> Checks {
        let mut configurations = Configurations::default();
        let (Position { term, index }, time) = (start.last, start.time);
        let members = Payload::Members(start.members.clone());
        let cluster = registry.as_ref().map(|(_, registry)| registry.cluster);
        let registry = registry.map(|(_, registry)| Payload::Registry(registry.into()));
        for payload in [members].into_iter().chain(registry) {
            let entry = Entry {
                term,
                time,
                payload,
            };
            configurations.commit(index, &entry);
        }
        let mut invariants = Invariants::default();
        invariants.committed = Reference::after(unscrambled(&start));
        Checks {
            invariants,
            session_offset: cluster.map_or(0, session_offset),
            configurations,
            sessions: self.sessions.as_ref().map(|_| SessionModel::default()),
            looks_ahead: self.looks_ahead,
            refuses_used_ids: self.refuses_used_ids,
            ..Checks::default()
        }
    }

    /// Creates the checks for a cluster that is recovered from one node's `log`. `start` is that
    /// node's snapshot, if it has one, together with the registry stored in the snapshot.
    pub(super) fn after_recovery(
        &self,
        start: Option<(Snapshot, Option<RegistryAt>)>,
        log: &Log,
    ) -> Checks {
        let restored = start.map(|(start, registry)| self.after_restore(start, registry));
        let mut checks = restored.unwrap_or_default();
        checks.session_offset = session_offset(checks.configurations.recover(log));
        checks.looks_ahead = self.looks_ahead;
        checks.refuses_used_ids = self.refuses_used_ids;
        // Disable the session model. It always starts empty, but the recovered snapshot may contain
        // open sessions.
        checks.sessions = None;
        checks
    }

    /// Checks a node's state after it has started, and after each of its critical sections.
    pub(super) fn after_section(&mut self, seen: &mut Seen, node: &NodeState, disk: &Disk) {
        let (raft, known) = (&node.raft, self.last_committed());
        let stopped = node.stopped().is_some();
        if self.skips_specification {
            self.invariants.committed.learn(raft, seen.commit);
        } else {
            disk.inspect(|stored| self.invariants.check_section(raft, stopped, stored));
        }
        if raft.commit() != seen.commit {
            let is_new_term = seen
                .learned
                .back()
                .is_none_or(|&(_, term)| term < raft.term());
            if disk.state.is_some() && is_new_term {
                seen.learned.push_back((seen.commit + 1, raft.term()));
            }
            seen.commit = raft.commit();
            for (index, entry) in self.invariants.committed.entries(known + 1..=u64::MAX) {
                if self.refuses_used_ids {
                    self.configurations.check_unused_ids(index, entry);
                }
                self.configurations.commit(index, entry);
            }
        }
        self.check_marks(raft);
        let last = raft.snapshot().map(|snapshot| snapshot.last);
        assert!(
            last >= seen.snapshot,
            "the snapshot of {} goes back from {:?} to {last:?}",
            raft.id(),
            seen.snapshot
        );
        if let Some(snapshot) = raft.snapshot().filter(|_| last != seen.snapshot) {
            seen.snapshot = last;
            let apart = disk.snapshot_data(snapshot.last).transpose();
            let apart = apart.unwrap_or_else(|why| {
                panic!("{} could not restart with its data: {why}", raft.id())
            });
            let whole = Snapshot {
                data: apart.unwrap_or_else(|| snapshot.data.clone()),
                ..snapshot.clone()
            };
            if !self.has_service {
                enforce(self.check_snapshot(raft.id(), &whole));
            }
            assert!(
                raft.snapshot_bytes() == whole.data.len() as u64,
                "{} has a wrong length for its snapshot",
                raft.id()
            );
            if let Some(snapshots) = &mut self.service_snapshots {
                snapshots.push((raft.id(), whole));
            }
        }
        let restored = last.is_none_or(|last| last.index <= raft.applied());
        let stored = Some((raft.latest_write(), raft.durable_write(), restored));
        if std::mem::replace(&mut seen.stored, stored) != stored {
            self.configurations.check_members(raft);
            if restored {
                self.configurations.check_registry(raft, disk);
            }
            let snapshot = disk.inspect(|stored| Some(stored.snapshot.as_ref()?.last));
            let end = disk.inspect(|stored| stored.log.last());
            // If the snapshot did not fit on the disk, the disk keeps the covered entries instead.
            let has_snapshot = snapshot == last || raft.has_unstored_snapshot();
            assert!(
                !raft.is_durable() || (has_snapshot && end == raft.log().last()),
                "{} has nothing to write, and its disk has another snapshot or log",
                raft.id()
            );
        }
    }

    /// Checks that the marks raise no false alarm. If they name only committed entries, a candidate
    /// that they hold up could not have won anyway.
    fn check_marks(&self, raft: &Raft) {
        let (id, Some(marks)) = (raft.id(), raft.marks()) else {
            return;
        };
        let highest = marks.commit.index.max(marks.heard).max(marks.common);
        assert!(
            highest <= self.last_committed(),
            "the marks of {id} name entry {highest}, which is not committed"
        );
        assert!(
            marks.contradicted_by.is_none(),
            "{id} stops although its leader has all committed entries"
        );
        let accused = raft.voters_with_lost_entries().unwrap_or_default();
        assert!(
            self.has_old_images || accused.is_empty(),
            "{id} holds up an election for {accused:?}, which have lost no entry"
        );
    }

    /// Compares a snapshot of the key-value store with the committed entries.
    pub(super) fn check_snapshot(&mut self, id: NodeId, of: &Snapshot) -> Result<(), Refused> {
        let plain = unscrambled(of);
        self.invariants.committed.check(id, &plain, KvStore::new())
    }

    /// A node may keep entries on disk that its snapshot already covers, to send them to lagging
    /// followers. Checks that the `kept` entries are all there and match the committed log.
    pub(super) fn check_kept_entries(&self, id: NodeId, disk: &Disk, kept: RangeInclusive<u64>) {
        if disk.has_failed() {
            return;
        }
        let found = disk.entries(*kept.start(), *kept.end(), usize::MAX);
        let found = found.unwrap_or_default();
        for (index, entry) in kept.clone().zip(&found) {
            assert!(
                self.committed(index) == Some(entry),
                "{id} keeps an overwritten entry on its disk for followers: {index} of {}",
                entry.term
            );
        }
        assert!(
            found.len() == kept.clone().count(),
            "{id} offers followers entries that its disk lacks: {kept:?}"
        );
    }

    /// Checks that a job of the apply thread continues from the node's applied index: entries are
    /// applied in order, a restore moves forward, and a snapshot is taken at exactly that index.
    fn applies(&mut self, id: NodeId, seen: &mut Seen, job: &Job) {
        let applied = seen.applied;
        match job {
            Job::Restore(Snapshot { last, .. }) | Job::RestoreStored(last) => {
                assert!(
                    last.index > applied,
                    "{id} goes back from {applied} to the snapshot of {last:?}"
                );
                self.restores.push((applied, last.index));
                seen.applied = last.index;
            }
            Job::Apply { first, entries } => {
                for (index, entry) in (*first..).zip(entries) {
                    let last = std::mem::replace(&mut seen.applied, index);
                    self.invariants
                        .check_apply(id, last, index, Input::Entry(entry));
                }
            }
            Job::Snapshot { last, .. } | Job::Freeze(SnapshotHead { last, .. }) => assert!(
                last.index == applied,
                "{id} takes a snapshot of {last:?} and has applied {applied}"
            ),
        }
    }

    /// Checks that an entry has the same result on every node.
    pub(super) fn applied(&mut self, id: NodeId, first: u64, replies: &[(Term, Reply)]) {
        for (index, reply) in (first..).zip(replies) {
            if let Some(sessions) = &mut self.sessions
                && let Some(entry) = self.invariants.committed.entry(index)
                && !self.replies.contains_key(&index)
            {
                sessions.check((index, self.session_offset), entry, &reply.1);
            }
            if let Reply::Session(SessionReply::Done(_)) = reply.1
                && let Some(Payload::Session(request)) =
                    self.committed(index).map(|entry| &entry.payload)
                && let SessionRequest::Call {
                    session,
                    sequence,
                    command,
                    ..
                } = (**request).clone()
            {
                self.commands
                    .entry((session + self.session_offset, sequence))
                    .or_insert(command);
            }
            let known = self.replies.entry(index).or_insert_with(|| reply.clone());
            assert!(
                known == reply,
                "{id} got {reply:?} for {index}, and another {known:?}"
            );
        }
    }

    /// Checks that the reply which a client gets for a command belongs to that command.
    pub(super) fn check_own_reply(&self, call: (u64, u64), command: &Bytes, reply: &SessionReply) {
        let ((session, sequence), ran) = (call, self.commands.get(&call));
        let is_own = match reply {
            SessionReply::Done(_) => {
                ran.is_some_and(|ran| ran == command || self.has_typed_commands)
            }
            other => *other == SessionReply::Expired,
        };
        assert!(
            is_own,
            "a client gets a reply that is not its own: {reply:?} for {command:?} as call \
             {sequence} of session {session}, and {ran:?} has run as that"
        );
    }

    /// The state machine's reply to the entry at `at`, or `None` if no node has applied that entry.
    pub(super) fn reply(&self, at: Position) -> Option<&Reply> {
        let (term, reply) = self.replies.get(&at.index)?;
        (*term == at.term).then_some(reply)
    }

    /// Checks that a node warns about an identity mismatch with a peer only when there is a reason.
    pub(super) fn warns(&self, settings: &Settings, mismatches: &[(NodeId, Mismatch)]) {
        let id = settings.id;
        for (other, why) in mismatches {
            // A lagging node can cause these warnings: it may still have a member's previous data
            // directory on record, or may not know yet that it was removed.
            let lags = matches!(
                why,
                Mismatch::OtherFolder | Mismatch::ThisFolder | Mismatch::NoMember
            );
            // An initial member may have been removed before it learned the cluster ID. Such a node
            // can mistake its own cluster for a foreign one.
            let returns = *why == Mismatch::OtherCluster
                && !settings.members.is_empty()
                && self.configurations.ever_lacked(id);
            assert!(
                self.has_foreign_nodes || ((lags || returns) && !self.is_calm),
                "{id} warns without a reason that {other} {why}"
            );
        }
    }

    /// The entry that is committed at `index`.
    pub(super) fn committed(&self, index: u64) -> Option<&Entry> {
        self.invariants.committed.entry(index)
    }

    /// The latest committed membership, or `None` if no membership entry has been committed yet.
    pub(super) fn committed_members(&self) -> Option<&Members> {
        self.configurations.members()
    }

    /// The last index that is committed.
    pub(super) fn last_committed(&self) -> u64 {
        self.invariants.committed.last()
    }
}

/// What a restored or recovered cluster adds to its session IDs.
fn session_offset(cluster: ClusterId) -> u64 {
    ((cluster.0 >> 32) + 1) << 20
}

impl Context {
    /// Checks a job that a node's state machine is about to run.
    pub(super) fn begins_job(&mut self, id: NodeId, seen: &mut Seen, disk: &Disk, job: &Job) {
        self.checks.applies(id, seen, job);
        while seen
            .learned
            .get(1)
            .is_some_and(|next| next.0 <= seen.applied)
        {
            seen.learned.pop_front();
        }
        // If a node learns in term T that an entry is committed, it must persist T before it
        // applies the entry to an on-disk state machine. Otherwise the node could restart in an
        // earlier term, still treat the applied entry as committed, and yet accept a stale leader
        // that lacks the entry (figure 8 of the Raft paper).
        if let Some(&(_, term)) = seen.learned.front() {
            let stored = disk.inspect(|stored| stored.hard_state.term);
            assert!(
                term <= stored,
                "the state on the disk of {id} gets entry {}, which it knows as committed since \
                 {term}, and that disk has only {stored}",
                seen.applied
            );
        }
    }
}

/// Delivers a message from a correct node. Checks that the receiver does not reject the message as
/// implausible, and that it handles its election timer correctly.
pub(super) fn receive(node: &mut NodeState, now: Time, message: Message) {
    let (id, from) = (node.raft.id(), message.from);
    if let Some(why) = node
        .raft
        .contradiction(&message)
        .filter(|_| node.stopped().is_none())
    {
        panic!("{id} would drop {message} of the correct {from}: {why}");
    }
    let before = (node.raft.election_deadline(), node.raft.hard_state());
    node.receive(now, message.clone());
    enforce(check_election_timer(before, &node.raft, &message));
}

/// Detects missed wake-ups for two waits that are not simulated: callers wait for a leadership
/// change, and the transfer thread waits for the snapshot transfers to end. Holds the relevant
/// state from before a critical section, for comparison with the state after it.
pub(super) struct Awaited {
    callers: Leadership,
    sends_snapshots: bool,
}

impl Awaited {
    pub(super) fn of(node: &NodeState) -> Awaited {
        Awaited {
            callers: node.leadership(),
            sends_snapshots: node.sends_snapshots(),
        }
    }

    /// Checks that the critical section that just ended wakes the callers if the leadership
    /// changed, and wakes the transfer thread if the last snapshot transfer ended.
    pub(super) fn check_wake_ups(self, node: &NodeState, woken: impl Fn(WaiterKind) -> bool) {
        let (id, now) = (node.raft.id(), Awaited::of(node));
        assert!(
            self.callers == now.callers || woken(WaiterKind::Callers),
            "lost wake-up: the leader of {id} changes, and callers sleep"
        );
        assert!(
            !self.sends_snapshots || now.sends_snapshots || woken(WaiterKind::Transfer),
            "lost wake-up: {id} has sent its snapshots, and the transfer thread keeps them open"
        );
    }
}
