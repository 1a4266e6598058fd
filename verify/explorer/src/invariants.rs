//! Checks cluster-wide properties, such as state machine safety and linearizable reads, and detects
//! which reachability assertions (goals) a step satisfies. The rules of Raft itself are checked by
//! [`Cluster`](biglock_spec::Cluster).
//!
//! These checks need a cluster-wide `History` of committed entries and pending reads. Each node's
//! own history is in [`machine::Past`].

use biglock::Message;
use biglock::raft::{Body, NodeId, Raft, Role, RoleKind, Term};
use biglock_spec::invariants::check_read;

use super::Bounds;
use super::canonical_name::FIRST_NODE;
use super::event::{Action, Event, Outcome, bit};
use super::machine;
use super::replica::Replica;
use super::setup::Setup;
use super::summary::{self, MessageSummary, NodeSummary};

/// The situations (*goals*) that a search can be required to reach. There can be at most 64,
/// because a set of goals is stored as a `u64` bit mask.
pub const GOALS: &[&str] = &[
    "a leader",
    "a leader of a later term",
    "a leader is deposed",
    "a leader is deposed with an uncommitted tail",
    "a leader gives up",
    "a crash",
    "a leader crashes with an uncommitted tail",
    "a node crashes between a write and its report",
    "a command is proposed",
    "a request is sent again",
    "a request is not run again",
    "an entry is committed",
    "an uncommitted entry is truncated",
    "an entry that a majority had is truncated",
    "a change of the members is rolled back",
    "the members change",
    "a member is gone",
    "a snapshot is taken",
    "a snapshot is installed",
    "a snapshot is installed over a conflicting log",
    "a snapshot is installed and a tail stays",
    "a transfer begins",
    "a node receives a request to campaign",
    "an answer of an earlier term arrives at a leader",
    "a vote of an earlier term arrives at a candidate",
    "a split vote",
    "a vote is refused",
    "a pre-vote is refused",
    "a stale leader is asked to read",
    "a leader is deposed during a read",
    "a read is answered",
    "a read is answered by another node",
    "a leader is taken for ended",
    "a lease is valid",
    "a lease expires",
    "a node restarts during a lease",
    "a message of another cluster arrives",
    "the members change while a snapshot is restored",
    "a registry is applied",
    "a snapshot is obsolete when it is saved",
    "entries are read from the disk",
    "entries are removed while they are read",
    "a term ends while entries are read",
    "a snapshot is obsolete when it has arrived",
    "a term ends while a chunk is stored",
    "a vote arrives before the candidate's own is durable",
    "a node stands again in a term that it lost in a crash",
    "a successor passes its turn",
    "a leader is elected after a commit",
    "a leader that gave up is asked for its vote in that term",
    "a node restarts with a part of a snapshot",
    "a snapshot arrives in chunks",
    "a snapshot replaces a longer log with an uncommitted change of the members",
    "a node campaigns with the members of its snapshot",
    "two nodes have different uncommitted changes of the members",
    "a node without its data directory is asked for its vote",
    "a transfer is given up",
    "the vote request of a transfer arrives after its election",
    "a request is sent again to a later leader",
    "a request is not run again after a snapshot",
    "an entry is acknowledged that the leader still writes",
    "a leader with leases gets a reply of a node without",
    "a read is answered by a lease",
    "a snapshot is installed during a pre-vote",
];

/// For a reply, returns the role that the requesting node had when it sent the request. For
/// example, a `VoteReply` answers a candidate.
pub fn asked_as(message: &Message) -> Option<RoleKind> {
    match message.body.inner() {
        Body::PreVoteReply { .. } => Some(RoleKind::PreCandidate),
        Body::VoteReply { .. } => Some(RoleKind::Candidate),
        Body::AppendReply { .. } | Body::SnapshotReply { .. } => Some(RoleKind::Leader),
        _ => None,
    }
}

/// Detects a stale reply that the receiver could mistake for a current one: the request was sent in
/// an earlier term, but the receiver now has the same role again (candidate or leader). Returns the
/// name of that situation in `GOALS`.
pub fn late_answer(message: &Message, receiver: &Raft) -> Option<&'static str> {
    let role = receiver.role().kind();
    if message.term >= receiver.term() || asked_as(message) != Some(role) {
        return None;
    }
    match role {
        RoleKind::Candidate => Some("a vote of an earlier term arrives at a candidate"),
        RoleKind::Leader => Some("an answer of an earlier term arrives at a leader"),
        _ => None,
    }
}

/// What a search state remembers about its past, to check invariants and enforce the bounds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// The committed entries, from entry 1 on.
    pub committed: Vec<Committed>,
    /// How many events of each bounded kind have occurred so far.
    pub used: Bounds,
    /// The reads that have started but not completed.
    pub reads: Vec<Reading>,
}

/// An entry that was committed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Committed {
    /// The entry's term and hash.
    pub entry: (Term, u64),
    /// The term in which the entry was first committed.
    pub by: Term,
    /// The expected state of the state machine after applying the entry.
    pub state: Replica,
}

