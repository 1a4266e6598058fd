//! Models one node as the real `Raft` state machine plus a disk, and applies inputs to it.
//!
//! This file checks only properties of a single node and its messages. Cluster-wide properties are
//! checked in the `invariants` module.

mod goals;
mod start;
mod work;

use biglock::node::{Mark, Recorder, TracedState};
use biglock::raft::{
    Ballot, Body, Change, Checkpoint, HardState, Members, NodeId, Payload, Position, Raft,
    ReadAnswer, Role, Settings, Snapshot, SnapshotHead, StepContext, Term, Verdict, VoteResult,
    Write,
};
use biglock::{Message, Stored, Time};
use biglock_spec::{is_on_disk, uses_latest_members};
use bytes::Bytes;

pub use self::start::{first_disk, initial_members};
pub(super) use self::work::Host;
use super::canonical_name::{FIRST_NODE, LATE, NOW};
use super::event::Background;
use super::replica::{self, Replica};
use super::setup::Setup;
use super::snapshot_disk::SnapshotDisk;
use super::{Order, invariants, step_rules};

/// A node with its disk and state machine.
#[derive(Clone, Debug)]
pub struct Machine {
    /// The node's protocol state.
    pub raft: Raft,
    /// The contents of the node's disk.
    pub disk: Stored,
    /// The disk write in progress, if any.
    pub write: Option<Write>,
    /// The node's replicated state machine.
    pub state: Replica,
    /// The snapshot files on the node's disk.
    pub files: SnapshotDisk,
    /// How many heartbeat rounds the node has sent as leader of the current term.
    pub beats: u8,
    /// How many times the node has restarted. The count serves only to make read IDs differ after a
    /// restart, so it stays zero if the search allows no reads.
    pub lives: u8,
    /// The checker's record of what the node has done, across restarts. The node cannot see it.
    pub past: Past,
}

/// A record of a node's past terms, votes and leaderships, which is hashed with the node's state.
///
/// The search merges paths that reach the same state, and continues only one of them. But whether a
/// later step is legal can depend on the path: a node may have sent a vote and then forgotten it.
/// Hashing this record keeps such paths apart, so that each is checked against the specification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Past {
    /// The latest term in which the node sent a message.
    pub spoke: Term,
    /// The term and candidate of the latest vote that the node sent.
    pub vote: Option<(Term, NodeId)>,
    /// The terms in which the node was leader.
    pub led: Vec<Term>,
}

/// An input of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input<'a> {
    /// A message arrives.
    Receive {
        /// The message.
        message: &'a Message,
        /// If true, the message arrives so late that the node's last contact with a leader no
        /// longer counts as recent.
        late: bool,
    },
    /// The node's election timeout fires.
    Campaign,
    /// The node's election thread counts the votes.
    Count,
    /// Heartbeats are due.
    Beat,
    /// The leader's heartbeat timer fires after a long silence. The leader then abandons any
    /// leadership transfer, or steps down if check-quorum finds no majority.
    GiveUp,
    /// A client proposes a command.
    Propose,
    /// The client that has a session sends or retries its request.
    Call,
    /// The current write becomes durable.
    Written,
    /// The node crashes and restarts.
    Crash {
        /// Whether the write in progress reached the disk before the crash.
        torn: bool,
    },
    /// The node takes a snapshot.
    Snapshot,
    /// The node starts a membership change.
    Change(&'a Change),
    /// The node starts a leadership transfer.
    Transfer(NodeId),
    /// A client reads.
    Read,
    /// The node retries its read requests.
    Retry,
    /// The failure detector wrongly tells the node that its leader has exited.
    WrongReport,
}

/// The result of one critical section, in the form that the specification checks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Section {
    /// Whether the node has just started.
    pub starts: bool,
    /// The node's state after the critical section.
    pub now: TracedState,
    /// The entries that the critical section added to the log.
    pub entries: Vec<Mark>,
}

/// The result of applying one input to a node.
pub struct Stepped {
    /// The node's state after the input.
    pub machine: Machine,
    /// The messages that the node sent.
    pub sent: Vec<Message>,
    /// The reads that the node completed.
    pub answers: Vec<ReadAnswer>,
    /// The ID of the read that the input started, if any.
    pub read: Option<u64>,
    /// The reachability goals that the step reached.
    pub reached: Vec<&'static str>,
    /// The critical sections that changed something that the specification can see.
    pub sections: Vec<Section>,
}

