//! One node whose surroundings are controlled by the test: its clock, its storage, its network, and
//! the steps of its threads.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use biglock::lock::{Monitor, Observer, Step};
use biglock::node::{NodeState, NodeThreads};
use biglock::raft::{
    Body, Change, Chunk, Entry, HeartbeatRound, Members, Payload, Position, Raft, Sessions,
    SnapshotHead, StepContext,
};
use biglock::{
    Applied, Clock, Config, HardState, Inbox, Leadership, LocalNetwork, MemoryStorage, Message,
    Node, NodeId, Outside, Proposal, RestoreError, StateMachine, Storage, StorageError, Term, Time,
    Transport, TransportError, WaitError, codec,
};
use biglock_doubles::HookedStorage;
pub use biglock_doubles::cluster::{granted, heartbeat, matched, request_vote};
use biglock_doubles::gate::{Gate, Opener, gate};
pub use biglock_doubles::manual_time::{settle, settle_cluster, tick};
use biglock_doubles::watchdog::{self, start_node};
use bytes::Bytes;

use crate::database::Database;

/// How long a test waits for an event before it fails. Never part of what is tested.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// Runs `body` in its own thread and returns its result. Panics if it does not end.
pub fn ends<R: Send + 'static>(what: &str, body: impl FnOnce() -> R + Send + 'static) -> R {
    begin(what, body).result()
}

/// Starts `body` in its own thread.
pub fn begin<R: Send + 'static>(what: &str, body: impl FnOnce() -> R + Send + 'static) -> Begun<R> {
    let (sender, result) = channel();
    let run = move || drop(sender.send(body()));
    thread::Builder::new()
        .name(what.into())
        .spawn(run)
        .expect("a thread");
    Begun {
        what: what.into(),
        result,
    }
}

/// A computation in another thread.
pub struct Begun<R> {
    what: String,
    result: Receiver<R>,
}

impl<R> Begun<R> {
    pub fn result(self) -> R {
        let result = self.result.recv_timeout(TIMEOUT);
        result.unwrap_or_else(|e| panic!("\"{}\" does not end: {e}", self.what))
    }

    pub fn has_ended(&self) -> bool {
        self.result.try_recv().is_ok()
    }

    /// Waits for the result, and calls `step` again and again meanwhile, but never faster than
    /// other threads can follow.
    pub fn result_while(self, mut step: impl FnMut()) -> R {
        let pause = Duration::from_millis(5);
        for _ in 0..TIMEOUT.as_millis() / pause.as_millis() {
            match self.result.recv_timeout(pause) {
                Ok(result) => return result,
                Err(_) => step(),
            }
        }
        self.result()
    }
}

/// The leadership, once this node knows a leader, within a second of virtual time.
pub fn leader(node: &Arc<Node>) -> Result<Leadership, WaitError> {
    let node = node.clone();
    let wait = move || node.wait_for_leader(Duration::from_secs(1));
    ends("wait for a leader", wait)
}

/// The leadership that follows `seen`.
pub fn change(node: &Arc<Node>, seen: Leadership) -> Result<Leadership, WaitError> {
    let node = node.clone();
    ends("wait for a change", move || {
        node.wait_for_change(seen, None)
    })
}

/// A step of a thread.
#[derive(Clone, Copy, Debug)]
pub struct Event {
    pub thread: &'static str,
    pub section: &'static str,
    pub step: Step,
    /// The election deadline of the node at that step.
    pub deadline: Option<Time>,
    /// The number of callers that wait for a change at that step.
    watches: usize,
}

/// Passes each step to the test, and to the observer of the watchdog.
struct EventSender(Sender<Event>, Arc<dyn Observer<NodeState>>);

