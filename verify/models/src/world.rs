//! The building blocks of a model (nodes, disks, a network and threads), and the invariants that
//! are checked in every execution.
//!
//! The nodes are the production [`NodeThreads`], and everything around them is simulated. The
//! simulation keeps its state behind `std` locks, which loom cannot see. No thread ever blocks on
//! them, because loom runs one thread at a time. Where an invariant depends on the order of steps
//! under different locks, `evidence` makes loom try both orders.

mod cluster;
mod committed;
mod copies;
mod evidence;
mod facts;
mod fakes;
mod samples;
mod setup;
mod started;
mod task;
mod user_code;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use biglock::lock::{Monitor, Outside};
use biglock::node::{Decided, NodeState, NodeThreads, Responder};
use biglock::raft::{
    AppendResult, Body, Chunk, HeartbeatRound, Raft, Sessions, Snapshot, SnapshotHead, StepContext,
    VoteResult,
};
use biglock::{
    Clock, Config, Entry, HardState, Members, Message, NodeId, Payload, Position, ProposeError,
    ReadError, StateMachine, Stored, Term, Time, codec,
};
use biglock_spec::Log;
use biglock_spec::invariants::{check_read, enforce};
use biglock_spec::snapshot_files::SnapshotFiles;
use bytes::Bytes;

pub(crate) use self::cluster::{Cluster, Member};
use self::facts::Facts;
pub use self::fakes::Machine;
use self::fakes::{Commands, ModelDisk, ModelMachine, ModelWire, Watch};
pub use self::samples::{at, command, heartbeat, message, noop, request};
pub(crate) use self::samples::{refusal, request_with_log};
pub(crate) use self::setup::{
    await_snapshot, finish_election, miss_heartbeat, run_election, run_loop,
};
pub(crate) use self::started::{Failure, HEARTBEAT, Host, Moment};
pub(crate) use self::task::{Task, block_on};
use self::user_code::JudgedMachine;
use crate::checker;
use crate::harness::Run;
use crate::history::Event;
pub(crate) use biglock_doubles::iterations::{Due, Loops, THREADS};

/// The election timeout in the models. It need not be randomised, because time passes only when a
/// model's thread advances the clock.
pub const TIMEOUT: Duration = Duration::from_millis(100);
/// The time of the first election deadline.
pub const DEADLINE: Time = Time::from_millis(100);
/// The time by which a candidate that started at [`DEADLINE`] is due to resend its vote requests.
pub const ASK_AGAIN: Time = Time::from_millis(150);
/// The time at which a campaign that started at [`DEADLINE`] times out.
pub const NEXT_DEADLINE: Time = Time::from_millis(200);

/// The maximum message payload of the fake network, in bytes.
const MAX_PAYLOAD: usize = 4096;

/// A model's handle to one execution. It creates nodes and threads, and records what they do.
#[derive(Clone)]
pub struct World {
    pub(crate) run: Arc<Run>,
    facts: Arc<Mutex<Facts>>,
}

/// How the messages of a node are delivered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wire {
    /// Outgoing messages are dropped. The model itself creates all incoming messages.
    Nowhere,
    /// A simulated node 2 replies to each AppendEntries immediately, like a follower whose writes
    /// take no time. The thread that sent the request also handles the reply. Other nodes do not
    /// reply.
    Answered,
    /// The sending thread calls the receiving node's handler directly, so messages are never
    /// queued. The exception is a message sent before the model's threads start: it is
    /// [held](World::held) until one of those threads delivers it.
    Direct,
}

/// A builder for the settings and initial disk contents of a node in a model.
pub struct NodeSpec {
    id: u64,
    members: u64,
    pre_vote: bool,
    check_quorum: bool,
    checks_leader: bool,
    ordered: bool,
    guarded: bool,
    typed: bool,
    wire: Wire,
    disk: Stored,
    files: Option<SnapshotFiles>,
    failing: bool,
    instant_disk: bool,
    instant_state: bool,
    keep_entries: u64,
    started: Time,
    machine: Option<Box<dyn StateMachine>>,
}