fn at(now: Time) -> StepContext {
    StepContext { now, random: 0 }
}

/// The attempt number that the explorer gives to every pre-vote. A real node uses a new number each
/// time, to ignore replies to its earlier pre-votes. In the explorer, the number is fixed, so a
/// node also counts such stale replies. The safety properties must still hold, because a pre-vote
/// promises nothing.
const ATTEMPT: u64 = 2000;

impl Machine {
    /// The index of the node.
    pub fn nth(&self) -> usize {
        (self.raft.id().0 - FIRST_NODE) as usize
    }

    pub(super) fn is_slow(&self, setup: Option<&Setup>) -> bool {
        setup.is_some_and(|setup| setup.slow.contains(&(self.nth() as u8)))
    }

    pub(super) fn time(&self, setup: Option<&Setup>) -> Time {
        setup
            .zip(self.host())
            .map_or(NOW, |(setup, host)| setup.time(host.ticks))
    }

    /// Whether the node is a leader.
    pub fn leads(&self) -> bool {
        matches!(self.raft.role(), Role::Leader(_))
    }

    /// Whether the node has enough votes to win its current election or pre-vote.
    pub fn has_won(&self) -> bool {
        self.raft.standing() == Some(Verdict::Won)
    }

    /// Whether the node could take a snapshot now.
    pub fn could_snapshot(&self) -> bool {
        let held = self.raft.snapshot().map_or(0, |s| s.last.index);
        self.raft.applied() > held
            && self.host().is_none_or(Host::can_freeze)
            && !self.raft.snapshot_would_collide()
            && self.raft.knows_members()
            && self.raft.snapshot_head(self.raft.applied()).is_some()
    }

    /// Applies an input to a copy of the node, and returns the new state and the outputs.
    ///
    /// # Errors
    /// If the step violates a property. The error describes the property.
    pub fn step(&self, order: &Order, input: Input<'_>) -> Result<Stepped, String> {
        self.step_with(order, input, LATE)
    }

    /// Like `step`, but delivers a delayed message (`Input::Receive` with `late` set) at
    /// `late_time` instead of at the default time `LATE`.
    pub(super) fn step_with(
        &self,
        order: &Order,
        input: Input<'_>,
        late_time: Time,
    ) -> Result<Stepped, String> {
        if let Input::Crash { torn } = input {
            return self.crash(order, torn);
        }
        let received = match input {
            Input::Receive { message, .. } => Some(message),
            _ => None,
        };
        self.run(order, received, |step| step.input(input, late_time))
    }

    /// Like `step`, but for a `Background` event, such as a background thread finishing its job. If
    /// the event is `Background::Strays`, the node receives `strays`: messages from another
    /// cluster.
    pub(super) fn background(
        &self,
        order: &Order,
        event: Background,
        strays: &[Message],
    ) -> Result<Stepped, String> {
        self.run(order, None, |step| {
            step.background(event, strays).map(|()| None)
        })
    }