impl Observer<NodeState> for EventSender {
    fn observe(
        &self,
        thread: &'static str,
        section: &'static str,
        step: Step,
        state: Option<&NodeState>,
    ) {
        self.1.observe(thread, section, step, state);
        let deadline = state.and_then(|shared| shared.raft.election_deadline());
        let _ = self.0.send(Event {
            thread,
            section,
            step,
            deadline,
            watches: state.map_or(0, NodeState::watch_count),
        });
    }
}

/// An action that the first thread to arrive runs, once.
pub type Once = Box<dyn FnOnce() + Send>;

/// A transport whose messages the test sends and receives.
#[derive(Clone)]
pub struct Wire {
    inbox: Arc<Mutex<Option<Inbox>>>,
    sent: Sender<Message>,
    pub stops: Arc<AtomicUsize>,
    /// Runs in the sending thread, before it sends.
    pub on_send: Arc<Mutex<Option<Once>>>,
    /// Runs when the transport is stopped.
    pub on_stop: Arc<Mutex<Option<Once>>>,
}

impl Wire {
    pub fn new() -> (Wire, Receiver<Message>) {
        let (sent, messages) = channel();
        let wire = Wire {
            inbox: Arc::default(),
            sent,
            stops: Arc::default(),
            on_send: Arc::default(),
            on_stop: Arc::default(),
        };
        (wire, messages)
    }

    /// The node's own inbox, as long as the transport has it.
    pub fn inbox(&self) -> Inbox {
        self.inbox
            .lock()
            .unwrap()
            .clone()
            .expect("the transport was started")
    }
}

impl Transport for Wire {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        *self.inbox.lock().unwrap() = Some(inbox);
        Ok(())
    }

    fn send(&self, _: &Outside, messages: &[Message]) {
        let first = self.on_send.lock().unwrap().take();
        if let Some(first) = first {
            first();
        }
        for message in messages {
            let _ = self.sent.send(message.clone());
        }
    }

    fn max_payload(&self) -> usize {
        64 << 10
    }

    fn stop(&self, _: &Outside) {
        self.stops.fetch_add(1, Ordering::Relaxed);
        let last = self.on_stop.lock().unwrap().take();
        if let Some(last) = last {
            last();
        }
    }
}

/// How a call ends that waits for the test.
pub enum Release {
    Done,
    Fail,
    Panic,
}

/// A storage whose every write waits for the test, the term and vote of each write that begins, and
/// the opener that lets it continue. When that is dropped, it writes at once.
pub fn blocking_storage() -> (HookedStorage, Receiver<HardState>, Opener<Release>) {
    let ((began, asked), (release, go)) = (channel(), gate());
    let storage = HookedStorage::basic(MemoryStorage::new()).on_write(move |_, _, batch| {
        if batch.founders.is_some() {
            // The node does not run yet.
            return Ok(());
        }
        let _ = began.send(batch.hard_state);
        match go.wait() {
            Some(Release::Done) | None => Ok(()),
            Some(Release::Fail) => Err(StorageError::new("the disk is on fire")),
            Some(Release::Panic) => panic!("the disk's own code is broken"),
        }
    });
    (storage, asked, release)
}

/// A state machine that keeps every command, and returns the command itself.
pub struct Keeper {
    kept: Kept,
    /// Receives each command before it is applied, and waits for the test.
    blocker: Option<(Sender<Vec<u8>>, Gate<Release>)>,
    /// Receives the number of commands in each snapshot.
    pub snapshots: Option<Sender<usize>>,
}

/// The commands that a [`Keeper`] has kept.
#[derive(Clone, Default)]
pub struct Kept(Arc<Mutex<Vec<Vec<u8>>>>);

impl Kept {
    pub fn all(&self) -> Vec<Vec<u8>> {
        self.0.lock().unwrap().clone()
    }
}

impl Keeper {
    pub fn new() -> (Keeper, Kept) {
        let kept = Kept::default();
        let keeper = Keeper {
            kept: kept.clone(),
            blocker: None,
            snapshots: None,
        };
        (keeper, kept)
    }

