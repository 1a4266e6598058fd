//! Nodes that the shipped start assembles: default settings, an identity, snapshots in files, a log
//! reader, and all code of the user on the apply thread.

use std::any::Any;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use biglock::lock::{Observer, Step};
use biglock::node::{NodeState, NodeThreads};
use biglock::raft::{Entries, Identity, PartialSnapshot, SnapshotHead, StorageId};
use biglock::{
    Applied, Batch, Clock, Config, Inbox, LogReader, Members, Message, Node, NodeId, Outside,
    Payload, Position, RestoreError, SnapshotData, SnapshotStore, StateMachine, Storage,
    StorageError, Stored, Time, Transport, TransportError,
};
use bytes::Bytes;

use super::fakes::{ModelDisk, ModelMachine, ModelWire, Watch};
use super::{MAX_PAYLOAD, TIMEOUT, Wire, World};
use crate::history::View;
use crate::loom::{checker, probe};
use crate::snapshot_files::SnapshotFiles;
use crate::state_disk::StateDisk;

/// The heartbeat interval of these nodes.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(40);

/// The threads of a started node.
pub(crate) const THREADS: [&str; 6] = [
    "election", "leader", "disk", "apply", "snapshot", "transfer",
];

/// How a call of the storage, the transport or the state machine fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// A write returns an error.
    Error,
    /// A read of the log or of a snapshot returns an error.
    Read,
    /// The state machine refuses a snapshot.
    Restore,
    /// Any call panics.
    Panic,
}

/// Everything around one node. It checks which thread calls it, and can fail.
#[derive(Clone)]
pub(crate) struct Host {
    id: NodeId,
    world: World,
    files: SnapshotFiles,
    record: Arc<Mutex<Record>>,
    /// Shows the checker that the order of two reports of the members matters.
    reports: Arc<checker::Mutex<()>>,
}

#[derive(Default)]
struct Record {
    view: Option<View>,
    due: Due,
    /// A failure, and the number of calls that succeed before it.
    planned: Option<(Failure, u32)>,
    has_failed: bool,
    members: Option<Members>,
}

/// From when on each thread of a node has work.
#[derive(Clone, Copy, Default)]
pub(crate) struct Due {
    /// The election thread with a ballot.
    pub(crate) counting: Option<Time>,
    /// In the order of [`THREADS`].
    pub(crate) threads: [Option<Time>; 6],
}

impl Due {
    fn of(state: &NodeState) -> Due {
        if state.stopped().is_some() {
            return Due::default();
        }
        let (raft, now_if) = (&state.raft, |has_work: bool| has_work.then_some(Time::ZERO));
        let is_over = raft.campaign_running().is_none() || raft.standing().is_some();
        Due {
            counting: now_if(is_over).or(raft.next_look()),
            threads: [
                raft.election_deadline(),
                state.upkeep_due(),
                now_if(state.has_write()),
                now_if(state.has_apply_work()),
                now_if(state.has_frozen()),
                now_if(state.has_pieces()),
            ],
        }
    }
}

/// A fake of the other models, with the checks and failures of a [`Host`].
struct Hosted<T>(Host, T);

impl Host {
    /// The host of node `id`, with an empty disk.
    pub(crate) fn new(world: &World, id: u64) -> Host {
        let mut disk = Stored::default();
        disk.identity = Some(Identity {
            folder: StorageId(id),
            registry: None,
        });
        world.ledger().disks.insert(NodeId(id), disk);
        let files = SnapshotFiles::default();
        world.ledger().files.insert(NodeId(id), (files.clone(), 0));
        Host {
            id: NodeId(id),
            world: world.clone(),
            files,
            record: Arc::default(),
            reports: Arc::default(),
        }
    }

    /// The host after a restart of its machine, with the same disk. Its node must have stopped.
    pub(crate) fn restarted(&self) -> Host {
        let mut ledger = self.world.ledger();
        ledger.roles.remove(&self.id);
        ledger.restarted(self.id);
        *ledger.boots.entry(self.id).or_default() += 1;
        Host {
            record: Arc::default(),
            ..self.clone()
        }
    }

    /// The length of the file of the stored snapshot.
    pub(crate) fn snapshot_length(&self) -> Option<u64> {
        let last = self.world.disk(self.id.0).snapshot?.last;
        self.files.data(last).map(|data| data.len() as u64)
    }

