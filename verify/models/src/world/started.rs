//! Uses the production startup code to build nodes for the models. These nodes have default
//! settings, a data directory identity, snapshot files and a log reader, and they run all user code
//! on the apply thread.

use std::any::Any;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use biglock::lock::{Monitor, Observer, Step};
use biglock::node::{ApplyResult, Job, NodeState, NodeThreads, Resumption};
use biglock::raft::{
    Entries, Identity, PartialSnapshot, ProcessCheck, Raft, SnapshotHead, StorageId,
};
use biglock::{
    Applied, Batch, BoxError, Clock, Config, FrozenState, Inbox, LogReader, Members, Message, Node,
    NodeId, Outside, Position, RestoreError, SnapshotData, SnapshotStore, StateMachine, Storage,
    StorageError, Stored, Time, Transport, TransportError,
};
use biglock_spec::snapshot_files::SnapshotFiles;
use biglock_spec::state_disk::StateDisk;
use bytes::Bytes;
use loom::thread::{self, Thread, ThreadId};

use super::fakes::{ModelDisk, ModelMachine, ModelWire, Watch};
use super::{Due, MAX_PAYLOAD, TIMEOUT, Wire, World};
use crate::history::View;
use crate::{checker, places};

/// The heartbeat interval of the nodes that this module builds.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(40);

/// A failure that a model can inject into a node's storage, transport or state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// A write returns an error.
    Error,
    /// A read of the log or of a snapshot returns an error.
    Read,
    /// The state machine refuses a snapshot.
    Restore,
    /// The state machine returns an error from a command, or while it takes a snapshot.
    Machine,
    /// The periodic check of the storage finds that its files are gone.
    LostFiles,
    /// Any call panics.
    Panic,
}

/// The fake environment of one node: its storage, transport, state machine and clock. It asserts
/// that the node makes each call from the right thread, and it can inject failures.
#[derive(Clone)]
pub(crate) struct Host {
    id: NodeId,
    world: World,
    files: SnapshotFiles,
    clock: Clock,
    record: Arc<Mutex<Record>>,
    /// A dummy mutex that `Transport::members_changed` takes, so that loom tries two concurrent
    /// calls in both orders.
    reports: Arc<checker::Mutex<()>>,
    /// A dummy mutex that makes loom try both orders of opening a snapshot and replacing it.
    snapshots: Arc<checker::Mutex<()>>,
}

/// A callback that receives the name of an operation and a possible failure, and returns true to
/// inject that failure.
type Injector = Box<dyn FnMut(&'static str, Failure) -> bool + Send>;

#[derive(Default)]
struct Record {
    /// Each state that the node has had at the start or end of a critical section, oldest first.
    views: Vec<View>,
    due: Due,
    /// A failure to inject, and the number of eligible calls that will still succeed first.
    planned: Option<(Failure, u32)>,
    has_failed: bool,
    /// True while `Node::start` loads the storage. The disk thread does not exist yet, so the
    /// starting thread may write to the storage itself.
    is_loading: bool,
    injector: Option<Injector>,
    members: Option<Members>,
    /// Whether the next log write should hang. `hung` then holds the thread that is parked in that
    /// write.
    hangs: bool,
    hung: Option<Thread>,
    /// How many more disk reads should block, and the one thread whose reads are exempt.
    stalls: Option<(u32, ThreadId)>,
    stalled: Vec<Thread>,
    /// The slots that `next_section` has handed out, each with the requesting thread. When that
    /// thread next acquires the node's lock, the current state is stored in its slot.
    marks: Vec<(ThreadId, Arc<OnceLock<Moment>>)>,
    /// The storage methods that a node may call only once, and has already called.
    once: Vec<&'static str>,
    has_failed_write: bool,
    /// The snapshot writes in progress, as (writing thread, snapshot position). A write counts as
    /// in progress until its thread's next critical section. Otherwise two writes could never be
    /// seen to overlap, because loom does not switch threads during a write.
    writing: Vec<(ThreadId, Position)>,
}

/// The state of a node and its cluster at the moment when a thread acquired the node's lock.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    /// The highest commit index that any node had reached.
    pub(crate) committed: u64,
    /// The highest term in which a leader had been elected.
    pub(crate) led: u64,
    /// The node's state.
    pub(crate) view: View,
    /// The time on the node's clock.
    pub(crate) now: Time,
    /// The index of `view` in `Record::views`.
    position: usize,
}