    fn run(
        &self,
        order: &Order,
        received: Option<&Message>,
        input: impl FnOnce(&mut Step<'_>) -> Result<Option<u64>, String>,
    ) -> Result<Stepped, String> {
        let setup = self.host().and_then(|_| order.setup());
        let mut step = Step {
            order,
            old: &self.raft,
            now: self.time(setup),
            arrival: self.time(setup),
            slow: self.is_slow(setup),
            checkpoint: Checkpoint::of(&self.raft),
            machine: self.clone(),
            reached: Vec::new(),
            recorded: Sections::of(&self.raft),
            chunks: Vec::new(),
        };
        let read = input(&mut step)?;
        step.settle()?;
        step.compare(self, received.map(|message| message.body.inner()));
        if let Some(message) = received {
            step.note_arrival(message);
        }
        let raft = &step.machine.raft;
        uses_latest_members(raft)
            .and_then(|()| is_on_disk(raft, &step.machine.disk))
            .map_err(|refused| refused.to_string())?;
        let Step {
            mut machine,
            reached,
            recorded,
            chunks,
            arrival,
            ..
        } = step;
        if !machine.leads() {
            machine.beats = 0;
        }
        let mut sent = machine.raft.take_messages();
        sent.extend(chunks);
        match setup {
            Some(setup) => step_rules::uses_latest_registry(&machine, setup)?,
            None => machine.files.tidy(&machine.raft),
        }
        for message in &sent {
            step_rules::sent(&machine.raft, arrival, message)?;
            if let Some(request) = received {
                step_rules::replied(&self.raft, arrival, request, message)?;
            }
            machine.note(message);
        }
        let term = machine.raft.term();
        if machine.leads() && !machine.past.led.contains(&term) {
            machine.past.led.push(term);
        }
        let answers = machine.raft.take_reads();
        Ok(Stepped {
            machine,
            sent,
            answers,
            read,
            reached,
            sections: recorded.sections,
        })
    }

    fn crash(&self, order: &Order, torn: bool) -> Result<Stepped, String> {
        let mut disk = self.disk.clone();
        if let Some(write) = self.write.as_ref().filter(|_| torn) {
            disk.apply(write.batch.clone());
        }
        // The restart count (`lives`) serves only to make read IDs differ after a restart, so
        // increment it only if the search allows reads.
        let lives = self.lives + u8::from(order.bounds.reads > 0);
        let mut machine = Machine::start_with(order, self.nth(), disk, self.files.clone(), lives);
        machine.past = self.past.clone();
        let mut sections = vec![machine.beginning()];
        Checkpoint::start(&machine.raft)?;
        if machine.host().is_some() {
            let started = machine.run(order, None, |_| Ok(None))?;
            sections.extend(started.sections);
            machine = started.machine;
        } else {
            machine.apply()?;
        }
        uses_latest_members(&machine.raft).map_err(|refused| refused.to_string())?;
        let uncommitted = machine.raft.log().last().index > self.raft.commit();
        let mut reached = vec!["a crash"];
        if self.leads() && uncommitted {
            reached.push("a leader crashes with an uncommitted tail");
        }
        if machine.raft.snapshot_received().is_some() {
            reached.push("a node restarts with a part of a snapshot");
        }
        if torn {
            reached.push("a node crashes between a write and its report");
        }
        Ok(Stepped {
            machine,
            sent: Vec::new(),
            answers: Vec::new(),
            read: None,
            reached,
            sections,
        })
    }

    /// Describes the state of a node that has just started, for the specification.
    pub fn beginning(&self) -> Section {
        let note = Recorder::default().note("", "", &self.raft, false);
        Section {
            starts: true,
            entries: note.marks(),
            now: note.now,
        }
    }

    /// Applies the committed entries. Returns true if a duplicate client request was skipped.
    fn apply(&mut self) -> Result<bool, String> {
        let (raft, state) = (&mut self.raft, &mut self.state);
        let mut from = raft.applied() + 1;
        if let Some(snapshot) = raft.snapshot()
            && raft.applied() < snapshot.last.index
        {
            *state = Replica::restore(&self.files.whole(snapshot))?;
            from = snapshot.last.index + 1;
        }
        let mut known = false;
        if from <= raft.commit() {
            known = state.apply(raft.log(), from, raft.commit())?;
        }
        raft.set_applied(raft.commit());
        Ok(known)
    }

    /// Records an outgoing message's term and vote in the node's history.
    fn note(&mut self, message: &Message) {
        self.past.spoke = self.past.spoke.max(message.term);
        if let Some(vote) = vote(message) {
            self.past.vote = Some((message.term, vote));
        }
    }
}

/// The candidate for which the sender of this message has voted. A vote request counts as the
/// sender's vote for itself.
pub fn vote(message: &Message) -> Option<NodeId> {
    match message.body.inner() {
        Body::RequestVote { .. } => Some(message.from),
        Body::VoteReply {
            answer: VoteResult::Granted,
        } => Some(message.to),
        _ => None,
    }
}

struct Step<'a> {
    order: &'a Order,
    /// The node before the step.
    old: &'a Raft,
    now: Time,
    /// The time at which this step's message arrives, normally `now`. To simulate a node that has
    /// not heard from a leader recently, the arrival can be postponed to [`LATE`] or later.
    arrival: Time,
    /// Whether the node's disk writes and background jobs complete in later steps of the search,
    /// rather than within this step.
    slow: bool,
    checkpoint: Checkpoint,
    machine: Machine,
    reached: Vec<&'static str>,
    recorded: Sections,
    /// The snapshot chunks that the node sends in this step.
    chunks: Vec<Message>,
}

/// Collects the results of critical sections.
struct Sections {
    recorder: Recorder,
    last: TracedState,
    sections: Vec<Section>,
}

impl Sections {
    fn of(raft: &Raft) -> Sections {
        let mut recorder = Recorder::default();
        let last = recorder.note("", "", raft, false).now;
        Sections {
            recorder,
            last,
            sections: Vec::new(),
        }
    }