    /// A state machine whose every command waits for the test. When the opener is dropped, it
    /// continues.
    pub fn blocking() -> (Keeper, Kept, Receiver<Vec<u8>>, Opener<Release>) {
        let (mut keeper, kept) = Keeper::new();
        let (began, asked) = channel();
        let (release, go) = gate();
        keeper.blocker = Some((began, go));
        (keeper, kept, asked, release)
    }
}

impl StateMachine for Keeper {
    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        if let Some((began, go)) = &self.blocker {
            let _ = began.send(command.to_vec());
            if matches!(go.wait(), Some(Release::Panic)) {
                panic!("the user's own code is broken");
            }
        }
        self.kept.0.lock().unwrap().push(command.to_vec());
        Bytes::copy_from_slice(command)
    }

    fn snapshot(&mut self) -> Bytes {
        let all = self.kept.all();
        if let Some(snapshots) = &self.snapshots {
            let _ = snapshots.send(all.len());
        }
        codec::encode(&all).into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let all = codec::decode(snapshot);
        let all = all.map_err(|e| RestoreError::new("these are no commands").caused_by(e))?;
        *self.kept.0.lock().unwrap() = all;
        Ok(())
    }
}

/// The bytes of a snapshot with this state and no sessions.
pub fn snapshot_of(state: &[u8]) -> Bytes {
    let sessions = codec::encode(&Sessions::default());
    let length = (sessions.len() as u64).to_be_bytes();
    [&length[..], &sessions, state].concat().into()
}

/// InstallSnapshot in one chunk: of a [`Keeper`] that has kept nothing, after this entry, in a
/// cluster of three.
pub fn empty_snapshot(index: u64, term: u64) -> Body {
    let last = Position {
        index,
        term: Term(term),
    };
    let bytes = snapshot_of(&codec::encode(&Vec::<Vec<u8>>::new()));
    let head = SnapshotHead {
        last,
        time: Time::ZERO,
        members: Members::voting((1..=3).map(NodeId)),
        length: bytes.len() as u64,
    };
    let chunk = Chunk {
        last,
        head: Some(head),
        offset: 0,
        bytes,
    };
    let beat = HeartbeatRound::default();
    Body::InstallSnapshot { chunk, beat }
}

/// A node and its surroundings.
pub struct Bench {
    /// Taken when the node is shut down.
    pub node: Arc<Node>,
    pub wire: Wire,
    pub sent: Receiver<Message>,
    pub events: Receiver<Event>,
}

/// Node 1 of `n`, with a storage that writes at once and keeps nothing.
pub fn bench(n: u64) -> Bench {
    bench_with(n, MemoryStorage::new(), |_| {})
}

pub fn bench_with(
    n: u64,
    storage: impl Storage + 'static,
    change: impl FnOnce(&mut Config),
) -> Bench {
    bench_of(n, storage, (), change)
}

pub fn bench_of(
    n: u64,
    mut storage: impl Storage + 'static,
    machine: impl StateMachine + 'static,
    change: impl FnOnce(&mut Config),
) -> Bench {
    let mut config = config(1, n);
    change(&mut config);
    let settings = config.validate().expect("a valid configuration");
    // Near the end of the range, so that later draws are earlier.
    let random = 149_000_000;
    let at = StepContext {
        now: Time::ZERO,
        random,
    };
    let stored = storage.load(&Outside::claim("test"));
    let raft = Raft::new(at, settings, stored.expect("it can be read"));
    let shared = NodeState::new(raft, Box::new(storage), Box::new(machine), 7);
    Bench::start(|wire, observer| {
        let monitor = Monitor::with_clock(shared, config.clock).observed_by(observer);
        Arc::new(NodeThreads::new(monitor, config.id, Arc::new(wire)))
    })
}