/// Wraps a basic fake, such as `ModelDisk`, to add the assertions and failure injection of a
/// [`Host`].
struct Hosted<T>(Host, T);

impl Host {
    /// The host of node `id`, with an empty disk.
    pub(crate) fn new(world: &World, id: u64) -> Host {
        let mut disk = Stored::default();
        disk.identity = Some(Identity {
            folder: StorageId(id),
            registry: None,
        });
        world.facts().disks.insert(NodeId(id), disk);
        Host::with_files(world, id, SnapshotFiles::default())
    }

    /// Creates the host of node `id` with these snapshot files. `world` must already contain the
    /// node's disk.
    pub(super) fn with_files(world: &World, id: u64, files: SnapshotFiles) -> Host {
        world.facts().files.insert(NodeId(id), (files.clone(), 0));
        Host {
            id: NodeId(id),
            world: world.clone(),
            files,
            clock: Clock::manual(),
            record: Arc::default(),
            reports: Arc::default(),
            snapshots: Arc::default(),
        }
    }

    /// Returns a new host with the same disk and clock, as after a reboot. The old host's node must
    /// have stopped.
    pub(crate) fn restarted(&self) -> Host {
        let mut facts = self.world.facts();
        facts.roles.remove(&self.id);
        facts.invariants.restart(self.id);
        *facts.boots.entry(self.id).or_default() += 1;
        Host {
            record: Arc::default(),
            ..self.clone()
        }
    }

    /// The size in bytes of the node's current snapshot file, if it has one.
    pub(crate) fn snapshot_length(&self) -> Option<u64> {
        let last = self.world.disk(self.id.0).snapshot?.last;
        self.files.data(last).map(|data| data.len() as u64)
    }

    fn boot(&self) -> u64 {
        let boots = &self.world.facts().boots;
        boots.get(&self.id).copied().unwrap_or(0)
    }

    /// The node's election timeout, used as both the minimum and the maximum. It grows with the
    /// node ID, so node 1 campaigns first.
    pub(crate) fn election_timeout(&self) -> Duration {
        TIMEOUT + Duration::from_millis(50 * (self.id.0 - 1))
    }

    /// Builds this host's node without spawning its threads. Nodes `1..=members` bootstrap the
    /// cluster, and a node with a higher ID starts as a joining node. Every message that the node
    /// sends is [held](World::held) until the model delivers it.
    pub(crate) fn assemble(&self, members: u64) -> Arc<NodeThreads> {
        self.assemble_on(members, self.disk(true), self.state_machine())
    }

    /// Like `assemble`, but with `state` as the node's state machine.
    pub(crate) fn assemble_with(
        &self,
        members: u64,
        state: impl StateMachine + 'static,
    ) -> Arc<NodeThreads> {
        self.assemble_on(members, self.disk(false), Box::new(state))
    }

    fn assemble_on(
        &self,
        members: u64,
        disk: Hosted<ModelDisk>,
        state: Box<dyn StateMachine>,
    ) -> Arc<NodeThreads> {
        let (node, timeout) = (self.id, self.election_timeout());
        let mut config = if node.0 <= members {
            Config::new(node.0, 1..=members)
        } else {
            Config::joining(node.0)
        };
        (config.election_timeout_min, config.election_timeout_max) = (timeout, timeout);
        config.heartbeat_interval = HEARTBEAT;
        config.lease = self.world.facts().leases.then_some(2 * HEARTBEAT);
        config.trailing_entries = 0;
        (config.clock, config.seed) = (self.clock.clone(), Some(node.0));
        let threads = Node::assemble(config, disk, self.wire(), state, Some(self.watch()));
        let threads = threads.expect("the node starts");
        self.world.run.register(node, threads.clone());
        threads
    }

