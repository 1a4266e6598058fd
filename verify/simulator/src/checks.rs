//! The simulator's checks beyond the shared [`Invariants`]: applying an entry gives the same result
//! on all nodes, the state that a node derives from its log is correct, and no thread misses a
//! wake-up.
//!
//! To keep runs fast, each check examines only what has changed. A violation panics with a
//! description of the broken rule.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use biglock::kv::KvStore;
use biglock::node::{Job, Leadership, NodeState, Reply, WaiterKind};
use biglock::raft::{
    ClusterId, Log, Members, Mismatch, Payload, RegistryAt, Settings, Snapshot, SnapshotHead,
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
use super::pairs::Ingredient;
use super::replicated::{Configurations, SessionModel};
use super::store::unscrambled;

/// The committed entries and the results, across all nodes.
#[derive(Default)]
pub(super) struct Checks {
    pub(super) invariants: Invariants,
    /// The reply of the state machine at an index, with the term.
    replies: BTreeMap<u64, (Term, Reply)>,
    /// The command that has run for each session and sequence number.
    commands: BTreeMap<(u64, u64), Bytes>,
    /// What a restored cluster adds to the numbers of its sessions.
    session_offset: u64,
    pub(super) configurations: Configurations,
    /// The sessions, if the test stays below their limits.
    pub(super) sessions: Option<SessionModel>,
    /// Whether a node has a wrong folder or a wrong address.
    pub(super) has_foreign_nodes: bool,
    /// Whether all faults have ended, so that every call must succeed.
    pub(super) is_calm: bool,
    /// Whether copies of the nodes [look ahead](super::lookahead).
    pub(super) looks_ahead: bool,
    /// Whether the nodes run another state machine than the key-value store. Then equal states may
    /// have different snapshots.
    pub(super) has_service: bool,
    /// For each restored snapshot, the last applied index before and after.
    pub(super) restores: Vec<(u64, u64)>,
    /// The content of the backups that were taken.
    pub(super) backups: Vec<Snapshot>,
}

/// The progress of a node since it started.
#[derive(Default)]
pub(super) struct Seen {
    commit: u64,
    pub(super) applied: u64,
    /// For a state on disk: the first entry whose commit the node learned in each term.
    learned: VecDeque<(u64, Term)>,
    /// The end of its latest snapshot.
    snapshot: Option<Position>,
    /// The latest change, the latest durable one, and whether the snapshot was restored.
    stored: Option<(WriteId, WriteId, bool)>,
}

impl Checks {
    /// The same properties for a new cluster that begins with this snapshot, and without sessions.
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
            ..Checks::default()
        }
    }

    /// The same properties for a cluster that is recovered from the `log` of one node. `start` is
    /// that node's snapshot, with the registry in it.
    pub(super) fn after_recovery(
        &self,
        start: Option<(Snapshot, Option<RegistryAt>)>,
        log: &Log,
    ) -> Checks {
        let restored = start.map(|(start, registry)| self.after_restore(start, registry));
        let mut checks = restored.unwrap_or_default();
        checks.session_offset = session_offset(checks.configurations.recover(log));
        checks.looks_ahead = self.looks_ahead;
        // The model of the sessions cannot begin with those that are open in the snapshot.
        checks.sessions = None;
        checks
    }

    /// Checks the start of a node, or its next critical section.
    pub(super) fn after_section(&mut self, seen: &mut Seen, node: &NodeState, disk: &Disk) {
        let (raft, known) = (&node.raft, self.last_committed());
        let stopped = node.stopped().is_some();
        disk.inspect(|stored| self.invariants.check_section(raft, stopped, stored));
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
                self.configurations.commit(index, entry);
            }
        }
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
            // The disk has the entries in place of a snapshot that has found no room.
            let has_snapshot = snapshot == last || raft.has_unstored_snapshot();
            assert!(
                !raft.is_durable() || (has_snapshot && end == raft.log().last()),
                "{} has nothing to write, and its disk has another snapshot or log",
                raft.id()
            );
        }
    }

    /// Compares a snapshot of the key-value store with the committed entries.
    pub(super) fn check_snapshot(&mut self, id: NodeId, of: &Snapshot) -> Result<(), Refused> {
        let plain = unscrambled(of);
        self.invariants.committed.check(id, &plain, KvStore::new())
    }

    /// Checks the entries that a node has asked its storage to keep although a snapshot covers
    /// them. The node may send them to followers, so they must be the committed ones.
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

    /// Checks a job of the apply thread: it must follow in index order.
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
            SessionReply::Done(_) => ran == Some(command),
            other => *other == SessionReply::Expired,
        };
        assert!(
            is_own,
            "a client gets a reply that is not its own: {reply:?} for {command:?} as call \
             {sequence} of session {session}, and {ran:?} has run as that"
        );
    }

    /// The reply to the entry at this position, if that was applied.
    pub(super) fn reply(&self, at: Position) -> Option<&Reply> {
        let (term, reply) = self.replies.get(&at.index)?;
        (*term == at.term).then_some(reply)
    }

    /// Checks the warnings of a node about other nodes.
    pub(super) fn warns(&self, settings: &Settings, mismatches: &[(NodeId, Mismatch)]) {
        let id = settings.id;
        for (other, why) in mismatches {
            // A node that lags may know a member by its former folder, or may have been removed.
            let lags = matches!(
                why,
                Mismatch::OtherFolder | Mismatch::ThisFolder | Mismatch::NoMember
            );
            // A founder that was removed before it got a registry cannot recognise its cluster.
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

    /// The committed members, unless they are still the founders.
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
    /// Checks a job that the state machine of a node begins.
    pub(super) fn begins_job(&mut self, id: NodeId, seen: &mut Seen, disk: &Disk, job: &Job) {
        self.checks.applies(id, seen, job);
        let is_session = |entry: &Entry| matches!(entry.payload, Payload::Session(_));
        match job {
            Job::Apply { entries, .. } => {
                self.note(Ingredient::Session, entries.iter().any(is_session));
            }
            Job::Snapshot { .. } | Job::Freeze(_) => self.note(Ingredient::Snapshot, true),
            Job::Restore(_) | Job::RestoreStored(_) => {}
        }
        self.note(Ingredient::StateOnDisk, disk.state.is_some());
        while seen
            .learned
            .get(1)
            .is_some_and(|next| next.0 <= seen.applied)
        {
            seen.learned.pop_front();
        }
        // A restart takes the state for committed. With an earlier term, the node would then accept
        // a leader that may lack these entries (figure 8).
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

/// Passes a message of a correct node to another one, and checks its effect.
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

/// What threads wait for whose waits the simulator does not run.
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

    /// Checks that the section which has ended wakes the threads that see a difference.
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