    fn boot(&self) -> u64 {
        let boots = &self.world.ledger().boots;
        boots.get(&self.id).copied().unwrap_or(0)
    }

    /// Assembles its node. Nodes 1 to `members` found the cluster, and a later one joins it. Node 1
    /// has the shortest election timeout. All messages are [held](World::held).
    pub(crate) fn assemble(&self, members: u64) -> Arc<NodeThreads> {
        let machine = ModelMachine {
            node: self.id,
            boot: self.boot(),
            // A started node must use the apply thread nevertheless.
            instant: true,
            world: self.world.clone(),
            done: Default::default(),
        };
        let state = self.world.ledger().states.get(&self.id).cloned();
        if let Some(state) = state {
            let host = self.clone();
            let machine = state.open(machine, move |index| Ok(host.end_batch(index)?));
            return self.assemble_with(members, machine);
        }
        self.assemble_with(members, Hosted(self.clone(), machine))
    }

    /// The same with this state machine.
    pub(crate) fn assemble_with(
        &self,
        members: u64,
        state: impl StateMachine + 'static,
    ) -> Arc<NodeThreads> {
        let (node, boot, world) = (self.id, self.boot(), &self.world);
        let mut config = match node.0 <= members {
            true => Config::new(node.0, 1..=members),
            false => Config::joining(node.0),
        };
        let timeout = TIMEOUT + Duration::from_millis(50 * (node.0 - 1));
        (config.election_timeout_min, config.election_timeout_max) = (timeout, timeout);
        config.heartbeat_interval = HEARTBEAT;
        config.trailing_entries = 0;
        (config.clock, config.seed) = (Clock::manual(), Some(node.0));
        let machine = world.run.machine(node);
        let disk = ModelDisk {
            node,
            boot,
            failing: false,
            instant: false,
            files: Some(self.files.clone()),
            has_model_state: (&state as &dyn Any).is::<Hosted<ModelMachine>>(),
            world: world.clone(),
            machine: machine.clone(),
        };
        let wire = ModelWire {
            node,
            boot,
            world: world.clone(),
            kind: Wire::Nowhere,
            machine,
        };
        let watch = Arc::new(Hosted(
            self.clone(),
            Watch {
                node,
                boot,
                world: world.clone(),
            },
        ));
        let (disk, wire) = (Hosted(self.clone(), disk), Hosted(self.clone(), wire));
        let threads =
            Node::assemble(config, disk, wire, state, Some(watch)).expect("the node starts");
        world.run.register(node, threads.clone());
        threads
    }

    /// The node as its latest critical section left it.
    pub(crate) fn view(&self) -> View {
        self.record().view.expect("a section has run")
    }

    /// The work that this section left.
    pub(crate) fn due(&self) -> Due {
        self.record().due
    }

    /// The members that the transport received last.
    pub(crate) fn members(&self) -> Option<Members> {
        self.record().members.clone()
    }

    /// Lets a call fail, after this many that could fail in this way.
    pub(crate) fn fail_after(&self, calls: u32, failure: Failure) {
        self.record().planned = Some((failure, calls));
    }

    /// Whether that has happened.
    pub(crate) fn has_failed(&self) -> bool {
        self.record().has_failed
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_due(&self, failure: Failure) -> bool {
        let mut record = self.record();
        let Some((_, calls)) = record.planned.filter(|(planned, _)| *planned == failure) else {
            return false;
        };
        record.planned = calls.checked_sub(1).map(|calls| (failure, calls));
        record.has_failed = calls == 0;
        record.has_failed
    }

    /// A call that may block or panic.
    fn call(&self, what: &'static str) {
        probe::assert_unlocked(what);
        self.world.run.reached_by_threads(what);
        if self.is_due(Failure::Panic) {
            // Without the panic hook, which would end the search.
            std::panic::resume_unwind(Box::new(what));
        }
    }

    /// The end of a batch of a state on disk.
    fn end_batch(&self, index: u64) -> Result<(), StorageError> {
        assert!(
            index <= self.world.disk(self.id.0).log.last().index,
            "a crash now would leave the state of {} ahead of its log",
            self.id
        );
        self.write("ends a batch")
    }

    /// A call that may also return an error.
    fn write(&self, what: &'static str) -> Result<(), StorageError> {
        self.access(what, Failure::Error)
    }

    fn access(&self, what: &'static str, failure: Failure) -> Result<(), StorageError> {
        self.call(what);
        match self.is_due(failure) {
            true => Err(StorageError::new("the disk is broken")),
            false => Ok(()),
        }
    }
}

impl World {
    /// Lets node `id` keep its state on disk, from its next start on.
    pub(crate) fn state_on_disk(&self, id: u64) -> StateDisk {
        self.ledger().states.entry(NodeId(id)).or_default().clone()
    }

