//! The node's storage, transport and state machine. They record what the node does to them.
//!
//! The fakes of `World` report to one specification per execution. These models need several
//! independent copies of a node in one execution, and so have their own.

use std::any::Any;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard};

use biglock::lock::{Observer, Step};
use biglock::node::{MIN_PAYLOAD, NodeState};
use biglock::raft::{
    ClusterId, Entries, Identity, PartialSnapshot, ProcessCheck, Registry, RegistryAt, Sessions,
    SnapshotHead, StateVersion, StorageId,
};
use biglock::{
    Applied, Batch, Config, Entry, Inbox, LogReader, Members, Message, NodeId, Outside, Payload,
    Position, RestoreError, SnapshotData, SnapshotStore, StateMachine, Storage, StorageError,
    Stored, Term, Transport, TransportError, codec,
};
use biglock_spec::snapshot_files::SnapshotFiles;
use bytes::Bytes;

use super::claims::{self, Durable};
use super::peers::{FIRST_LEADER, OWN, Peers};
use super::schedule::{Schedule, Side};
use super::states::Setup;
use crate::harness::locked;
use crate::history::Event;
use crate::world::noop;

/// The size in bytes of the state in node 1's snapshots, which therefore have three chunks.
const STATE_BYTES: usize = 2 * MIN_PAYLOAD;

#[derive(Clone)]
pub(super) struct Fakes {
    record: Arc<Mutex<Record>>,
    peers: Arc<Mutex<Peers>>,
    pub(super) files: SnapshotFiles,
    schedule: Arc<Schedule>,
    setup: Setup,
}

#[derive(Default)]
pub(super) struct Record {
    pub(super) disk: Stored,
    /// The entries that a snapshot covers, but that the node has asked the storage to keep.
    kept: BTreeMap<u64, Entry>,
    /// The input whose write is in progress, and what was durable before. A write lasts until its
    /// thread takes the lock again.
    writing: Option<(Side, Durable)>,
    pub(super) is_full: bool,
    /// Whether the full disk has refused a batch.
    pub(super) has_refused: bool,
    pub(super) sent: Vec<Message>,
    /// The commit index at the start of the latest critical section.
    commit: u64,
    /// The first error of the checks in `claims`.
    pub(super) false_claim: Option<String>,
    /// The members that the transport knows.
    pub(super) members: Option<Members>,
    /// The failure detector's latest probe.
    pub(super) probe: Option<ProcessCheck>,
    /// The index of each command that the state machine has run since it was last restored,
    /// preceded by the index of that snapshot.
    pub(super) applied: Vec<u64>,
}

impl Record {
    pub(super) fn note(&mut self, checked: Result<(), String>) {
        self.false_claim = self.false_claim.take().or(checked.err());
    }
}

impl Fakes {
    /// The surroundings of a node that restarts. Its cluster has registered its data directories,
    /// unless `setup` rules that out.
    pub(super) fn new(config: &Config, setup: Setup, schedule: Arc<Schedule>) -> Fakes {
        let folder = |&id: &NodeId| (id, Some(StorageId(id.0)));
        let mut disk = Stored::default();
        let mut identity = Identity {
            folder: StorageId(OWN.0),
            registry: None,
        };
        if !matches!(setup, Setup::InMemory | Setup::NewCluster) {
            let registry = Registry {
                cluster: ClusterId(OWN.0),
                folders: config.members.iter().map(folder).collect(),
            };
            let payload = Payload::Registry(registry.clone().into());
            disk = disk.with_entries([Entry { payload, ..noop(1) }]);
            disk.hard_state.term = Term(1);
            identity.registry = Some((1, registry));
        } else if setup == Setup::NewCluster {
            // An initial member without this vote would conclude from the leader's first entry that
            // it has lost its data, and ignore all further inputs.
            (disk.hard_state.term, disk.hard_state.voted_for) = (Term(1), Some(FIRST_LEADER));
        }
        let is_in_memory = setup == Setup::InMemory;
        let record = Record {
            disk: disk.with_identity((!is_in_memory).then_some(identity)),
            ..Record::default()
        };
        Fakes {
            record: Arc::new(Mutex::new(record)),
            peers: Arc::default(),
            files: SnapshotFiles::default(),
            schedule,
            setup,
        }
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        locked(&self.record)
    }