    /// Builds a node from a copy of `raft`, which must have no pending work. `entries` are the
    /// entries that `raft` has already applied. They are replayed in one batch to rebuild the state
    /// machine.
    ///
    /// `NodeState` hands out its state machine only together with an apply job. So `with_job`, a
    /// dummy `Raft` that has such a job, is swapped in while the entries are applied.
    pub(super) fn continue_with(
        &self,
        raft: &Raft,
        entries: Entries,
        with_job: Raft,
    ) -> Arc<NodeThreads> {
        self.record().once = vec![
            "snapshot_store",
            "log_reader",
            "load",
            "identity",
            "partial",
        ];
        let (outside, mut raft) = (Outside::claim("apply"), raft.clone());
        let (mut machine, mut disk) = (self.state_machine(), self.disk(true));
        let resumption = Resumption::find(&outside, &mut machine, &mut raft, &mut disk);
        let mut state = NodeState::new(raft, Box::new(disk), machine, self.id.0);
        if let Some(resumption) = resumption.expect("an empty state fits every log") {
            state.resume(resumption);
        }
        state.run_user_code_apart(true);
        let raft = std::mem::replace(&mut state.raft, with_job);
        let (mut applier, _) = state.take_job().expect("a snapshot must be restored");
        applier.run(&outside, Job::Apply { first: 1, entries });
        state.finish_job(Time::ZERO, applier, ApplyResult::Restored(0));
        state.raft = raft;

        let monitor = Monitor::with_clock(state, self.clock.clone()).observed_by(self.watch());
        let threads = NodeThreads::new(monitor, self.id, Arc::new(self.wire()))
            .with_snapshot_store(Arc::new(self.clone()))
            .with_log_reader(Arc::new(self.clone()));
        let threads = Arc::new(threads);
        self.world.run.register(self.id, threads.clone());
        threads
    }

    fn state_machine(&self) -> Box<dyn StateMachine> {
        let machine = ModelMachine {
            node: self.id,
            boot: self.boot(),
            // Claim `is_instant`, to check that a production node still runs the state machine only
            // on its apply thread.
            instant: true,
            world: self.world.clone(),
            done: Default::default(),
        };
        let (host, state) = (
            self.clone(),
            self.world.facts().states.get(&self.id).cloned(),
        );
        match state {
            Some(state) => state.open(machine, move |index| Ok(host.end_batch(index)?)),
            None => Box::new(Hosted(host, machine)),
        }
    }

    fn disk(&self, has_model_state: bool) -> Hosted<ModelDisk> {
        let disk = ModelDisk {
            node: self.id,
            boot: self.boot(),
            failing: false,
            instant: false,
            files: Some(self.files.clone()),
            has_model_state,
            world: self.world.clone(),
            machine: self.world.run.machine(self.id),
        };
        Hosted(self.clone(), disk)
    }

    fn wire(&self) -> Hosted<ModelWire> {
        let wire = ModelWire {
            node: self.id,
            boot: self.boot(),
            world: self.world.clone(),
            kind: Wire::Nowhere,
            machine: self.world.run.machine(self.id),
        };
        Hosted(self.clone(), wire)
    }

    fn watch(&self) -> Arc<dyn Observer<NodeState>> {
        let watch = Watch {
            node: self.id,
            boot: self.boot(),
            world: self.world.clone(),
        };
        Arc::new(Hosted(self.clone(), watch))
    }

    /// Returns a slot that is filled with the state of the node and cluster when the current thread
    /// next acquires the node's lock.
    pub(crate) fn next_section(&self) -> Arc<OnceLock<Moment>> {
        let moment = Arc::new(OnceLock::new());
        let mark = (thread::current().id(), moment.clone());
        self.record().marks.push(mark);
        moment
    }

    /// Makes the next log write block until `end_hang` is called.
    pub(crate) fn hang(&self) {
        self.record().hangs = true;
    }

    /// Whether a thread is currently blocked in a hung write.
    pub(crate) fn is_hung(&self) -> bool {
        self.record().hung.is_some()
    }

    /// Lets a hung write continue.
    pub(crate) fn end_hang(&self) {
        let hung = self.record().hung.take();
        hung.iter().for_each(Thread::unpark);
    }

    /// Makes log and snapshot reads block before they access the file. `reads` is how many of them
    /// to block. Reads by the current thread are exempt.
    pub(crate) fn stall_reads(&self, reads: u32) {
        self.record().stalls = Some((reads, thread::current().id()));
    }

    /// Removes and returns the threads that `stall_reads` has blocked. Unpark a thread to let its
    /// read continue.
    pub(crate) fn take_stalled(&self) -> Vec<Thread> {
        std::mem::take(&mut self.record().stalled)
    }

    /// Called at the start of each log or snapshot read. Blocks or fails if the model has asked for
    /// that.
    fn read(&self, what: &'static str) -> Result<(), StorageError> {
        let stalls = self.record().stalls;
        if let Some((reads @ 1.., exempt)) = stalls
            && exempt != thread::current().id()
        {
            self.record().stalls = Some((reads - 1, exempt));
            self.record().stalled.push(thread::current());
            places::sleeps();
            thread::park();
        }
        self.access(what, Failure::Read)
    }