/// A read that has started but not completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Reading {
    id: u64,
    /// The highest committed index when the read began. The read must see at least this entry.
    since: u64,
    node: NodeId,
}

/// One step, and everything that is needed to check it.
pub struct Transition<'a> {
    /// The event.
    pub action: Action,
    /// The affected node before the step.
    pub old: &'a NodeSummary,
    /// The affected node after the step.
    pub new: &'a NodeSummary,
    /// The effects of the step.
    pub outcome: &'a Outcome,
    /// The other nodes.
    pub others: &'a [&'a NodeSummary],
    /// Looks up a message by its interned ID.
    pub told: &'a dyn Fn(u32) -> &'a MessageSummary,
    /// The IDs of the messages that this step added to the network.
    pub fresh: &'a [u32],
    /// The history before the step.
    pub history: &'a History,
}

impl Transition<'_> {
    /// Checks the step. Returns the updated history (`None` if unchanged), and a bit mask of the
    /// situations in `GOALS` that the step reached.
    ///
    /// # Errors
    /// If the step violates a property. The error describes the property.
    pub fn judge(&self) -> Result<(Option<History>, u64), String> {
        let mut history = None;
        let mut reached = 0;
        self.count(&mut history);
        self.note_messages(&mut reached);
        self.commit(&mut history)?;
        self.read(&mut history, &mut reached)?;
        self.notice(&mut reached);
        Ok((history, reached))
    }

    /// Checks lease safety: while a leader's lease is valid, no majority may be free to elect a
    /// different leader. Returns a bit mask of the situations in `GOALS` that the step reached.
    pub(super) fn leases(&self, setup: &Setup) -> Result<u64, String> {
        let time = |node: &NodeSummary| node.machine.time(Some(setup));
        let (now, mut reached) = (time(self.new), 0);
        let all = self
            .others
            .iter()
            .chain([&self.new])
            .map(|node| &node.machine.raft);
        for leader in all.clone().filter(|raft| raft.holds_lease(now)) {
            let is_free = |raft: &&Raft| {
                !raft.ignores_candidates(now)
                    || raft
                        .election_deadline()
                        .is_some_and(|deadline| deadline <= now)
                    || raft.term() > leader.term() && raft.hard_state().voted_for.is_some()
            };
            let free = all.clone().filter(is_free).map(Raft::id).collect();
            if leader.members().are_majority(&free) {
                return Err(format!(
                    "{} has a lease, and a majority is free to elect another leader",
                    leader.id()
                ));
            }
            reached |= bit("a lease is valid");
            if let Event::Crash(_) = self.action.event {
                reached |= bit("a node restarts during a lease");
            }
        }
        let old = &self.old.machine.raft;
        if old.holds_lease(time(self.old)) && !old.holds_lease(now) {
            reached |= bit("a lease expires");
        }
        Ok(reached)
    }

    fn id(&self) -> NodeId {
        NodeId(FIRST_NODE + u64::from(self.action.node))
    }

    fn edit<'h>(&self, history: &'h mut Option<History>) -> &'h mut History {
        history.get_or_insert_with(|| self.history.clone())
    }

    /// Increments the history's counter for this kind of event, so that the search can enforce the
    /// limits in `Bounds`. Some kinds of event have no such counter.
    fn count(&self, history: &mut Option<History>) {
        let which: fn(&mut Bounds) -> &mut u8 = match self.action.event {
            Event::Campaign => |used| &mut used.campaigns,
            Event::Propose => |used| &mut used.proposals,
            Event::Call => |used| &mut used.calls,
            Event::GiveUp => |used| &mut used.give_ups,
            Event::Crash(_) => |used| &mut used.crashes,
            Event::Snapshot => |used| &mut used.snapshots,
            event if event.background(&self.old.machine).is_some() => return,
            Event::Change(_) => |used| &mut used.changes,
            Event::Transfer(_) => |used| &mut used.transfers,
            Event::Read => |used| &mut used.reads,
            Event::Retry => |used| &mut used.retries,
            Event::WrongReport => |used| &mut used.wrong_reports,
            _ => return,
        };
        *which(&mut self.edit(history).used) += 1;
    }

    /// Looks for reachability goals, such as a refused vote, in the messages that this step sent.
    /// Sets a bit in `reached` for each goal found.
    fn note_messages(&self, reached: &mut u64) {
        for &number in self.fresh {
            let summary = (self.told)(number);
            *reached |= match summary.message.body.inner() {
                Body::VoteReply { .. } if summary.refuses => bit("a vote is refused"),
                Body::PreVoteReply { .. } if summary.refuses => bit("a pre-vote is refused"),
                Body::TimeoutNow => bit("a node receives a request to campaign"),
                _ => 0,
            };
        }
    }

    /// Adds newly committed entries to the history. Then checks that the node's state machine and
    /// its snapshot each equal the result of applying the committed entries that they cover.
    fn commit(&self, history: &mut Option<History>) -> Result<(), String> {
        let new = self.new;
        let id = self.id();
        for index in self.history.committed.len() as u64 + 1..=new.commit {
            let known = &history.as_ref().unwrap_or(self.history).committed;
            let log = if index > new.gone {
                new.machine.raft.log()
            } else {
                &new.machine.disk.log
            };
            let entry = log
                .get(index)
                .map(summary::fingerprint)
                .ok_or("what is committed is in the log")?;
            let mut state = known
                .last()
                .map_or_else(Replica::new, |known| known.state.clone());
            state.apply(log, index, index)?;
            self.edit(history).committed.push(Committed {
                entry,
                by: new.term,
                state,
            });
        }
        let known = &history.as_ref().unwrap_or(self.history).committed;
        let nothing = Replica::new();
        let state_at = |index: u64| match index {
            0 => Some(&nothing),
            _ => known.get(index as usize - 1).map(|known| &known.state),
        };
        let applied = new.machine.raft.applied();
        if state_at(applied) != Some(&new.machine.state) {
            return Err(format!(
                "{id} has another state after entry {applied} (state machine safety)"
            ));
        }
        if let Some(snapshot) = new.machine.raft.snapshot() {
            let place = machine::place(snapshot.last);
            let whole = new.machine.files.whole(snapshot);
            if state_at(snapshot.last.index) != Some(&Replica::restore(&whole)?) {
                return Err(format!(
                    "{id} has a snapshot of another state after {place}"
                ));
            }
            if new.machine.raft.snapshot_bytes() != whole.data.len() as u64 {
                return Err(format!(
                    "{id} has a wrong length for its snapshot after {place}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that reads are linearizable: they include everything that was committed when they
    /// began.
    fn read(&self, history: &mut Option<History>, reached: &mut u64) -> Result<(), String> {
        let node = self.id();
        if let Event::Crash(_) = self.action.event
            && !self.history.reads.is_empty()
        {
            self.edit(history).reads.retain(|read| read.node != node);
        }
        if let Some(id) = self.outcome.read {
            let since = self.history.committed.len() as u64;
            self.edit(history).reads.push(Reading { id, since, node });
            let stale = self.history.committed.iter().any(|c| c.by > self.new.term);
            if self.new.leads && stale {
                *reached |= bit("a stale leader is asked to read");
            }
        }
        if self.old.leads && !self.new.leads && self.history.reads.iter().any(|r| r.node == node) {
            *reached |= bit("a leader is deposed during a read");
        }
        for &(id, index) in &self.outcome.answers {
            let reads = &mut self.edit(history).reads;
            let Some(at) = reads
                .iter()
                .position(|read| read.node == node && read.id == id)
            else {
                return Err(format!("{node} answers a read that no caller began"));
            };
            let read = reads.remove(at);
            if let Some(index) = index {
                check_read(node, index, read.since)?;
                *reached |= bit("a read is answered");
                if self.outcome.read == Some(id) && self.new.machine.raft.settings().lease.is_some()
                {
                    *reached |= bit("a read is answered by a lease");
                }
                if !self.new.leads {
                    *reached |= bit("a read is answered by another node");
                }
            }
        }
        Ok(())
    }

    /// Detects the situations in `GOALS` that involve several nodes, such as a split vote, and sets
    /// their bits in `reached`.
    fn notice(&self, reached: &mut u64) {
        let new = self.new;
        let rival = |other: &&&NodeSummary| other.lost && other.term == new.term;
        if new.lost && self.others.iter().any(|other| rival(&other)) {
            *reached |= bit("a split vote");
        }
        if new.leads && !self.old.leads && !self.history.committed.is_empty() {
            *reached |= bit("a leader is elected after a commit");
        }
        if self.outcome.reached & bit("the members change") != 0 {
            let changes = |raft: &Raft| raft.members_since() > raft.commit();
            let mut others = self.others.iter().map(|other| &other.machine.raft);
            if others.any(|raft| changes(raft) && raft.members() != new.machine.raft.members()) {
                *reached |= bit("two nodes have different uncommitted changes of the members");
            }
        }
        if self.outcome.reached & bit("an uncommitted entry is truncated") != 0 {
            let majority = self.others.len().div_ceil(2) + 1;
            let indexes = self.old.gone + 1..=self.old.last();
            let gone = indexes.filter(|&index| self.old.entry(index) != new.entry(index));
            for index in gone {
                let has = |other: &&&NodeSummary| other.entry(index) == self.old.entry(index);
                if self.others.iter().filter(has).count() + 1 >= majority {
                    *reached |= bit("an entry that a majority had is truncated");
                }
            }
        }
        if let Role::Follower(following) = new.machine.raft.role()
            && following.gave_up == Some(biglock::raft::GaveUp::Removed)
            && self.old.leads
        {
            *reached |= bit("a member is gone");
        }
    }
}
