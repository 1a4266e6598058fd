//! Records what happened in one execution. The shared [`Invariants`] check the nodes, their
//! messages and their state machines. This module also checks the results that callers get, and
//! detects reachability goals.

use std::collections::{BTreeMap, BTreeSet};

use biglock::node::{Decided, NodeState, Reply, Undecided};
use biglock::raft::{
    AppendResult, Body, Chunk, HeartbeatRound, ProcessCheck, RoleKind, VoteResult,
};
use biglock::{Message, NodeId, Stored, Term};
use biglock_spec::invariants::{Input, Invariants, Proposal};
use biglock_spec::snapshot_files::SnapshotFiles;
use biglock_spec::state_disk::StateDisk;
use bytes::Bytes;

use super::evidence::Claims;
use crate::harness::Run;

/// The state of the fake disks and network, and a record of what all nodes did in this execution.
#[derive(Clone, Default)]
pub(super) struct Facts {
    /// The votes that were sent, as a map from (term, voter) to candidate.
    pub(super) votes: BTreeMap<(Term, NodeId), NodeId>,
    pub(super) roles: BTreeMap<NodeId, RoleKind>,
    pub(super) claims: BTreeMap<NodeId, Claims>,
    /// The content of each disk.
    pub(super) disks: BTreeMap<NodeId, Stored>,
    /// For each node, the first log index that its disk must retain even if a snapshot covers that
    /// entry (`Batch::keep_from`).
    pub(super) kept: BTreeMap<NodeId, Option<u64>>,
    /// The fake disks of the state machines that persist their own state.
    pub(super) states: BTreeMap<NodeId, StateDisk>,
    /// Whether the nodes that a `Host` starts use lease reads.
    pub(super) leases: bool,
    /// Whether the failure detector is enabled on nodes that a `Host` starts. `questions` holds the
    /// detector's unanswered probes, as (probing node, probe).
    pub(super) checks_processes: bool,
    pub(super) questions: Vec<(NodeId, ProcessCheck)>,
    /// Crashed machines, which send and write nothing.
    pub(super) crashed: BTreeSet<NodeId>,
    /// Nodes whose disk has failed.
    pub(super) failed: BTreeSet<NodeId>,
    /// Per-node counters: `writes` counts disk writes, `heartbeats` counts AppendEntries sent, and
    /// `answers` counts AppendEntries replies addressed to the node.
    pub(super) writes: BTreeMap<NodeId, u64>,
    pub(super) heartbeats: BTreeMap<NodeId, u64>,
    pub(super) answers: BTreeMap<NodeId, u64>,
    /// The number of messages and failure detector probes that were passed to a `ModelWire`.
    pub(super) transmissions: u64,
    /// Each node's snapshot files, and the number of snapshot chunks that the node has sent.
    pub(super) files: BTreeMap<NodeId, (SnapshotFiles, u64)>,
    /// The attempt number in each node's latest pre-vote request.
    pub(super) attempts: BTreeMap<NodeId, u64>,
    /// Nodes whose shutdown has returned.
    pub(super) closed: BTreeSet<NodeId>,
    /// Records the order of teardown: "transport" is appended when a transport is stopped, and
    /// "storage" when a storage is dropped.
    pub(super) released: Vec<&'static str>,
    /// The vote requests that were sent: term, candidate and voter.
    asked: BTreeSet<(Term, NodeId, NodeId)>,
    /// Pairs of sender and receiver whose messages are dropped.
    pub(super) cut: BTreeSet<(NodeId, NodeId)>,
    /// Messages that are queued until the model delivers them; see `World::held`.
    pub(super) held: Vec<Message>,
    /// The number of restarts of each machine.
    pub(super) boots: BTreeMap<NodeId, u64>,
    /// The last index that each node acknowledged in each term.
    pub(super) acked: BTreeMap<(Term, NodeId), u64>,
    /// Commands whose proposers have no result yet.
    pub(super) undecided: BTreeMap<Bytes, usize>,
    /// The commit index of another leader, which the model assumes but does not run. Reads must see
    /// all entries up to this index.
    pub(super) fresh: u64,
    /// The number of times that each node has applied each command.
    pub(super) ran: BTreeMap<(NodeId, Bytes), u64>,
    pub(super) invariants: Invariants,
}

impl Facts {
    /// Asserts that `thread` is not a background thread of a node whose shutdown has returned.
    pub(super) fn check_closed(&self, node: NodeId, thread: &str) {
        let own = [
            "election", "leader", "disk", "apply", "snapshot", "transfer",
        ]
        .contains(&thread);
        assert!(
            !own || !self.closed.contains(&node),
            "{thread} of {node} goes on after the node was shut down"
        );
    }

    /// Whether the instance of `node` with boot count `boot` is still running, that is, the node
    /// has neither crashed nor restarted since.
    pub(super) fn alive(&self, node: NodeId, boot: u64) -> bool {
        !self.crashed.contains(&node) && self.boots.get(&node).copied().unwrap_or(0) == boot
    }

    /// Records that a node acknowledged the log of the leader up to `index`.
    pub(super) fn acknowledge(&mut self, term: Term, node: NodeId, index: u64) {
        let acked = self.acked.entry((term, node)).or_default();
        *acked = index.max(*acked);
    }

    /// Checks the invariants in one of a node's critical sections, and records the reachability
    /// goals for gaining and losing leadership.
    pub(super) fn observe(&mut self, run: &Run, node: NodeId, shared: &NodeState) {
        let raft = &shared.raft;
        let stopped = shared.stopped().is_some();
        self.invariants
            .check_section(raft, stopped, &self.disks[&node]);
        let kind = raft.role().kind();

        let role = self.roles.insert(node, kind);
        match (role == Some(RoleKind::Leader), kind == RoleKind::Leader) {
            (false, true) => run.reached_by_threads("a leader"),
            (true, false) => run.reached_by_threads("a leader steps down"),
            _ => {}
        }
    }