impl NodeSpec {
    /// Describes node `id` in a cluster of nodes `1..=members`. Pre-vote and check-quorum are off.
    pub fn new(id: u64, members: u64) -> NodeSpec {
        NodeSpec {
            id,
            members,
            pre_vote: false,
            check_quorum: false,
            checks_leader: false,
            ordered: false,
            guarded: false,
            typed: false,
            wire: Wire::Nowhere,
            disk: Stored::default(),
            files: None,
            failing: false,
            instant_disk: false,
            instant_state: false,
            keep_entries: 0,
            started: Time::ZERO,
            machine: None,
        }
    }

    /// Makes every disk write fail.
    pub fn failing(mut self) -> NodeSpec {
        self.failing = true;
        self
    }

    /// Sets the node's first election deadline. Each later deadline is [`TIMEOUT`] after the
    /// election timer is reset.
    pub fn first_deadline(mut self, at: Time) -> NodeSpec {
        self.started = Time::ZERO + at.since(DEADLINE);
        self
    }

    /// Enables pre-vote.
    pub fn pre_vote(mut self) -> NodeSpec {
        self.pre_vote = true;
        self
    }

    /// Enables check-quorum.
    pub fn check_quorum(mut self) -> NodeSpec {
        self.check_quorum = true;
        self
    }

    /// Enables the failure detector, which probes whether the leader's process has exited.
    pub fn checks_leader(mut self) -> NodeSpec {
        self.checks_leader = true;
        self
    }

    /// Enables ordered succession: when the leader fails, followers campaign in node ID order.
    pub fn ordered(mut self) -> NodeSpec {
        self.ordered = true;
        self
    }

    /// Enables the rules for empty storages, so that a first election needs every member.
    pub(crate) fn guarded(mut self) -> NodeSpec {
        self.guarded = true;
        self
    }

    /// Lets the node check the typed commands of its state machine, and raise its versions.
    pub(crate) fn typed(mut self) -> NodeSpec {
        self.typed = true;
        self
    }

    /// Sets how the node's messages are delivered.
    pub fn wire(mut self, wire: Wire) -> NodeSpec {
        self.wire = wire;
        self
    }

    /// Starts the node with this term and vote on its disk.
    pub fn hard_state(self, term: u64, voted_for: Option<u64>) -> NodeSpec {
        let hard_state = HardState {
            term: Term(term),
            voted_for: voted_for.map(NodeId),
        };
        self.disk(Stored::new(hard_state))
    }

    /// Starts the node with this term and these log entries on its disk, and no vote.
    pub fn stored(self, term: u64, entries: Vec<Entry>) -> NodeSpec {
        let hard_state = HardState {
            term: Term(term),
            voted_for: None,
        };
        self.disk(Stored::new(hard_state).with_entries(entries))
    }

    /// Sets the initial contents of the node's disk.
    pub fn disk(mut self, stored: Stored) -> NodeSpec {
        self.disk = stored;
        self
    }

    /// Stores the node's snapshots in these fake files. The files are written only if the model
    /// runs the node's snapshot thread or transfer thread.
    pub fn snapshot_files(mut self, files: &SnapshotFiles) -> NodeSpec {
        self.files = Some(files.clone());
        self
    }

    /// Marks both the disk and the state machine as *instant*: whichever thread has entries to
    /// write or apply does that work inline. By default, the work is left to the disk and apply
    /// threads, and happens only if the model runs them.
    pub fn instant(self) -> NodeSpec {
        NodeSpec {
            instant_state: true,
            ..self.instant_disk()
        }
    }

    /// Lets whichever thread has entries to write do so inline, instead of the disk thread. This
    /// does not change which thread applies them.
    pub fn instant_disk(mut self) -> NodeSpec {
        self.instant_disk = true;
        self
    }

    /// Uses this state machine instead of the default fake.
    pub fn machine(mut self, machine: impl StateMachine + 'static) -> NodeSpec {
        self.machine = Some(Box::new(machine));
        self
    }

    /// Sets how many entries stay in memory although a snapshot covers them.
    pub fn keep_entries(mut self, many: u64) -> NodeSpec {
        self.keep_entries = many;
        self
    }
}

impl World {
    pub(crate) fn new(run: Arc<Run>) -> World {
        World {
            run,
            facts: Arc::default(),
        }
    }