    pub(super) fn peers(&self) -> MutexGuard<'_, Peers> {
        locked(&self.peers)
    }

    /// Starts an operation that can block, and that a node must therefore run without its lock.
    fn io(&self) -> &Fakes {
        self.schedule.did_io();
        self
    }
}

/// The state machine's part of a snapshot: the last index, and padding that reveals the author.
/// The padding grows with the index, so that no two snapshots have the same length.
fn state(author: NodeId, index: u64, length: usize) -> Vec<u8> {
    let mut state = index.to_be_bytes().to_vec();
    state.resize(length + index as usize, author.0 as u8);
    state
}

/// The data of a snapshot that the peer `author` has taken at `index`.
pub(super) fn snapshot_data(registry: Option<&RegistryAt>, author: NodeId, index: u64) -> Bytes {
    let sessions = Sessions::default();
    let (version, table) = match registry {
        Some(_) => (StateVersion::REGISTRY, codec::encode(&(sessions, registry))),
        None => (StateVersion::FIRST, codec::encode(&sessions)),
    };
    let mut head = (table.len() as u64).to_be_bytes();
    head[0] = version.0 - StateVersion::FIRST.0;
    [&head, &*table, &state(author, index, 32)].concat().into()
}

impl Observer<NodeState> for Fakes {
    fn observe(
        &self,
        thread: &'static str,
        section: &'static str,
        step: Step,
        state: Option<&NodeState>,
    ) {
        if let Some(NodeState { raft, .. }) = state
            && let Some(side) = self.schedule.side()
        {
            let mut record = self.record();
            if let Step::Entered | Step::Woke = step {
                record.writing.take_if(|(writer, _)| *writer == side);
                record.commit = raft.commit();
            } else {
                let checked = claims::check_state(raft, record.commit, &record.disk, &self.peers());
                record.note(checked);
            }
        }
        self.schedule.observe(thread, section, step, state);
    }

    fn handles(&self, thread: &'static str, input: &dyn Any) {
        if let Some(message) = input.downcast_ref::<Message>() {
            self.schedule.draw(|| Event::Handles {
                thread,
                message: message.clone(),
            });
        }
    }
}

impl Storage for Fakes {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        Ok(self.record().disk.clone().declining_marks())
    }

    fn identity(&mut self, _: &Outside) -> Result<Option<Identity>, StorageError> {
        Ok(self.record().disk.identity.clone())
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        self.schedule.draw(|| Event::Wrote {
            node: OWN,
            thread: outside.thread(),
            hard_state: batch.hard_state,
            log: batch.log.as_ref().map(|log| (log.first, log.entries.len())),
        });
        let mut record = self.io().record();
        if record.is_full && batch.snapshot.is_some() && batch.snapshot_length.is_none() {
            record.has_refused = true;
            return Err(StorageError::no_room("the disk is full"));
        }
        record.writing = self.schedule.side().zip(Some(Durable::of(&record.disk)));
        let Record { disk, kept, .. } = &mut *record;
        if let Some(snapshot) = &batch.snapshot {
            let wanted = batch.keep_from.unwrap_or(u64::MAX)..=snapshot.last.index;
            kept.extend(disk.log.iter().map(|(index, entry)| (index, entry.clone())));
            kept.retain(|index, _| wanted.contains(index));
            self.files.delete_before(snapshot.last);
        }
        disk.apply(batch);
        Ok(())
    }

    fn is_instant(&self) -> bool {
        self.setup == Setup::InMemory
    }

    fn is_volatile(&self) -> bool {
        self.setup == Setup::InMemory
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        let has_files = !matches!(self.setup, Setup::InMemory | Setup::NoSnapshotFiles);
        has_files.then(|| Arc::new(self.clone()) as _)
    }

    fn log_reader(&mut self) -> Option<Arc<dyn LogReader>> {
        Some(Arc::new(self.clone()))
    }
}