    /// Cancels a planned failure.
    pub(crate) fn fail_no_more(&self) {
        let mut record = self.record();
        (record.planned, record.injector) = (None, None);
    }

    /// Asks `injector` before each call of the storage, the transport or the state machine whether
    /// that call should fail.
    pub(crate) fn fail_if(&self, injector: Injector) {
        self.record().injector = Some(injector);
    }

    /// The node's state as of its latest critical section.
    pub(crate) fn view(&self) -> View {
        *self.record().views.last().expect("a section has run")
    }

    /// The node's states from `moment` until now, oldest first.
    pub(crate) fn views_since(&self, moment: Moment) -> Vec<View> {
        self.record().views[moment.position..].to_vec()
    }

    /// When each of the node's threads next has work, as of the node's latest critical section.
    pub(crate) fn due(&self) -> Due {
        self.record().due
    }

    /// The membership that the node most recently passed to its transport.
    pub(crate) fn members(&self) -> Option<Members> {
        self.record().members.clone()
    }

    /// Injects `failure` once. Of the calls that can fail in this way, the next `calls` succeed,
    /// and the one after them fails.
    pub(crate) fn fail_after(&self, calls: u32, failure: Failure) {
        self.record().planned = Some((failure, calls));
    }

    /// Whether an injected failure has occurred.
    pub(crate) fn has_failed(&self) -> bool {
        self.record().has_failed
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn assert_once(&self, call: &'static str) {
        let once = &mut self.record().once;
        assert!(!once.contains(&call), "`{call}` is called twice");
        once.push(call);
    }

    fn assert_after(&self, call: &str, earlier: &'static str) {
        let is_after = self.record().once.contains(&earlier);
        assert!(is_after, "`{call}` is called before `{earlier}`");
    }

    /// Asserts that no other thread is writing the snapshot at `last`.
    fn begin_writing(&self, last: Position) {
        let (own, writing) = (thread::current().id(), &mut self.record().writing);
        assert!(
            writing.iter().all(|&(id, at)| id == own || at != last),
            "two calls for the snapshot at {last:?} overlap"
        );
        writing.push((own, last));
    }

    fn is_due(&self, what: &'static str, failure: Failure) -> bool {
        let mut record = self.record();
        if record
            .injector
            .as_mut()
            .is_some_and(|fails| fails(what, failure))
        {
            record.has_failed = true;
            return true;
        }
        let Some((_, calls)) = record.planned.filter(|(planned, _)| *planned == failure) else {
            return false;
        };
        record.planned = calls.checked_sub(1).map(|calls| (failure, calls));
        record.has_failed = calls == 0;
        record.has_failed
    }

    /// Called at the start of an operation that could block in production. Asserts that no lock is
    /// held, and injects a panic if one is due.
    fn call(&self, what: &'static str) {
        places::assert_unlocked(what);
        self.world.run.reached_by_threads(what);
        if self.is_due(what, Failure::Panic) {
            // Unlike `panic!`, this skips the panic hook, which would fail the model.
            std::panic::resume_unwind(Box::new(what));
        }
    }

    /// Called when an on-disk state machine persists its state up to `index`. Asserts that the log
    /// is already durable up to that index, and injects any failure that is due.
    fn end_batch(&self, index: u64) -> Result<(), StorageError> {
        assert!(
            index <= self.world.disk(self.id.0).log.last().index,
            "a crash now would leave the state of {} ahead of its log",
            self.id
        );
        self.write("ends a batch")
    }

    /// Called at the start of a disk write. Injects a panic or a write error if one is due.
    fn write(&self, what: &'static str) -> Result<(), StorageError> {
        self.access(what, Failure::Error)
    }

    /// Called at the start of a state machine operation. Injects a panic or an error if one is due.
    fn run_machine(&self, what: &'static str) -> io::Result<()> {
        self.call(what);
        if self.is_due(what, Failure::Machine) {
            return Err(io::Error::other("the state machine is broken"));
        }
        Ok(())
    }

    fn access(&self, what: &'static str, failure: Failure) -> Result<(), StorageError> {
        self.call(what);
        if self.is_due(what, failure) {
            Err(StorageError::new("the disk is broken"))
        } else {
            Ok(())
        }
    }
}

impl World {
    /// Makes node `id` use an on-disk state machine from its next start, and returns a handle to
    /// that state machine's fake disk. The handle becomes stale if the cluster is then [copied from
    /// the cache](super::Cluster::prepared), because the copy gets a new disk.
    pub(crate) fn state_on_disk(&self, id: u64) -> StateDisk {
        self.facts().states.entry(NodeId(id)).or_default().clone()
    }