/// A leader of three that is put together as by `Node::start`. Its no-op is not committed.
pub fn assembled_leader(
    storage: impl Storage + 'static,
    machine: impl StateMachine + 'static,
) -> Bench {
    let mut config = config(1, 3);
    (config.pre_vote, config.check_quorum) = (false, false);
    let bench = Bench::start(|wire, observer| {
        Node::assemble(config, storage, wire, machine, Some(observer)).unwrap()
    });
    bench.elect();
    bench
}

/// A bench of three, without pre-vote and check-quorum, whose node leads term 1 and has committed
/// its no-op.
pub fn leader_of_three(
    storage: impl Storage + 'static,
    machine: impl StateMachine + 'static,
) -> Bench {
    let bench = bench_of(3, storage, machine, |config| {
        config.pre_vote = false;
        config.check_quorum = false;
    });
    bench.elect();
    for id in [2, 3] {
        bench.deliver(id, 1, matched(1));
    }
    bench
}

/// A leader of three whose apply thread waits within a command, that command's proposal, and the
/// opener that lets the thread continue.
pub fn leader_that_applies() -> (Bench, Proposal, Opener<Release>) {
    let (keeper, _, asked, release) = Keeper::blocking();
    let bench = leader_of_three(MemoryStorage::new(), keeper);
    let first = bench.node.propose(b"first".as_slice()).unwrap();
    bench.deliver(2, 1, matched(2));
    release.send(Release::Done);
    ends("wait", move || first.wait()).unwrap();
    asked.recv_timeout(TIMEOUT).unwrap();
    let second = bench.node.propose(b"x".as_slice()).unwrap();
    bench.deliver(2, 1, matched(3));
    asked.recv_timeout(TIMEOUT).unwrap();
    (bench, second, release)
}

/// The settings of node `id` of `n`, in virtual time: election timeouts of 150 to 300 ms, and a
/// heartbeat every 30 ms.
pub fn config(id: u64, n: u64) -> Config {
    crate::log::print_log();
    let mut config = Config::new(id, 1..=n);
    config.clock = Clock::manual();
    config.seed = Some(id);
    config
}

/// The only node of a cluster, once it leads and has applied its log. Its clock is at one second.
pub fn only_node(storage: impl Storage + 'static, database: &Database) -> Arc<Node> {
    let transport = LocalNetwork::new().transport(1);
    let node = start_node(config(1, 1), storage, transport, database.reopen());
    let node = Arc::new(node.unwrap());
    tick(&node, 1000);
    leader(&node).unwrap();
    node.read_barrier().unwrap();
    settle(&node);
    node
}

/// Sets the clock, and checks that the node has acted on it.
#[track_caller]
pub fn pass_until(node: &Node, millis: u64, done: fn(&Node) -> bool) {
    tick(node, millis);
    assert!(done(node), "at {millis} ms: {:?}", node.status());
}

impl Bench {
    /// Starts node 1, which `assemble` puts together from a transport and an observer.
    fn start(assemble: impl FnOnce(Wire, Arc<EventSender>) -> Arc<NodeThreads>) -> Bench {
        let ((wire, sent), (sender, events)) = (Wire::new(), channel());
        let node = watchdog::start_with(NodeId(1), |watchdog| {
            let observer = Arc::new(EventSender(sender, watchdog));
            Node::run(assemble(wire.clone(), observer))
        });
        Bench {
            node: Arc::new(node.expect("it starts")),
            wire,
            sent,
            events,
        }
    }

    pub fn tick(&self, millis: u64) {
        tick(&self.node, millis);
    }

    /// Delivers a message when the node rests, and waits until it rests again.
    pub fn deliver(&self, from: u64, term: u64, body: Body) {
        settle(&self.node);
        deliver(&self.wire.inbox(), from, term, body);
        settle(&self.node);
    }

    /// Waits until a thread has made such a step.
    pub fn until(&self, thread: &str, fits: impl Fn(Step) -> bool) -> Event {
        loop {
            let event = self.events.recv_timeout(TIMEOUT);
            let event = event.unwrap_or_else(|e| panic!("{thread} does not do it: {e}"));
            if event.thread == thread && fits(event.step) {
                return event;
            }
        }
    }