    /// The harness's state for this execution. A model needs it to record the events of locks that
    /// were not created through this `World`.
    #[doc(hidden)]
    pub fn run(&self) -> &Arc<Run> {
        &self.run
    }

    /// Records that this execution has reached a goal (a reachability assertion). The model fails
    /// unless each of its declared goals is reached in at least one execution.
    pub fn reached(&self, goal: &'static str) {
        self.run.reached(goal);
    }

    /// Returns one of `options`. The harness repeats the search for each option.
    pub fn choose<T>(&self, options: impl IntoIterator<Item = T>) -> T {
        let mut options: Vec<T> = options.into_iter().collect();
        let pick = self.run.choose(options.len());
        options.swap_remove(pick)
    }

    /// Creates a node on a fake disk and network, which record every access. The node's clock
    /// starts at zero, and none of its threads are started.
    pub fn node(&self, spec: NodeSpec) -> Arc<NodeThreads> {
        let mut config = Config::new(spec.id, 1..=spec.members);
        config.pre_vote = spec.pre_vote;
        config.check_quorum = spec.check_quorum;
        config.election_timeout_min = TIMEOUT;
        config.election_timeout_max = TIMEOUT;
        config.heartbeat_interval = TIMEOUT * 2 / 5;
        config.clock = Clock::manual();
        config.trailing_entries = spec.keep_entries;
        let mut settings = config.validate().expect("models have valid configurations");
        settings.max_payload = MAX_PAYLOAD;
        let id = config.id;
        let at = StepContext {
            now: spec.started,
            random: 0,
        };
        let boot = {
            let mut facts = self.facts();
            facts.disks.insert(id, spec.disk.clone());
            facts.boots.get(&id).copied().unwrap_or(0)
        };
        let snapshot_length = spec.disk.snapshot_length.unwrap_or_default();
        let mut raft = Raft::new(at, settings, spec.disk.clone());
        if spec.guarded {
            raft.guard_empty_storage();
        }
        if spec.ordered {
            raft.order_succession();
        }
        if spec.checks_leader {
            raft.allow_process_checks();
        }
        if spec.files.is_some() {
            raft.store_snapshots(snapshot_length, None);
        }
        self.facts()
            .invariants
            .check_section(&raft, false, &spec.disk);
        let disk = ModelDisk {
            node: id,
            boot,
            failing: spec.failing,
            instant: spec.instant_disk,
            files: spec.files.clone(),
            has_model_state: spec.machine.is_none(),
            world: self.clone(),
            machine: self.run.machine(id),
        };
        let typed = spec.machine.as_ref().filter(|_| spec.typed);
        let check = typed.and_then(|machine| machine.command_check());
        let machine: Box<dyn StateMachine> = match spec.machine {
            Some(machine) => Box::new(JudgedMachine::new(id, self, machine)),
            None => Box::new(ModelMachine {
                node: id,
                boot,
                instant: spec.instant_state,
                world: self.clone(),
                done: Commands::default(),
            }),
        };
        let mut shared = NodeState::new(raft, Box::new(disk), machine, spec.id);
        if spec.typed {
            shared.follow_versions(&Outside::claim("start"), check.clone(), None, spec.id);
        }
        let watch = Watch {
            node: id,
            boot,
            world: self.clone(),
        };
        let monitor = Monitor::with_clock(shared, config.clock).observed_by(Arc::new(watch));
        let wire = ModelWire {
            node: id,
            boot,
            world: self.clone(),
            kind: spec.wire,
            machine: self.run.machine(id),
        };
        let mut engine = NodeThreads::new(monitor, id, Arc::new(wire)).with_command_check(check);
        if let Some(files) = spec.files {
            self.facts().files.insert(id, (files.clone(), 0));
            engine = engine.with_snapshot_store(Arc::new(files));
        }
        let engine = Arc::new(engine);
        self.run.register(id, engine.clone());
        engine
    }

    /// Returns a reply in which `voter`, a node that the model does not run, grants its vote. Also
    /// tells the specification that the vote was cast, so that `candidate` may count it.
    pub fn vote(&self, voter: u64, term: u64, candidate: u64) -> Message {
        let (of, by, to) = (Term(term), NodeId(voter), NodeId(candidate));
        {
            let mut facts = self.facts();
            facts.votes.insert((of, by), to);
            facts.invariants.cluster.assume_vote(of, by, to);
        }
        let answer = VoteResult::Granted;
        message(voter, candidate, term, Body::VoteReply { answer })
    }

