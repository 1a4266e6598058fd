//! The invariants that the models, the explorer and the simulator share.
//!
//! | invariant | checked in |
//! |---|---|
//! | one leader per term, and one vote per node and term | [`Cluster::step`] |
//! | log matching; a leader only appends; leader completeness | [`Cluster::step`] |
//! | committed entries never change, and are the same on all nodes | [`Cluster::step`] |
//! | a message contains only what is durable | [`Cluster::send`] |
//! | the disk has what a node treats as durable | [`is_on_disk`] |
//! | a node uses its latest members and registry | [`uses_latest_members`], [`check_registry`] |
//! | state machines get exactly the committed entries, in order | [`Invariants::check_apply`] |
//! | a snapshot is the state after its entries | [`Reference::check`] |
//! | a proposal that was reported as lost is never committed | [`Invariants::report_lost`] |
//! | a read includes what was committed when it began | [`check_read`] |
//! | only the leader or a granted vote resets the election timer | [`check_election_timer`] |
//! | a message from another cluster has no effect | [`check_foreign_message`] |
//!
//! The loom models and the simulator run one execution at a time, and report its events to an
//! [`Invariants`]. The explicit-state model checker (the explorer) cannot do that, because it runs
//! each step once and reuses the result in many executions. It calls this module's free functions
//! instead, and keeps its own record of the expected state after each committed entry.
//!
//! [`uses_latest_members`]: super::uses_latest_members

use std::collections::{BTreeMap, BTreeSet};

use biglock::raft::{Body, Members, Raft, Registry, StorageId};
use biglock::{
    Bytes, Entry, HardState, Message, NodeId, Payload, Position, SessionRequest, Stored, Term, Time,
};

use super::{Cluster, Reference, Watched, is_on_disk};

/// Checks the invariants over one execution of a cluster. Its methods panic on a violation.
#[derive(Clone, Debug, Default)]
pub struct Invariants {
    /// The state of the specification.
    pub cluster: Cluster,
    /// The committed entries, from which the expected snapshots are computed.
    pub committed: Reference,
    /// The latest term that has had a leader.
    pub latest_led: Term,
    /// Each node's step checker and commit index. A restart resets both.
    nodes: BTreeMap<NodeId, (Watched, u64)>,
    lost: BTreeSet<Proposal>,
    /// For each follower and read ID, the cluster's last committed index when the follower first
    /// sent the ReadIndex request. The reply must not return a lower index.
    reads: BTreeMap<(NodeId, u64), u64>,
}

/// Identifies a proposal, either by its log position or by its command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Proposal {
    /// The term and index of the proposal's log entry.
    At(Position),
    /// The proposed command, which must be unique among all proposals.
    Command(Bytes),
}