    fn record(&mut self, raft: &Raft) {
        let note = self.recorder.note("", "", raft, false);
        if note.now != self.last {
            self.last = note.now.clone();
            self.sections.push(Section {
                starts: false,
                entries: note.marks(),
                now: note.now,
            });
        }
    }
}

impl Step<'_> {
    /// Runs one critical section and checks the node after it.
    fn section<R>(&mut self, section: impl FnOnce(&mut Raft) -> R) -> Result<R, String> {
        let raft = &mut self.machine.raft;
        let before = raft.before();
        let result = section(raft);
        raft.check_transition(&before)?;
        raft.check_invariants()?;
        self.checkpoint.advance(raft)?;
        self.recorded.record(raft);
        Ok(result)
    }

    fn input(&mut self, input: Input<'_>, late_time: Time) -> Result<Option<u64>, String> {
        let now = self.now;
        match input {
            Input::Receive { message, late } => {
                let now = if late { now.max(late_time) } else { now };
                self.arrival = now;
                if !late
                    && self.machine.host().is_some()
                    && let Some(why) = self.old.contradiction(message)
                {
                    return Err(format!("a correct message counts as impossible: {why}"));
                }
                self.reached
                    .extend(invariants::late_answer(message, &self.machine.raft));
                self.section(|raft| raft.receive(at(now), message.clone()))?;
                step_rules::received(self.old, &self.machine.raft, now, message)?;
            }
            Input::Campaign => {
                let begin = StepContext {
                    now: self.now,
                    random: ATTEMPT,
                };
                // Discard the returned `Ballot`: search states must be cloneable, and a `Ballot` is
                // not. `Step::count` recreates the ballot when it counts the votes.
                let _ = self.section(|raft| raft.campaign(begin))?;
            }
            Input::Count => self.count()?,
            Input::Beat => {
                self.section(|raft| raft.heartbeat(at(now)))?;
                self.machine.beats = self.machine.beats.saturating_add(1);
            }
            Input::GiveUp => self.section(|raft| raft.heartbeat(at(LATE)))?,
            Input::Propose => {
                // Use an empty command, which fits even the lowest message size limit.
                let command = Payload::Command(Bytes::new());
                if self.section(|raft| raft.propose(at(now), command))?.is_ok() {
                    self.reached.push("a command is proposed");
                }
            }
            Input::Call => {
                let mut log = self.old.log().iter().map(|(_, entry)| entry);
                let first = log.find(|entry| entry.payload == replica::call());
                if self
                    .section(|raft| raft.propose(at(now), replica::call()))?
                    .is_ok()
                    && let Some(first) = first
                {
                    self.reached.push("a request is sent again");
                    if first.term < self.old.term() {
                        self.reached
                            .push("a request is sent again to a later leader");
                    }
                }
            }
            Input::Written => {
                let write = self.machine.write.take().expect("one is under way");
                self.machine.store(write.batch)?;
                self.section(|raft| raft.written(write.id))?;
            }
            Input::Crash { .. } => unreachable!("it ends what this is about"),
            Input::Snapshot => {
                let raft = &self.machine.raft;
                let (last, time, members) = raft
                    .snapshot_head(raft.applied())
                    .ok_or("a node cannot take a snapshot of its applied state")?;
                let data = Bytes::new();
                let head = Snapshot {
                    last,
                    time,
                    members,
                    data,
                };
                let snapshot = self.machine.state.save(head);
                self.take_snapshot(snapshot)?;
                self.reached.push("a snapshot is taken");
            }
            Input::Change(change) => {
                if self
                    .section(|raft| raft.change_members(at(now), change))?
                    .is_ok()
                {
                    self.reached.push("the members change");
                }
            }
            Input::Transfer(to) => {
                if self.section(|raft| raft.transfer(at(now), to))?.is_ok() {
                    self.reached.push("a transfer begins");
                }
            }
            Input::Read => {
                let read = self.section(|raft| raft.read(at(now)))?;
                return Ok(read.ok().map(|read| read.0));
            }
            // The explorer's clock has two values, `NOW` and `LATE`, and the read request may have
            // been sent at either. Retry at `LATE`, so that the retry is due in both cases.
            Input::Retry => self.section(|raft| raft.retry(at(LATE)))?,
            Input::WrongReport => {
                let ended = self.section(|raft| {
                    let check = raft.check_process(at(now));
                    check.is_some_and(|check| raft.process_ended(at(now), check))
                });
                if ended? {
                    self.reached.push("a leader is taken for ended");
                }
            }
        }
        Ok(None)
    }

    fn take_snapshot(&mut self, snapshot: Snapshot) -> Result<(), String> {
        if self.machine.host().is_some() {
            return self.freeze(snapshot);
        }
        if !self.order.snapshot_files {
            return self.section(|raft| raft.compact(snapshot)).map(|_| ());
        }
        let length = snapshot.data.len() as u64;
        self.machine.files.add(snapshot.last, snapshot.data);
        let head = self.section(Raft::begin_snapshot)?;
        let head = head.ok_or("a snapshot that was possible is not")?;
        self.section(|raft| raft.compact_stored(SnapshotHead { length, ..head }))
    }

    /// Does the node's pending snapshot I/O: reads outgoing chunks from disk, and writes received
    /// chunks to disk. Returns whether any chunk was read or written.
    fn move_chunks(&mut self) -> Result<bool, String> {
        let to_send = self.machine.raft.take_chunks_to_send();
        let to_store = self.machine.raft.take_chunks_to_store();
        let none = to_send.is_empty() && to_store.is_empty();
        for chunk in to_send {
            self.chunks.push(self.machine.files.read(chunk)?);
        }
        for chunk in to_store {
            self.machine.files.write(&chunk)?;
            self.section(|raft| raft.chunk_stored(&chunk.so_far, chunk.bytes.len()))?;
        }
        Ok(!none)
    }

    /// Runs the work that an input has triggered: counting votes, writing to disk and applying
    /// entries. Work that is configured as slow stays pending, and completes in a later step.
    fn settle(&mut self) -> Result<(), String> {
        loop {
            if self.machine.has_won() && !self.order.slow_count {
                self.count()?;
                continue;
            }
            if self.machine.host().is_none() && self.move_chunks()? {
                continue;
            }
            if self.machine.write.is_none() && !self.machine.raft.is_durable() {
                self.machine.write = self.section(Raft::take_write)?;
                if let Some(write) = &self.machine.write
                    && !(self.order.slow_disk || self.slow)
                {
                    let id = write.id;
                    self.machine.store(write.batch.clone())?;
                    self.machine.write = None;
                    self.section(|raft| raft.written(id))?;
                    continue;
                }
            }
            if self.machine.host().is_none() {
                break;
            }
            if !self.work()? {
                return Ok(());
            }
        }
        let before = self.machine.raft.before();
        if self.machine.apply()? {
            self.reached.push("a request is not run again");
            if self.machine.raft.log().before().index > replica::SESSION {
                self.reached
                    .push("a request is not run again after a snapshot");
            }
        }
        self.machine.raft.check_transition(&before)?;
        self.checkpoint.advance(&self.machine.raft)
    }

    /// Counts the votes, as the election thread would.
    ///
    /// `Raft::count_votes` needs the `Ballot` that `Raft::campaign` returned. That ballot was
    /// discarded, because search states must be cloneable and a `Ballot` is not. The only way to
    /// recreate the ballot is to start another campaign, so the helper function `ballot` starts one
    /// on a throwaway node, with the same term and attempt number.
    fn count(&mut self) -> Result<(), String> {
        let Some((term, attempt)) = self.machine.raft.campaign_running() else {
            return Ok(());
        };
        let ballot = ballot(term, attempt);
        let begin = StepContext {
            now: self.now,
            random: ATTEMPT,
        };
        let _ = self.section(|raft| raft.count_votes(begin, ballot))?;
        Ok(())
    }
}

/// Creates a ballot for `term` by letting a throwaway node campaign. `attempt` is set for a
/// pre-vote.
fn ballot(term: Term, attempt: Option<u64>) -> Ballot {
    let me = NodeId(FIRST_NODE);
    let mut settings = Settings::new(me, Members::voting([me]));
    settings.pre_vote = attempt.is_some();
    let before = match attempt {
        Some(_) => term,
        None => Term(term.0 - 1),
    };
    let disk = Stored::new(HardState {
        term: before,
        voted_for: None,
    });
    let mut raft = Raft::new(at(NOW), settings, disk);
    raft.campaign(StepContext {
        now: NOW,
        random: attempt.unwrap_or_default(),
    })
}

/// Formats a log position for an error message.
pub fn place(position: Position) -> String {
    format!("entry {} of {}", position.index, position.term)
}
