//! Properties of every run: state machines apply the committed entries in order and with the same
//! results, and what a node derives from its log is right.
//! [`Cluster`](biglock_spec::Cluster) checks the rules of Raft.
//!
//! Each check covers only what has changed, so that a run stays fast. A broken rule causes a panic
//! that names it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use biglock::kv::KvStore;
use biglock::node::{Job, Leadership, NodeState, Reply, WaiterKind};
use biglock::raft::{Body, Mismatch, Payload, Raft, RegistryAt, Settings, Snapshot, WriteId};
use biglock::{Entry, Message, NodeId, Position, SessionReply, SessionRequest, Stored, Term, Time};
use biglock_spec::{Reference, Refused};
use bytes::Bytes;

use super::Context;
use super::disk::Disk;
use super::pairs::Ingredient;
use super::replicated::{Configurations, SessionModel};

macro_rules! law {
    ($holds:expr, $($sentence:tt)+) => {
        if !$holds {
            panic!($($sentence)+);
        }
    };
}

/// The committed entries and the results, across all nodes.
#[derive(Default)]
pub(super) struct Laws {
    /// The committed entries, and the snapshots that follow from them.
    committed: Reference,
    /// The reply of the state machine at an index, with the term.
    replies: BTreeMap<u64, (Term, Reply)>,
    /// The command that has run for each session and sequence number.
    commands: BTreeMap<(u64, u64), Bytes>,
    configurations: Configurations,
    /// The sessions, if the test stays below their limits.
    pub(super) sessions: Option<SessionModel>,
    /// The proposals that were reported as lost.
    lost: BTreeSet<Position>,
    /// The latest term that had a leader.
    pub(super) latest_led: Term,
    /// Whether a node has a wrong folder or a wrong address.
    pub(super) has_strangers: bool,
    /// Whether all faults have ended, so that every call must succeed.
    pub(super) is_calm: bool,
    /// Whether copies of the nodes are [probed](super::probes).
    pub(super) probes: bool,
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

impl Laws {
    /// The same properties for a new cluster that begins with this snapshot, and without sessions.
    pub(super) fn after_restore(&self, start: Snapshot, registry: Option<RegistryAt>) -> Laws {
        let mut configurations = Configurations::default();
        let (Position { term, index }, time) = (start.last, start.time);
        let members = Payload::Members(start.members.clone());
        let registry = registry.map(|(_, it)| Payload::Registry(it.into()));
        for payload in [members].into_iter().chain(registry) {
            configurations.commit(
                index,
                &Entry {
                    term,
                    time,
                    payload,
                },
            );
        }
        Laws {
            committed: Reference::after(start),
            configurations,
            sessions: self.sessions.as_ref().map(|_| SessionModel::default()),
            probes: self.probes,
            ..Laws::default()
        }
    }