    /// Checks an outgoing message against the specification, and records it.
    pub(super) fn send(&mut self, run: &Run, message: &Message) {
        let Message {
            from,
            to,
            term,
            ref body,
        } = *message;
        assert!(
            !self.failed.contains(&from),
            "{from} says something after its disk has failed"
        );
        let stored = self.disks[&from].hard_state.term;
        self.invariants.check_send(message, stored);
        self.transmissions += 1;
        match body.inner() {
            Body::PreVote { attempt, .. } => {
                self.attempts.insert(from, *attempt);
            }
            Body::AppendReply { answer, .. } => {
                *self.answers.entry(to).or_default() += 1;
                if let AppendResult::Matched(index) = *answer {
                    self.acknowledge(term, from, index);
                }
            }
            Body::VoteReply {
                answer: VoteResult::Granted,
            } => {
                self.votes.insert((term, from), to);
            }
            Body::RequestVote { .. } => {
                self.votes.insert((term, from), from);
                if !self.asked.insert((term, from, to)) {
                    run.reached_by_threads("asked again");
                }
            }
            Body::AppendEntries { .. } => {
                *self.heartbeats.entry(from).or_default() += 1;
            }
            Body::InstallSnapshot { chunk, .. } => self.check_chunk(from, chunk),
            _ => {}
        }
    }

    /// Asserts that an outgoing chunk matches the sender's snapshot file, and counts the chunk.
    fn check_chunk(&mut self, from: NodeId, chunk: &Chunk) {
        if let Some((files, sent)) = self.files.get_mut(&from)
            && !chunk.bytes.is_empty()
        {
            let whole = files.data(chunk.last);
            let whole = whole.expect("a snapshot that is sent is complete");
            let at = usize::try_from(chunk.offset).expect("models have small snapshots");
            assert!(
                whole[at..].starts_with(&chunk.bytes),
                "{from} sends other data than its snapshot {:?} has",
                chunk.last
            );
            *sent += 1;
        }
    }

    /// The last index that is known to be committed.
    pub(super) fn known_committed(&self) -> u64 {
        self.fresh.max(self.invariants.highest_commit())
    }

    /// The highest term in which `voter` has voted. It must reject requests from any earlier term.
    pub(super) fn left_for(&self, voter: NodeId) -> Term {
        let terms = self.votes.keys().filter(|(_, of)| *of == voter);
        terms.map(|(term, _)| *term).max().unwrap_or_default()
    }

    /// Simulates node 2 as a follower, and returns its reply to `request`. Returns `None` unless
    /// the request is an AppendEntries for node 2.
    pub(super) fn answer(&mut self, request: &Message) -> Option<Message> {
        let Message { from, to, term, .. } = *request;
        if to != NodeId(2) {
            return None;
        }
        let left_for = self.left_for(to);
        let body = match request.body {
            // Do not echo the request's heartbeat round number. This rejection carries a later
            // term, so the number could be mistaken for an ack of an unrelated heartbeat in that
            // term.
            Body::AppendEntries { .. } if left_for > term => Body::AppendReply {
                beat: HeartbeatRound::default(),
                answer: AppendResult::Stale,
            },
            Body::AppendEntries {
                prev,
                ref entries,
                beat,
                ..
            } => {
                let matched = prev.index + entries.len() as u64;
                self.acknowledge(term, to, matched);
                let answer = AppendResult::Matched(matched);
                Body::AppendReply { beat, answer }
            }
            _ => return None,
        };
        Some(Message {
            from: to,
            to: from,
            term: term.max(left_for),
            body,
        })
    }

    /// Records that a caller proposed this command and waits for the result.
    pub(super) fn proposed(&mut self, command: Bytes) {
        *self.undecided.entry(command).or_default() += 1;
    }

    /// Stops expecting a result for `command`, because it was refused or its result has arrived.
    pub(super) fn refused(&mut self, command: &Bytes) {
        match self.undecided.get_mut(command) {
            Some(many) if *many > 1 => *many -= 1,
            Some(_) => {
                self.undecided.remove(command);
            }
            None => panic!("{command:?} is decided twice"),
        }
    }

    /// Checks the result that the proposer of a command got.
    pub(super) fn decided(&mut self, run: &Run, command: &Bytes, what: &Decided) {
        self.refused(command);
        let proposal = Proposal::Command(command.clone());
        match what {
            Ok(reply) => {
                run.reached_by_threads("committed");
                assert!(
                    self.invariants.is_committed(&proposal)
                        && *reply == Reply::Command(command.clone()),
                    "the proposer of {command:?} was told {reply:?}, and it is not what is committed"
                );
            }
            Err(Undecided::Lost) => {
                run.reached_by_threads("lost");
                self.invariants.report_lost(proposal);
            }
            Err(Undecided::Unknown) => run.reached_by_threads("unknown"),
            Err(_) => run.reached_by_threads("stopped while it waited"),
        }
    }

    /// Checks that `node` may apply `command` at `index`, and counts it. `last` is the index of the
    /// previous command that its state machine applied.
    pub(super) fn applies(&mut self, node: NodeId, last: u64, index: u64, command: &[u8]) {
        self.invariants
            .check_apply(node, last, index, Input::Command(command));
        let ran = (node, Bytes::copy_from_slice(command));
        *self.ran.entry(ran).or_default() += 1;
    }
}