/// The input that a state machine is asked to apply.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// A log entry, for a state machine that sees every kind of entry.
    Entry(&'a Entry),
    /// A command, for a state machine that sees only commands.
    Command(&'a [u8]),
}

impl Proposal {
    /// Returns the `Proposal` values that could refer to this entry: one with the entry's position
    /// and, for a command entry, one with the command.
    fn of(index: u64, entry: &Entry) -> impl Iterator<Item = Proposal> {
        let term = entry.term;
        let command = match &entry.payload {
            Payload::Command(command) => Some(Proposal::Command(command.clone())),
            _ => None,
        };
        command
            .into_iter()
            .chain([Proposal::At(Position { term, index })])
    }
}

impl Invariants {
    /// Records that a node has lost its volatile state. The next call of
    /// [`check_section`](Invariants::check_section) for the node is checked as a restart.
    pub fn restart(&mut self, id: NodeId) {
        self.nodes.remove(&id);
    }

    /// Checks a node's state after it has started or run a critical section, and records any
    /// entries that the node has newly committed.
    pub fn check_section(&mut self, raft: &Raft, stopped: bool, disk: &Stored) {
        let (watched, commit) = self.nodes.entry(raft.id()).or_default();
        let step = watched.step(&mut self.cluster, raft, stopped);
        enforce(step.and_then(|_| is_on_disk(raft, disk)));
        if raft.role().leading().is_some() {
            self.latest_led = self.latest_led.max(raft.term());
        }
        if raft.commit() > *commit {
            let known = std::mem::replace(commit, raft.commit());
            self.committed.learn(raft, known);
            for (index, entry) in self.committed.entries(known + 1..=raft.commit()) {
                for proposal in Proposal::of(index, entry) {
                    check_lost(&proposal, self.lost.contains(&proposal));
                }
            }
        }
    }

    /// Checks an outgoing message. `stored` is the term on the sender's disk.
    pub fn check_send(&mut self, message: &Message, stored: Term) {
        enforce(self.cluster.send(message, stored));
        match *message.body.inner() {
            // A ReadIndex request with the reserved ID `u64::MAX` is not a read: it asks which
            // version the receiver supports. The reply's `index` field holds that version, so it
            // must not be checked for staleness.
            Body::ReadIndex { read: u64::MAX } => {}
            Body::ReadIndex { read } => {
                let committed = self.committed.last();
                self.reads.entry((message.from, read)).or_insert(committed);
            }
            Body::ReadIndexReply { read, index } => {
                if let Some((index, &committed)) = index.zip(self.reads.get(&(message.to, read))) {
                    enforce(check_read(message.to, index, committed));
                }
            }
            _ => {}
        }
    }

    /// Checks state machine safety when a node applies `input` at log index `index`. The input must
    /// match the committed entry there, and nothing may be skipped or applied twice. `last` is the
    /// index that the node applied previously.
    pub fn check_apply(&self, id: NodeId, last: u64, index: u64, input: Input<'_>) {
        assert!(index > last, "{id} applies entry {index} after {last}");
        for (other, entry) in self.committed.entries(last + 1..=index) {
            let is_due =
                matches!(input, Input::Entry(_)) || matches!(entry.payload, Payload::Command(_));
            assert!(
                other == index || !is_due,
                "{id} applies entry {index}, and never {other}"
            );
        }
        let committed = self.committed.entry(index);
        let is_committed = match input {
            Input::Entry(entry) => committed == Some(entry),
            Input::Command(command) => committed.and_then(command_of) == Some(command),
        };
        assert!(
            is_committed,
            "{id} applies {input:?} as entry {index}, and {committed:?} is committed there"
        );
    }

    /// Records that a node told the caller that this proposal was lost. From now on, it is a
    /// violation if the proposal is committed.
    pub fn report_lost(&mut self, proposal: Proposal) {
        check_lost(&proposal, self.is_committed(&proposal));
        self.lost.insert(proposal);
    }

    /// Whether the entry of a proposal is committed.
    pub fn is_committed(&self, proposal: &Proposal) -> bool {
        let indexes = match proposal {
            Proposal::At(at) => at.index..=at.index,
            Proposal::Command(_) => 1..=u64::MAX,
        };
        let entries = self.committed.entries(indexes);
        let mut committed = entries.flat_map(|(index, entry)| Proposal::of(index, entry));
        committed.any(|other| other == *proposal)
    }

    /// The highest current commit index of any node. The result can decrease when a node restarts.
    pub fn highest_commit(&self) -> u64 {
        let commits = self.nodes.values().map(|(_, commit)| *commit);
        commits.max().unwrap_or(0)
    }
}

fn check_lost(proposal: &Proposal, is_both: bool) {
    assert!(
        !is_both,
        "{proposal:?} is committed, and was reported as lost"
    );
}

/// The command in an entry, with or without a session.
fn command_of(entry: &Entry) -> Option<&[u8]> {
    match &entry.payload {
        Payload::Command(command) => Some(command),
        Payload::Session(request) => match &**request {
            SessionRequest::Call { command, .. } => Some(command),
            _ => None,
        },
        _ => None,
    }
}

/// Panics with the error's message if an invariant check has failed.
#[track_caller]
pub fn enforce(checked: Result<(), impl std::fmt::Display>) {
    if let Err(broken) = checked {
        panic!("{broken}");
    }
}

/// Checks that a read is not stale (section 8 of the paper). The read sees the state after entry
/// `index`, which must be at least `committed`, the commit index when the read began.
///
/// # Errors
/// If the read is stale.
pub fn check_read(id: NodeId, index: u64, committed: u64) -> Result<(), String> {
    if index >= committed {
        return Ok(());
    }
    Err(format!(
        "{id} reads the state after entry {index}, and {committed} was committed before the read \
         began"
    ))
}

/// Checks that a node reset its election timer only on hearing from the current leader or granting
/// a new vote (figure 2). `deadline` and `hard_state` are the node's values from before it received
/// `message`.
///
/// # Errors
/// If any other message changed the election deadline.
pub fn check_election_timer(
    (deadline, hard_state): (Option<Time>, HardState),
    raft: &Raft,
    message: &Message,
) -> Result<(), String> {
    let may_reset = match message.body.inner() {
        Body::AppendEntries { .. } | Body::InstallSnapshot { .. } | Body::TimeoutNow => true,
        Body::RequestVote { .. } => {
            raft.hard_state() != hard_state && raft.hard_state().voted_for == Some(message.from)
        }
        _ => false,
    };
    let deadlines = deadline.zip(raft.election_deadline());
    if deadlines.is_none_or(|(old, new)| old == new) || (may_reset && message.term == raft.term()) {
        return Ok(());
    }
    let (name, from, id) = (message.body.name(), message.from, raft.id());
    Err(format!(
        "{name} of {from} moves the election deadline of {id}: only a leader or a vote may (5.2)"
    ))
}

/// Checks that a node ignored a message from another cluster, by comparing its old and new state.
///
/// # Errors
/// If the message has had an effect.
pub fn check_foreign_message(old: &Raft, new: &Raft, message: &Message) -> Result<(), String> {
    let state = |raft: &Raft| {
        let log = (raft.before(), raft.log().last(), raft.latest_write());
        (log, raft.leader(), raft.election_deadline())
    };
    // An `Introduction` is the one foreign message that may have an effect. It identifies the
    // sender's data directory, and a leader may record that directory in its `role` state,
    // mistaking the sender for one of its own members. The real member later corrects the record.
    let introduces = matches!(message.body, Body::Introduction(_));
    if state(old) == state(new) && (introduces || old.role() == new.role()) {
        return Ok(());
    }
    Err(format!(
        "a message of another cluster has an effect: {message}"
    ))
}

/// Applies a log entry to the registry, which maps each member to the ID of its data directory.
/// Returns the new registry, or `None` if the entry does not affect the registry.
pub fn registry_after(before: Option<&Registry>, entry: &Entry) -> Option<Registry> {
    match &entry.payload {
        Payload::Registry(registry) => Some((**registry).clone()),
        Payload::Members(members) => {
            let mut registry = before?.clone();
            let removed = Some(StorageId::REMOVED);
            for (id, folder) in before?.folders.clone() {
                if !members.contains(id) {
                    registry.folders.insert(id, removed);
                } else if folder == removed {
                    registry.folders.remove(&id);
                }
            }
            Some(registry)
        }
        _ => None,
    }
}

/// Checks a node's registry, which maps each member to the ID of its data directory. The expected
/// registry is computed by applying the log entries after `index` to `known`, which must be the
/// registry as of that index.
///
/// # Errors
/// If the node's registry differs from the recomputed one.
pub fn check_registry(raft: &Raft, index: u64, known: Option<&Registry>) -> Result<(), String> {
    let mut logged = None;
    for (_, entry) in raft.log().iter_from(index + 1) {
        logged = registry_after(logged.as_ref().or(known), entry).or(logged);
    }
    let (id, used, latest) = (raft.id(), raft.registry(), logged.as_ref().or(known));
    if used == latest {
        return Ok(());
    }
    Err(format!(
        "{id} uses another registry than its log has: {used:?}, not {latest:?}"
    ))
}

/// Checks that the registry contains the data directory identity of every voter.
///
/// # Errors
/// If the registry lacks a voter.
pub fn check_voters(members: &Members, registry: &Registry) -> Result<(), String> {
    match members.voters().find(|&id| !registry.lists(id)) {
        Some(id) => Err(format!("{id} votes, and its directory is not registered")),
        None => Ok(()),
    }
}