    /// Records the entries that a section committed, and checks a new snapshot.
    pub(super) fn after_section(&mut self, seen: &mut Seen, raft: &Raft, disk: &Disk) {
        if raft.role().leading().is_some() {
            self.latest_led = self.latest_led.max(raft.term());
        }
        if raft.commit() != seen.commit {
            if disk.state.is_some() && seen.learned.back().is_none_or(|it| it.1 < raft.term()) {
                seen.learned.push_back((seen.commit + 1, raft.term()));
            }
            let known = self.committed.last();
            self.committed.learn(raft, seen.commit);
            seen.commit = raft.commit();
            for index in known + 1..=self.committed.last() {
                if let Some(entry) = self.committed.entry(index) {
                    let term = entry.term;
                    law!(
                        !self.lost.contains(&Position { term, index }),
                        "entry {index} of {term} is committed, and was reported as lost"
                    );
                    self.configurations.commit(index, entry);
                }
            }
        }
        let last = raft.snapshot().map(|snapshot| snapshot.last);
        law!(
            last >= seen.snapshot,
            "the snapshot of {} goes back from {:?} to {last:?}",
            raft.id(),
            seen.snapshot
        );
        if let Some(snapshot) = raft.snapshot().filter(|_| last != seen.snapshot) {
            seen.snapshot = last;
            let apart = disk.files().and_then(|files| files.data(snapshot.last));
            let whole = Snapshot {
                data: apart.unwrap_or_else(|| snapshot.data.clone()),
                ..snapshot.clone()
            };
            if !self.has_service {
                let checked = self.check_snapshot(raft.id(), &whole);
                checked.unwrap_or_else(|refused| panic!("{refused}"));
            }
            law!(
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
            let on_disk = |it: &Stored| (it.snapshot.as_ref().map(|it| it.last), it.log.last());
            let (snapshot, end) = disk.look(on_disk);
            // The disk has the entries in place of a snapshot that has found no room.
            let has_snapshot = snapshot == last || raft.has_unstored_snapshot();
            law!(
                !raft.is_durable() || (has_snapshot && end == raft.log().last()),
                "{} has nothing to write, and its disk has another snapshot or log",
                raft.id()
            );
        }
    }

    /// Compares a snapshot of the key-value store with the committed entries.
    pub(super) fn check_snapshot(&mut self, id: NodeId, of: &Snapshot) -> Result<(), Refused> {
        self.committed.check(id, of, KvStore::new())
    }

    /// Checks a job of the apply thread: it must follow in index order, without a gap, and have
    /// only committed entries.
    fn applies(&mut self, id: NodeId, seen: &mut Seen, job: &Job) {
        match job {
            Job::Restore(snapshot) => {
                law!(
                    snapshot.last.index > seen.applied,
                    "{id} goes back from {} to the snapshot of {:?}",
                    seen.applied,
                    snapshot.last
                );
                self.restores.push((seen.applied, snapshot.last.index));
                seen.applied = snapshot.last.index;
            }
            Job::Apply { first, entries } => {
                law!(
                    *first == seen.applied + 1,
                    "{id} applies {first} after {}",
                    seen.applied
                );
                for (index, entry) in (*first..).zip(entries) {
                    let committed = self.committed.entry(index);
                    law!(
                        committed == Some(entry),
                        "{id} applies {entry:?} as entry {index}, and {committed:?} is committed there"
                    );
                }
                seen.applied += entries.len() as u64;
            }
            Job::Snapshot { last, .. } => law!(
                last.index == seen.applied,
                "{id} takes a snapshot of {last:?} and has applied {}",
                seen.applied
            ),
            Job::RestoreStored(last) => {
                law!(
                    last.index > seen.applied,
                    "{id} goes back from {} to the stored snapshot of {last:?}",
                    seen.applied
                );
                self.restores.push((seen.applied, last.index));
                seen.applied = last.index;
            }
            Job::Freeze(head) => law!(
                head.last.index == seen.applied,
                "{id} freezes its state as {:?} and has applied {}",
                head.last,
                seen.applied
            ),
        }
    }

    /// Checks that an entry has the same result on every node.
    pub(super) fn applied(&mut self, id: NodeId, first: u64, replies: &[(Term, Reply)]) {
        for (index, reply) in (first..).zip(replies) {
            if let Some((sessions, entry)) = self.sessions.as_mut().zip(self.committed.entry(index))
                && !self.replies.contains_key(&index)
            {
                sessions.check(index, entry, &reply.1);
            }
            if let Reply::Session(SessionReply::Done(_)) = reply.1
                && let Some(Payload::Session(request)) = self.committed(index).map(|it| &it.payload)
                && let SessionRequest::Call {
                    session,
                    sequence,
                    command,
                    ..
                } = (**request).clone()
            {
                self.commands.entry((session, sequence)).or_insert(command);
            }
            let known = self.replies.entry(index).or_insert_with(|| reply.clone());
            law!(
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
        law!(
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

    /// Records that a proposal was reported as lost. Returns whether that is true so far.
    pub(super) fn loses(&mut self, at: Position) -> bool {
        self.lost.insert(at);
        self.committed(at.index)
            .is_none_or(|entry| entry.term != at.term)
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
            law!(
                self.has_strangers || ((lags || returns) && !self.is_calm),
                "{id} warns without a reason that {other} {why}"
            );
        }
    }

    /// The entry that is committed at `index`.
    pub(super) fn committed(&self, index: u64) -> Option<&Entry> {
        self.committed.entry(index)
    }

    /// The last index that is committed.
    pub(super) fn last_committed(&self) -> u64 {
        self.committed.last()
    }
}

impl Context {
    /// Checks a job that the state machine of a node begins.
    pub(super) fn begins_job(&mut self, id: NodeId, seen: &mut Seen, disk: &Disk, job: &Job) {
        self.laws.applies(id, seen, job);
        let is_session = |entry: &Entry| matches!(entry.payload, Payload::Session(_));
        match job {
            Job::Apply { entries, .. } => {
                self.note(Ingredient::Session, entries.iter().any(is_session));
            }
            Job::Snapshot { .. } | Job::Freeze(_) => self.note(Ingredient::Snapshot, true),
            Job::Restore(_) | Job::RestoreStored(_) => {}
        }
        self.note(Ingredient::StateOnDisk, disk.state.is_some());
        while seen.learned.get(1).is_some_and(|it| it.0 <= seen.applied) {
            seen.learned.pop_front();
        }
        // A restart takes the state for committed. With an earlier term, the node would then accept
        // a leader that may lack these entries (figure 8).
        if let Some(&(_, term)) = seen.learned.front() {
            let stored = disk.look(|stored| stored.hard_state.term);
            law!(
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
    let (id, from, term) = (node.raft.id(), message.from, message.term);
    if let Some(why) = node
        .raft
        .contradiction(&message)
        .filter(|_| node.stopped().is_none())
    {
        panic!("{id} would drop {message} of the correct {from}: {why}");
    }
    let (name, before) = (message.body.name(), node.raft.election_deadline());
    let (leads, asks) = match message.body.request() {
        Body::AppendEntries { .. } | Body::InstallSnapshot { .. } | Body::TimeoutNow => {
            (true, false)
        }
        body => (false, matches!(body, Body::RequestVote { .. })),
    };
    // A reply of another attempt may show the release of its sender, and free a reply that waited.
    let may_win = match (node.raft.campaign_running(), message.body.request()) {
        (Some((own, Some(running))), Body::PreVoteReply { attempt, .. }) => {
            term == own || *attempt != running
        }
        _ => false,
    };
    let next_term = Term(node.raft.term().0 + 1);
    node.receive(now, message);
    let (raft, after) = (&node.raft, node.raft.election_deadline());
    let voted = asks && raft.hard_state().voted_for == Some(from);
    law!(
        before
            .zip(after)
            .is_none_or(|(before, after)| before == after)
            || (term == raft.term() && (leads || voted))
            // A won pre-vote starts the election.
            || (may_win && raft.hard_state().voted_for == Some(id) && raft.term() == next_term),
        "{name} of {from} moves the election deadline of {id}: only a leader or a vote may (5.2)"
    );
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
        law!(
            self.callers == now.callers || woken(WaiterKind::Callers),
            "lost wake-up: the leader of {id} changes, and callers sleep"
        );
        law!(
            !self.sends_snapshots || now.sends_snapshots || woken(WaiterKind::Transfer),
            "lost wake-up: {id} has sent its snapshots, and the transfer thread keeps them open"
        );
    }
}