    /// Returns `message` unchanged. If the sender is a node that the model does not run, also tells
    /// the Raft specification to assume that the message was sent legitimately.
    pub fn assume_sent(&self, message: Message) -> Message {
        if self.run.engine(message.from).is_none() {
            self.facts().invariants.cluster.assume(&message);
        }
        message
    }

    /// Labels the current critical section of `thread` in the diagram with the message that it
    /// handles, for example `VoteReply, term 1, from server 3`.
    pub fn receives(&self, thread: &'static str, message: impl Into<String>) {
        let text = message.into();
        self.run.record(Event::Receives { thread, text });
    }

    /// Adds a line to the diagram.
    pub fn note(&self, thread: &'static str, text: &'static str) {
        self.run.record(Event::Note { thread, text });
    }

    /// Crashes the machine of this node: from now on, it sends nothing and writes nothing. Returns
    /// the content of its disk.
    pub fn crash(&self, node: u64) -> Stored {
        let id = NodeId(node);
        self.run.arrived();
        let machine = self.run.machine(id);
        let _machine = machine.lock();
        let mut facts = self.facts();
        facts.crashed.insert(id);
        facts.disks[&id].clone()
    }

    /// Restarts a node: creates a new instance from `spec` and the current contents of its disk.
    pub fn restart(&self, spec: NodeSpec) -> Arc<NodeThreads> {
        let id = NodeId(spec.id);
        let mut facts = self.facts();
        let disk = facts.disks[&id].clone();
        // Tell the invariant checks to forget the node's in-memory state, which may be lost in a
        // crash. Only the promises in the node's messages must survive, and the node persisted each
        // promise before sending it.
        facts.roles.remove(&id);
        facts.invariants.restart(id);
        // Increment the boot count, so that the fake disk and network keep rejecting the old
        // instance once the crashed flag is cleared.
        *facts.boots.entry(id).or_default() += 1;
        facts.crashed.remove(&id);
        drop(facts);
        self.node(spec.disk(disk))
    }

    /// The leader of `term`.
    pub fn leader_of(&self, term: u64) -> Option<NodeId> {
        self.decisions().invariants.cluster.leader_of(Term(term))
    }

    /// Tells the specification that `leader` won the election of `term`, with votes from itself and
    /// `voter`. Use this for a leader that the model does not run.
    pub fn elected(&self, leader: u64, term: u64, voter: u64) {
        let mut facts = self.facts();
        for id in [leader, voter] {
            facts.votes.insert((Term(term), NodeId(id)), NodeId(leader));
            if self.run.engine(NodeId(id)).is_none() {
                facts
                    .invariants
                    .cluster
                    .assume_vote(Term(term), NodeId(id), NodeId(leader));
            }
        }
        let none_known = Log::default();
        facts
            .invariants
            .cluster
            .assume_leader(Term(term), NodeId(leader), &none_known, 0);
    }

    /// The candidate that `voter` voted for in `term`, according to the messages sent so far.
    pub fn vote_of(&self, voter: u64, term: u64) -> Option<NodeId> {
        self.output_of(voter)
            .votes
            .get(&(Term(term), NodeId(voter)))
            .copied()
    }

    /// The highest log index that `node` has acknowledged to the leader of `term`.
    pub fn acked_index(&self, node: u64, term: u64) -> u64 {
        let acked = &self.output_of(node).acked;
        acked.get(&(Term(term), NodeId(node))).copied().unwrap_or(0)
    }

    /// The number of disk writes that `node` has made.
    pub fn writes(&self, node: u64) -> u64 {
        self.disk_of(node)
            .writes
            .get(&NodeId(node))
            .copied()
            .unwrap_or(0)
    }

    /// The number of AppendEntries, with or without entries, that `node` has sent.
    pub fn heartbeats(&self, node: u64) -> u64 {
        self.output_of(node)
            .heartbeats
            .get(&NodeId(node))
            .copied()
            .unwrap_or(0)
    }