    /// Enables lease reads for the nodes that start or restart after this call.
    pub(crate) fn use_leases(&self) {
        self.facts().leases = true;
    }

    /// Enables the failure detector for the nodes that start or restart after this call.
    pub(crate) fn use_process_checks(&self) {
        self.facts().checks_processes = true;
    }

    /// Sets whether messages from node `from` to node `to` are dropped. The opposite direction is
    /// not affected. Returns the previous setting.
    pub(crate) fn set_cut(&self, from: u64, to: u64, is_cut: bool) -> bool {
        let (link, cut) = ((NodeId(from), NodeId(to)), &mut self.facts().cut);
        if is_cut {
            !cut.insert(link)
        } else {
            cut.remove(&link)
        }
    }
}

impl Observer<NodeState> for Hosted<Watch> {
    fn observe(
        &self,
        thread: &'static str,
        section: &'static str,
        step: Step,
        state: Option<&NodeState>,
    ) {
        self.1.observe(thread, section, step, state);
        assert!(
            section != "finish applying" || thread == "apply",
            "thread {thread} runs the state machine, which only the apply thread may"
        );
        if let Some(state) = state {
            let mut record = self.0.record();
            record
                .writing
                .retain(|(id, _)| *id != thread::current().id());
            let view = View::of(state);
            if record.views.last() != Some(&view) {
                record.views.push(view);
            }
            record.due = Due::of(state);
            let position = record.views.len() - 1;
            let is_own = |(id, _): &mut (ThreadId, _)| *id == thread::current().id();
            for (_, mark) in record.marks.extract_if(.., is_own) {
                let facts = self.0.world.facts();
                mark.get_or_init(|| Moment {
                    committed: facts.known_committed(),
                    led: facts.invariants.latest_led.0,
                    view,
                    now: self.0.clock.now(),
                    position,
                });
            }
        }
    }

    fn handles(&self, thread: &'static str, input: &dyn Any) {
        self.1.handles(thread, input);
    }
}

impl Storage for Hosted<ModelDisk> {
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError> {
        self.0.assert_after("load", "log_reader");
        self.0.assert_once("load");
        self.0.record().is_loading = true;
        let mut stored = self.1.load(outside)?;
        stored.identity = None;
        stored.snapshot_length = self.0.snapshot_length();
        Ok(stored)
    }

    fn identity(&mut self, outside: &Outside) -> Result<Option<Identity>, StorageError> {
        self.0.assert_after("identity", "load");
        self.0.assert_once("identity");
        Ok(self.1.load(outside)?.identity)
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        let (name, stored) = (
            outside.thread(),
            self.0.world.facts().disks[&self.0.id].hard_state,
        );
        let is_urgent = batch.hard_state != stored || self.0.record().is_loading;
        assert!(
            name == "disk" || is_urgent && name != "leader",
            "thread {name} waits for a write that belongs to the disk thread"
        );
        if std::mem::take(&mut self.0.record().hangs) {
            self.0.record().hung = Some(thread::current());
            thread::park();
        }
        self.0.assert_after("write", "load");
        // Set `has_failed_write` now and clear it on success, so that it stays set after either an
        // error or a panic.
        let has_failed = std::mem::replace(&mut self.0.record().has_failed_write, true);
        assert!(!has_failed, "the storage is called after a failed write");
        self.0.write("writes to the disk")?;
        let _ordered = batch.snapshot.as_ref().map(|_| self.0.snapshots.lock());
        self.1.write(outside, batch)?;
        self.0.record().has_failed_write = false;
        Ok(())
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        self.0.assert_once("snapshot_store");
        Some(Arc::new(self.0.clone()))
    }