    /// Waits until a caller has left this section.
    pub fn until_left(&self, section: &'static str) {
        loop {
            let event = self.events.recv_timeout(TIMEOUT);
            let event = event.unwrap_or_else(|e| panic!("no thread leaves \"{section}\": {e}"));
            if event.section == section && matches!(event.step, Step::Left(_)) {
                return;
            }
        }
    }

    /// Waits until a thread sleeps until `what` happens.
    pub fn until_waits(&self, thread: &str, what: &'static str) {
        self.until(thread, |step| step == Step::Waits(what));
    }

    /// Waits until a caller has stored the condition that it waits for. One that holds at once is
    /// not stored.
    pub fn until_watches(&self, thread: &str) {
        loop {
            let entered = self.until(thread, |step| step == Step::Entered);
            let left = self.until(thread, |step| matches!(step, Step::Left(_)));
            if left.watches > entered.watches {
                return;
            }
        }
    }

    /// Starts a caller that waits for the first change of the leadership. Returns when it waits.
    pub fn begin_waiter(&self) -> Begun<Result<Leadership, WaitError>> {
        let node = self.node.clone();
        let waiting = begin("wait", move || {
            node.wait_for_change(Leadership::default(), None)
        });
        self.until_watches("caller");
        waiting
    }

    /// The next message that the node sends.
    pub fn next_sent(&self) -> Message {
        self.sent.recv_timeout(TIMEOUT).expect("a message leaves")
    }

    /// Makes node 1 of 3 the leader of the next term, without pre-vote. Returns when its first
    /// heartbeats are sent.
    pub fn elect(&self) {
        let status = self.node.status();
        let (term, last) = (status.term.0 + 1, status.last_log);
        let request = Body::RequestVote {
            last,
            handed_over: false,
        };
        self.tick(300);
        let asked = self.next_sent();
        assert_eq!((asked.to.0, &asked.body), (2, &request));
        self.deliver(2, term, granted());
        let left: Vec<Message> = (0..3).map(|_| self.next_sent()).collect();
        assert_eq!((left[0].to.0, &left[0].body), (3, &request));
        for (message, to) in left[1..].iter().zip([2, 3]) {
            let Body::AppendEntries { entries, .. } = &message.body else {
                panic!("{message} is no heartbeat");
            };
            let begins = matches!(entries[0].payload, Payload::Noop | Payload::StateVersion(_));
            assert_eq!((message.to.0, entries.len(), begins), (to, 1, true));
        }
    }

    /// Shuts the node down, while other handles may exist.
    pub fn shut_down(&self) {
        let node = self.node.clone();
        ends("shutdown", move || node.shutdown()).unwrap();
    }

    /// Shuts the node down from the current thread.
    pub fn shutdown(self) -> Result<(), biglock::Stopped> {
        let node = Arc::into_inner(self.node).expect("the last handle");
        ends("shutdown", move || node.shutdown())
    }
}

pub fn deliver(inbox: &Inbox, from: u64, term: u64, body: Body) {
    let message = Message {
        from: NodeId(from),
        to: NodeId(1),
        term: Term(term),
        body,
    };
    inbox.deliver(&mut Outside::claim("receiver"), message);
}

/// Adds a learner without an address.
pub fn add_learner(id: u64) -> Change {
    let (id, address) = (NodeId(id), String::new());
    Change::AddLearner { id, address }
}

/// AppendEntries with entries of these terms after this index.
pub fn append(index: u64, term: u64, new: &[u64], commit: u64) -> Body {
    let entry = |&term: &u64| Entry {
        term: Term(term),
        time: Time::ZERO,
        payload: Payload::Noop,
    };
    Body::AppendEntries {
        prev: Position {
            index,
            term: Term(term),
        },
        entries: new.iter().map(entry).collect(),
        commit,
        beat: HeartbeatRound::default(),
    }
}