    /// The number of messages and failure detector probes that the nodes from [`World::node`] have
    /// sent.
    pub(crate) fn transmissions(&self) -> u64 {
        self.outputs().transmissions
    }

    /// The number of AppendEntries replies that have been sent to `node`.
    pub fn answers(&self, node: u64) -> u64 {
        self.outputs()
            .answers
            .get(&NodeId(node))
            .copied()
            .unwrap_or(0)
    }

    /// The number of snapshot chunks that `node` has sent from its snapshot files.
    pub fn chunks(&self, node: u64) -> u64 {
        let files = &self.output_of(node).files;
        files.get(&NodeId(node)).map_or(0, |(_, sent)| *sent)
    }

    /// The attempt number in the latest pre-vote request that `node` has sent.
    pub fn attempt_of(&self, node: u64) -> u64 {
        self.output_of(node).attempts[&NodeId(node)]
    }

    /// Records that the shutdown of this node has returned. From now on, none of its threads may
    /// run a critical section.
    pub fn closed(&self, node: u64) {
        self.facts().closed.insert(NodeId(node));
    }

    /// Drops all messages between two nodes.
    pub fn cut(&self, a: u64, b: u64) {
        let (a, b) = (NodeId(a), NodeId(b));
        self.facts().cut.extend([(a, b), (b, a)]);
    }

    /// Heals all network partitions.
    pub fn mend(&self) {
        self.facts().cut.clear();
    }

    /// Removes and returns the messages from node `from` that the fake network has queued, such as
    /// those sent before the model's threads started. The caller decides when to deliver them.
    pub fn held(&self, from: u64) -> Vec<Message> {
        let held = &mut self.output_of(from).held;
        held.extract_if(.., |message| message.from == NodeId(from))
            .collect()
    }

    /// Delivers `message` by running the receiving node's handler on the current thread.
    pub fn deliver(&self, outside: &mut Outside, message: Message) {
        if let Some(receiver) = self.run.engine(message.to) {
            receiver.receive(outside, message);
        }
    }

    /// The content of a node's disk.
    pub fn disk(&self, node: u64) -> Stored {
        self.disk_of(node).disks[&NodeId(node)].clone()
    }

    /// Builds an AppendEntries whose entries follow `prev`. The sender is a leader that the model
    /// does not run, and must have been declared as [elected](World::elected).
    pub fn append(
        &self,
        (from, to, term): (u64, u64, u64),
        prev: Position,
        entries: Vec<Entry>,
        commit: u64,
    ) -> Message {
        let beat = HeartbeatRound::default();
        let body = Body::AppendEntries {
            prev,
            entries: entries.into(),
            commit,
            beat,
        };
        self.assume_sent(message(from, to, term, body))
    }