    fn log_reader(&mut self) -> Option<Arc<dyn LogReader>> {
        self.0.assert_after("log_reader", "snapshot_store");
        self.0.assert_once("log_reader");
        Some(Arc::new(self.0.clone()))
    }
}

impl LogReader for Host {
    fn entries(&self, first: u64, last: u64, _: usize) -> Result<Entries, StorageError> {
        self.read("reads the log")?;
        let commit = self.view().commit;
        assert!(
            first <= last && last <= commit,
            "entries {first} to {last} are read, of {commit} committed"
        );
        let facts = self.world.facts();
        let (log, kept) = (&facts.disks[&self.id].log, facts.kept.get(&self.id));
        let kept = kept.copied().flatten().unwrap_or(u64::MAX)..log.first();
        let entry = |index| {
            if kept.contains(&index) {
                facts.invariants.committed.entry(index)
            } else {
                log.get(index)
            }
        };
        let entries: Option<Vec<_>> = (first..=last).map(|at| entry(at).cloned()).collect();
        entries
            .map(Entries::from)
            .ok_or_else(|| StorageError::new("a snapshot has replaced the entries"))
    }
}

impl SnapshotStore for Host {
    fn save(
        &self,
        head: &SnapshotHead,
        state: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> Result<u64, StorageError> {
        self.begin_writing(head.last);
        self.write("saves a snapshot")?;
        self.files.save(head, state)
    }

    fn open(&self, last: Position) -> Result<Box<dyn SnapshotData>, StorageError> {
        self.read("opens a snapshot")?;
        let _ordered = self.snapshots.lock();
        // A real storage may delete a snapshot file as soon as a newer snapshot is recorded in its
        // log, so treat the older file as gone.
        if last.index < self.world.facts().disks[&self.id].log.before().index {
            self.world.reached("a snapshot is gone");
            return Err(StorageError::new("a later snapshot has replaced it"));
        }
        self.files.open(last)
    }

    fn receive(&self, so_far: &PartialSnapshot, chunk: &[u8]) -> Result<(), StorageError> {
        self.assert_after("receive", "partial");
        self.begin_writing(so_far.head.last);
        self.write("stores a chunk")?;
        self.files.receive(so_far, chunk)
    }

    fn complete(&self, head: &SnapshotHead) -> Result<(), StorageError> {
        self.begin_writing(head.last);
        self.write("completes a snapshot")?;
        self.files.complete(head)
    }

    fn discard_partial(&self, covered: u64) {
        places::assert_unlocked("discards a partial snapshot");
        self.files.discard_partial(covered);
    }

    fn check_files(&self) -> Result<(), StorageError> {
        self.access("checks the files", Failure::LostFiles)
    }

    fn partial(&self) -> Option<PartialSnapshot> {
        self.assert_once("partial");
        // `partial` is the last storage method that a node calls during startup.
        self.record().is_loading = false;
        let partial = self.files.partial();
        partial.filter(|partial| partial.received < partial.head.length)
    }
}

impl Transport for Hosted<ModelWire> {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        self.1.start(inbox)
    }

    fn max_payload(&self) -> usize {
        MAX_PAYLOAD
    }

    fn send(&self, outside: &Outside, messages: &[Message]) {
        self.0.call("sends");
        self.1.send(outside, messages);
        let mut facts = self.0.world.facts();
        for message in messages {
            if !facts.cut.contains(&(message.from, message.to)) {
                facts.held.push(message.clone());
            }
        }
    }

    fn checks_processes(&self) -> bool {
        self.0.world.facts().checks_processes
    }

    fn check_process(&self, _: &Outside, check: ProcessCheck) {
        places::assert_unlocked("checks a process");
        let mut facts = self.0.world.facts();
        if !facts.cut.contains(&(self.0.id, check.node)) {
            facts.questions.push((self.0.id, check));
        }
    }

    fn members_changed(&self, _: &Outside, members: &Members) {
        places::assert_unlocked("passes the members to the transport");
        let _ordered = self.0.reports.lock();
        self.0.record().members = Some(members.clone());
    }

    fn stop(&self, outside: &Outside) {
        self.1.stop(outside);
    }
}

impl StateMachine for Hosted<ModelMachine> {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        self.1.apply(at, command)
    }

    fn try_apply(&mut self, at: Applied, command: &[u8]) -> Result<Bytes, BoxError> {
        self.0.run_machine("applies a command")?;
        Ok(self.apply(at, command))
    }

    fn is_instant(&self) -> bool {
        self.1.is_instant()
    }

    fn snapshot(&mut self) -> Bytes {
        self.1.snapshot()
    }

    fn try_freeze(&mut self) -> Result<Box<dyn FrozenState>, BoxError> {
        self.0.run_machine("freezes the state")?;
        Ok(Box::new(Hosted(self.0.clone(), self.snapshot())))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.call("restores a snapshot");
        if self.0.is_due("restores a snapshot", Failure::Restore) {
            return Err(RestoreError::new("the snapshot has another format"));
        }
        self.1.restore(snapshot)
    }
}

impl FrozenState for Hosted<Bytes> {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        self.0.run_machine("writes the frozen state")?;
        output.write_all(&self.1)
    }
}