    /// The highest commit index that any node has had.
    pub(crate) fn commit_index(&self) -> u64 {
        self.ledger().known_committed()
    }

    /// The members of the last committed entry that changes them.
    pub(crate) fn committed_members(&self) -> Option<Members> {
        let ledger = self.ledger();
        let entries = ledger.committed.entries(1..=u64::MAX);
        let changes = entries.filter_map(|(_, entry)| match &entry.payload {
            Payload::Members(members) => Some(Members::clone(members)),
            _ => None,
        });
        changes.last()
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
            (record.view, record.due) = (Some(View::of(state)), Due::of(state));
        }
    }

    fn handles(&self, thread: &'static str, input: &dyn Any) {
        self.1.handles(thread, input);
    }
}

impl Storage for Hosted<ModelDisk> {
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError> {
        let mut stored = self.1.load(outside)?;
        stored.identity = None;
        stored.snapshot_length = self.0.snapshot_length();
        Ok(stored)
    }

    fn identity(&mut self, outside: &Outside) -> Result<Option<Identity>, StorageError> {
        Ok(self.1.load(outside)?.identity)
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        let (thread, stored) = (
            outside.thread(),
            self.0.world.ledger().disks[&self.0.id].hard_state,
        );
        let is_urgent = batch.hard_state != stored || batch.founders.is_some();
        assert!(
            thread == "disk" || is_urgent && thread != "leader",
            "thread {thread} waits for a write that belongs to the disk thread"
        );
        self.0.write("writes to the disk")?;
        self.1.write(outside, batch)
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        Some(Arc::new(self.0.clone()))
    }

    fn log_reader(&mut self) -> Option<Arc<dyn LogReader>> {
        Some(Arc::new(self.0.clone()))
    }
}

impl LogReader for Host {
    fn entries(&self, first: u64, last: u64, _: usize) -> Result<Entries, StorageError> {
        self.access("reads the log", Failure::Read)?;
        let commit = self.view().commit;
        assert!(
            first <= last && last <= commit,
            "entries {first} to {last} are read, of {commit} committed"
        );
        let log = self.world.disk(self.id.0).log;
        let entries: Option<Vec<_>> = (first..=last)
            .map(|index| log.get(index).cloned())
            .collect();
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
        self.write("saves a snapshot")?;
        self.files.save(head, state)
    }

    fn open(&self, last: Position) -> Result<Box<dyn SnapshotData>, StorageError> {
        self.access("opens a snapshot", Failure::Read)?;
        self.files.open(last)
    }

    fn receive(&self, so_far: &PartialSnapshot, chunk: &[u8]) -> Result<(), StorageError> {
        self.write("stores a chunk")?;
        self.files.receive(so_far, chunk)
    }

    fn complete(&self, head: &SnapshotHead) -> Result<(), StorageError> {
        self.write("completes a snapshot")?;
        self.files.complete(head)
    }

    fn partial(&self) -> Option<PartialSnapshot> {
        let partial = self.files.partial();
        partial.filter(|it| it.received < it.head.length)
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
        let mut ledger = self.0.world.ledger();
        for message in messages {
            if !ledger.cut.contains(&(message.from, message.to)) {
                ledger.held.push(message.clone());
            }
        }
    }

    fn members_changed(&self, _: &Outside, members: &Members) {
        probe::assert_unlocked("passes the members to the transport");
        let _ordered = self.0.reports.lock();
        self.0.record().members = Some(members.clone());
    }

    fn stop(&self, outside: &Outside) {
        self.1.stop(outside);
    }
}

impl StateMachine for Hosted<ModelMachine> {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        self.0.call("applies a command");
        self.1.apply(at, command)
    }

    fn is_instant(&self) -> bool {
        self.1.is_instant()
    }

    fn snapshot(&mut self) -> Bytes {
        self.0.call("freezes the state");
        self.1.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.call("restores a snapshot");
        if self.0.is_due(Failure::Restore) {
            return Err(RestoreError::new("the snapshot has another format"));
        }
        self.1.restore(snapshot)
    }
}