    /// Builds an InstallSnapshot that carries a whole snapshot: the state after applying
    /// `commands`, which are given as (log index, command). The sender is a leader that the model
    /// does not run, and must have been declared as [elected](World::elected).
    pub fn snapshot(
        &self,
        (from, to, term): (u64, u64, u64),
        last: Position,
        commands: &[(u64, &'static str)],
    ) -> Message {
        let bytes = |&(index, command): &(u64, &'static str)| {
            (index, Bytes::from_static(command.as_bytes()))
        };
        let state: Vec<(u64, Bytes)> = commands.iter().map(bytes).collect();
        let sessions = codec::encode(&Sessions::default());
        let mut data = (sessions.len() as u64).to_be_bytes().to_vec();
        data.extend(sessions);
        data.extend(codec::encode(&state));
        let head = SnapshotHead {
            last,
            time: Time::ZERO,
            members: Members::voting((1..=3).map(NodeId)),
            length: data.len() as u64,
        };
        let data = Bytes::from(data);
        self.facts().invariants.committed.assume(Snapshot {
            last,
            time: head.time,
            members: head.members.clone(),
            data: data.clone(),
        });
        let chunk = Chunk {
            last,
            head: Some(head),
            offset: 0,
            bytes: data,
        };
        let beat = HeartbeatRound::default();
        self.assume_sent(message(
            from,
            to,
            term,
            Body::InstallSnapshot { chunk, beat },
        ))
    }

    /// Builds a reply in which `from`, a node that the model does not run, acknowledges the
    /// leader's log up to `index`. Also tells the specification, so that the leader may count the
    /// ack towards a commit.
    pub fn acknowledged(&self, from: u64, to: u64, term: u64, index: u64) -> Message {
        self.facts().acknowledge(Term(term), NodeId(from), index);
        let (beat, answer) = (HeartbeatRound::default(), AppendResult::Matched(index));
        self.assume_sent(message(from, to, term, Body::AppendReply { beat, answer }))
    }

    /// Proposes `command`, which must be unique, with a callback that checks its result. Call
    /// [`World::assert_all_decided`] at the end to check that a result arrived at all.
    ///
    /// # Errors
    /// If the node refuses the proposal. No result is expected in that case.
    pub fn propose(
        &self,
        node: &NodeThreads,
        outside: &mut Outside,
        command: &'static str,
    ) -> Result<(), ProposeError> {
        let there = self.clone();
        self.propose_then(
            node,
            outside,
            command,
            Responder::call(move |_, what| there.decided(command, &what)),
        )
    }

    /// Like [`World::propose`], but `who` receives the result and must call [`World::decided`].
    ///
    /// # Errors
    /// If the node refuses the proposal. No result is expected in that case.
    pub fn propose_then(
        &self,
        node: &NodeThreads,
        outside: &mut Outside,
        command: &'static str,
        who: Responder<Decided>,
    ) -> Result<(), ProposeError> {
        let bytes = Bytes::from_static(command.as_bytes());
        self.facts().proposed(bytes.clone());
        let payload = Payload::Command(bytes.clone());
        let result = node.propose(outside, [(payload, who)]).1;
        if result.is_err() {
            self.facts().refused(&bytes);
        }
        result
    }

    /// Checks the result that the proposer of a command got.
    pub fn decided(&self, command: &'static str, what: &Decided) {
        let command = Bytes::from_static(command.as_bytes());
        self.facts().decided(&self.run, &command, what);
    }

    /// Checks that every proposer got a result.
    pub fn assert_all_decided(&self) {
        let undecided = &self.facts().undecided;
        assert!(
            undecided.is_empty(),
            "no caller got the result of {undecided:?}"
        );
    }

    /// Records that another leader, which the model does not run, has committed up to `index`.
    /// Every read that begins from now on must see those entries.
    pub fn committed_elsewhere(&self, index: u64) {
        self.facts().fresh = index;
    }

    /// Performs a linearizable read, and asserts that the node has applied every entry that was
    /// committed before the read began.
    ///
    /// # Errors
    /// If the node refuses the read or cannot complete it.
    pub fn read(&self, node: &NodeThreads, outside: &mut Outside) -> Result<(), ReadError> {
        let (who, awaited) = Responder::promise();
        let needed = self.decisions().known_committed();
        node.read(outside, who)?;
        awaited.wait(outside).expect("every read is answered")?;
        let status = node.status(outside);
        enforce(check_read(status.id, status.applied_index, needed));
        Ok(())
    }

    /// The number of times that `node` has applied `command`.
    pub fn ran(&self, node: u64, command: &'static str) -> u64 {
        let command = Bytes::from_static(command.as_bytes());
        let ran = &self.output_of(node).ran;
        ran.get(&(NodeId(node), command)).copied().unwrap_or(0)
    }

    /// Registers a thread. The harness starts all registered threads together, once the model's
    /// body has returned.
    pub fn thread(&self, name: &'static str, body: impl FnOnce(&mut Outside) + Send + 'static) {
        self.run.thread(name, Box::new(body));
    }

    /// Lets each thread that the model has spawned itself run until it blocks, in one fixed order.
    /// Call this before [`World::explore`].
    pub fn settle(&self) {
        self.run.open();
        checker::yield_now();
    }

    /// Makes loom explore every interleaving from here on. Needed only in a model that spawns its
    /// own threads (`Start::Free`).
    pub fn explore(&self) {
        self.run.open();
        checker::explore();
    }

    /// Registers the model's final assertions, which run after all its threads have finished.
    pub fn finally(&self, check: impl FnOnce() + Send + 'static) {
        self.run.finally(Box::new(check));
    }

    /// Loom does not see this access, so a method that shows facts to a model must use one of the
    /// accessors in `evidence.rs` instead.
    fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