impl LogReader for Fakes {
    fn entries(&self, first: u64, last: u64, _: usize) -> Result<Entries, StorageError> {
        let Record { disk, kept, .. } = &*self.io().record();
        let entry = |index| disk.log.get(index).or(kept.get(&index)).cloned();
        let entries: Option<Entries> = (first..=last).map(entry).collect();
        entries.ok_or_else(|| StorageError::new("a snapshot has replaced the entries"))
    }
}

impl SnapshotStore for Fakes {
    fn save(
        &self,
        head: &SnapshotHead,
        state: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> Result<u64, StorageError> {
        self.io().files.save(head, state)
    }

    fn open(&self, last: Position) -> Result<Box<dyn SnapshotData>, StorageError> {
        let data = self.io().files.open(last)?;
        Ok(Box::new(OpenFile(data, self.schedule.clone())))
    }

    fn receive(&self, so_far: &PartialSnapshot, chunk: &[u8]) -> Result<(), StorageError> {
        self.io().files.receive(so_far, chunk)
    }

    fn complete(&self, head: &SnapshotHead) -> Result<(), StorageError> {
        self.io().files.complete(head)
    }

    fn discard_partial(&self, covered: u64) {
        self.io().files.discard_partial(covered);
    }

    fn check_files(&self) -> Result<(), StorageError> {
        self.io().files.check_files()
    }

    fn partial(&self) -> Option<PartialSnapshot> {
        self.files.partial()
    }
}

/// A snapshot file, whose reads count as I/O.
struct OpenFile(Box<dyn SnapshotData>, Arc<Schedule>);

impl io::Read for OpenFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.1.did_io();
        self.0.read(buffer)
    }
}

impl io::Seek for OpenFile {
    fn seek(&mut self, to: io::SeekFrom) -> io::Result<u64> {
        self.1.did_io();
        self.0.seek(to)
    }
}

impl Transport for Fakes {
    fn start(&self, _: Inbox) -> Result<(), TransportError> {
        Ok(())
    }

    fn send(&self, outside: &Outside, messages: &[Message]) {
        self.schedule.had_effect();
        for message in messages {
            self.schedule.draw(|| Event::Sent {
                thread: outside.thread(),
                message: message.clone(),
            });
            self.peers().receive(message);
            let mut record = self.record();
            let durable = record
                .writing
                .map_or(Durable::of(&record.disk), |(_, before)| before);
            record.note(claims::check_message(message, durable));
            record.sent.push(message.clone());
        }
    }

    fn max_payload(&self) -> usize {
        MIN_PAYLOAD
    }

    fn members_changed(&self, _: &Outside, members: &Members) {
        self.record().members = Some(members.clone());
    }

    fn checks_processes(&self) -> bool {
        true
    }

    fn check_process(&self, _: &Outside, probe: ProcessCheck) {
        self.record().probe = Some(probe);
    }

    fn stop(&self, _: &Outside) {}
}

impl StateMachine for Fakes {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        self.io().record().applied.push(at.index);
        Bytes::copy_from_slice(command)
    }

    fn snapshot(&mut self) -> Bytes {
        let index = self.io().record().applied.last().copied().unwrap_or(0);
        state(OWN, index, STATE_BYTES).into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let index = snapshot.first_chunk().copied().map(u64::from_be_bytes);
        let index = index.ok_or_else(|| RestoreError::new("the snapshot is truncated"))?;
        self.io().record().applied = vec![index];
        Ok(())
    }
}
