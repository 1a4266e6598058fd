//! Snapshots in a store of their own: what goes on while one is written, sent or received.

use std::collections::BTreeMap;
use std::io::{Cursor, Write};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;
use std::{io, thread};

use biglock::raft::{PartialSnapshot, Payload, Position, SnapshotHead};
use biglock::{
    Applied, Batch, Change, Config, Entries, Entry, FrozenState, LocalNetwork, LogReader, Node,
    NodeId, Outside, RestoreError, RoleKind, SnapshotData, SnapshotStore, StateMachine, Storage,
    StorageError, Stored, codec,
};
use biglock_doubles::watchdog::start_node;
use bytes::Bytes;

use super::harness::{Keeper, Kept, TIMEOUT, ends, snapshot_of};

/// A storage in memory whose snapshots are apart. All clones share the contents, so a node can be
/// started again with them.
#[derive(Clone, Default)]
struct Disk(Arc<Contents>);

#[derive(Default)]
struct Contents {
    stored: Mutex<Stored>,
    snapshots: Mutex<BTreeMap<Position, Vec<u8>>>,
    partial: Mutex<Option<(PartialSnapshot, Vec<u8>)>>,
    /// All entries that were written, and the first one that a reader may have.
    entries: Mutex<(u64, BTreeMap<u64, Entry>)>,
    /// The offsets at which chunks were received.
    offsets: Mutex<Vec<u64>>,
    /// Receives each snapshot that is being saved, and waits for the test.
    blocker: Mutex<Option<(Sender<SnapshotHead>, Receiver<()>)>>,
    /// The number of received chunks after which the disk fails.
    chunks_left: Mutex<Option<usize>>,
}

impl Disk {
    /// Makes each snapshot wait until the test sends a signal, or drops the sender.
    fn block_snapshots(&self) -> (Receiver<SnapshotHead>, Sender<()>) {
        let (began, asked) = channel();
        let (release, go) = channel();
        *self.0.blocker.lock().unwrap() = Some((began, go));
        (asked, release)
    }

    /// The data of a correct snapshot: the state after exactly the entries up to this one.
    fn state_at(&self, last: Position) -> Bytes {
        let all = &self.0.entries.lock().unwrap().1;
        let covered = all.range(..=last.index).map(|(_, entry)| &entry.payload);
        let commands = covered.filter_map(|payload| match payload {
            Payload::Command(command) => Some(command.to_vec()),
            _ => None,
        });
        let commands: Vec<Vec<u8>> = commands.collect();
        let mut data = snapshot_of(&codec::encode(&commands)).to_vec();
        // The latest state version has an optional registry after the sessions.
        let table = usize::from(data[7]);
        (data[0], data[7]) = (biglock::raft::StateVersion::LATEST.0 - 1, data[7] + 1);
        data.insert(8 + table, 0);
        data.into()
    }
}

impl Storage for Disk {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        Ok(self.0.stored.lock().unwrap().clone())
    }

    fn write(&mut self, _: &Outside, batch: Batch) -> Result<(), StorageError> {
        if let Some(snapshot) = &batch.snapshot {
            let snapshots = self.0.snapshots.lock().unwrap();
            let data = snapshots.get(&snapshot.last).expect("it was saved first");
            assert_eq!(batch.snapshot_length, Some(data.len() as u64));
            assert!(snapshot.data.is_empty(), "its data does not pass twice");
            let first = batch.keep_from.unwrap_or(snapshot.last.index + 1);
            self.0.entries.lock().unwrap().0 = first;
        }
        if let Some(log) = &batch.log {
            let mut all = self.0.entries.lock().unwrap();
            all.1.split_off(&log.first);
            all.1.extend((log.first..).zip(log.entries.iter().cloned()));
        }
        self.0.stored.lock().unwrap().apply(batch);
        Ok(())
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        Some(Arc::new(self.clone()))
    }

    fn log_reader(&mut self) -> Option<Arc<dyn LogReader>> {
        Some(Arc::new(self.clone()))
    }
}

impl LogReader for Disk {
    fn entries(&self, first: u64, last: u64, bytes: usize) -> Result<Entries, StorageError> {
        let all = self.0.entries.lock().unwrap();
        if first < all.0 {
            return Err(StorageError::new("these entries are no longer there"));
        }
        let mut left = bytes;
        let found = all.1.range(first..=last).enumerate();
        let found = found.take_while(|(nth, (_, entry))| {
            let fits = entry.size() <= left;
            left = left.saturating_sub(entry.size());
            *nth == 0 || fits
        });
        Ok(found.map(|(_, (_, entry))| entry.clone()).collect())
    }
}

impl SnapshotStore for Disk {
    fn save(
        &self,
        head: &SnapshotHead,
        state: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> Result<u64, StorageError> {
        if let Some((began, go)) = &*self.0.blocker.lock().unwrap() {
            let _ = began.send(head.clone());
            let _ = go.recv_timeout(TIMEOUT);
        }
        let mut data = Vec::new();
        state(&mut data).map_err(|_| StorageError::new("the state could not be written"))?;
        let length = data.len() as u64;
        self.0.snapshots.lock().unwrap().insert(head.last, data);
        Ok(length)
    }

    fn open(&self, last: Position) -> Result<Box<dyn SnapshotData>, StorageError> {
        let snapshots = self.0.snapshots.lock().unwrap();
        let data = snapshots.get(&last).cloned();
        let data = data.ok_or_else(|| StorageError::new("there is no such snapshot"))?;
        Ok(Box::new(Cursor::new(data)))
    }

    fn receive(&self, so_far: &PartialSnapshot, chunk: &[u8]) -> Result<(), StorageError> {
        if let Some(left) = &mut *self.0.chunks_left.lock().unwrap() {
            *left = left
                .checked_sub(1)
                .ok_or_else(|| StorageError::new("the disk is gone"))?;
        }
        self.0.offsets.lock().unwrap().push(so_far.received);
        let mut partial = self.0.partial.lock().unwrap();
        let before = partial.take().map_or(Vec::new(), |(_, data)| data);
        let mut data = match so_far.received {
            0 => Vec::new(),
            _ => before,
        };
        assert_eq!(
            data.len() as u64,
            so_far.received,
            "the chunks arrive in order"
        );
        data.extend_from_slice(chunk);
        let received = data.len() as u64;
        let so_far = PartialSnapshot {
            received,
            ..so_far.clone()
        };
        *partial = Some((so_far, data));
        Ok(())
    }

    fn complete(&self, head: &SnapshotHead) -> Result<(), StorageError> {
        let partial = self.0.partial.lock().unwrap().take();
        let (so_far, data) = partial.expect("it was received");
        assert_eq!((&so_far.head, data.len() as u64), (head, head.length));
        self.0.snapshots.lock().unwrap().insert(head.last, data);
        Ok(())
    }

    fn partial(&self) -> Option<PartialSnapshot> {
        let partial = self.0.partial.lock().unwrap();
        partial.as_ref().map(|(so_far, _)| so_far.clone())
    }
}

/// Starts a node. Node 1 leads, and keeps the leadership also on a busy machine.
fn start(network: &LocalNetwork, mut config: Config, disk: &Disk) -> (Arc<Node>, Kept) {
    let (min, max) = match config.id {
        NodeId(1) => (500, 600),
        _ => (5_000, 10_000),
    };
    config.election_timeout_min = Duration::from_millis(min);
    config.election_timeout_max = Duration::from_millis(max);
    config.check_quorum = false;
    let (keeper, kept) = Keeper::new();
    let transport = network.transport(config.id.into());
    let node = start_node(config, disk.clone(), transport, keeper);
    (Arc::new(node.expect("a node")), kept)
}

fn put(node: &Node, command: &[u8]) {
    let proposal = node.propose(command.to_vec()).expect("it leads");
    assert_eq!(proposal.wait().expect("it is committed"), command);
}

#[test]
fn commands_are_applied_while_a_snapshot_is_written() {
    let (network, disk) = (LocalNetwork::new(), Disk::default());
    let (asked, go) = disk.block_snapshots();
    let (node, kept) = start(&network, Config::new(1, [1]), &disk);
    node.wait_for_leader(TIMEOUT).expect("a leader");
    put(&node, b"before");
    let snapshot = {
        let node = node.clone();
        thread::Builder::new()
            .spawn(move || node.snapshot())
            .expect("a thread")
    };
    let head = asked.recv_timeout(TIMEOUT).expect("it begins to write");
    // The snapshot thread is busy now, and everything else works.
    put(&node, b"during");
    node.read_barrier().expect("a read");
    assert_eq!(kept.all(), [b"before", b"during"]);
    drop(go);
    let taken = snapshot.join().expect("it does not panic");
    assert_eq!(taken.expect("a snapshot"), head.last);
    node.shutdown().expect("it did not stop before");

    // The snapshot has the state at its last entry. The log has the rest.
    let stored = disk.0.stored.lock().unwrap().clone();
    assert_eq!(
        stored.snapshot.as_ref().map(|snapshot| snapshot.last),
        Some(head.last)
    );
    let (node, kept) = start(&network, Config::new(1, [1]), &disk);
    node.wait_for_leader(TIMEOUT).expect("a leader");
    node.read_barrier().expect("a read");
    assert_eq!(kept.all(), [b"before", b"during"]);
}

/// A request for a snapshot during another one is served by a second one, if something was applied
/// in between.
#[test]
fn a_request_during_a_snapshot_gets_one_that_covers_it() {
    let (network, disk) = (LocalNetwork::new(), Disk::default());
    let (asked, go) = disk.block_snapshots();
    let (node, _) = start(&network, Config::new(1, [1]), &disk);
    node.wait_for_leader(TIMEOUT).expect("a leader");
    put(&node, b"1");
    let request = |node: &Arc<Node>| {
        let node = node.clone();
        thread::Builder::new()
            .spawn(move || node.snapshot())
            .expect("a thread")
    };
    let first = request(&node);
    let head = asked.recv_timeout(TIMEOUT).expect("the first one");
    put(&node, b"2");
    let applied = node.status().applied_index;
    let second = request(&node);
    // The second request has arrived when the node counts two waiting callers.
    while node.internals().monitor().enter(
        &mut Outside::claim("test"),
        "count the callers",
        |section| section.waiting_callers(),
    ) < 2
    {
        thread::yield_now();
    }
    // The second snapshot has the effect of this command, too.
    put(&node, b"3");
    drop(go);
    assert_eq!(first.join().unwrap().expect("a snapshot"), head.last);
    let last = second.join().unwrap().expect("a snapshot");
    assert!(last.index >= applied, "{last:?} does not cover {applied}");
    for (last, data) in &*disk.0.snapshots.lock().unwrap() {
        assert!(
            disk.state_at(*last) == *data,
            "a snapshot must have the state after exactly the entries up to its last one"
        );
    }
}

/// A cluster of one with a long history, and a learner that needs its snapshot.
fn leader_with_snapshot(network: &LocalNetwork, disk: &Disk) -> (Arc<Node>, Kept) {
    let mut config = Config::new(1, [1]);
    config.snapshot_after_bytes = 64 << 10;
    let (node, kept) = start(network, config, disk);
    node.wait_for_leader(TIMEOUT).expect("a leader");
    for number in 0..40u8 {
        put(&node, &vec![number; 50_000]);
    }
    for _ in 0..2_000 {
        put(&node, b"small");
    }
    node.snapshot().expect("a snapshot");
    let learner = Change::AddLearner {
        id: NodeId(2),
        address: String::new(),
    };
    node.change_members(&learner).expect("a learner");
    (node, kept)
}

#[test]
fn a_follower_receives_a_snapshot_in_chunks_and_continues_after_a_restart() {
    let network = LocalNetwork::new();
    let (first, second) = (Disk::default(), Disk::default());
    // The disk of the learner fails after the first chunk.
    *second.0.chunks_left.lock().unwrap() = Some(1);
    let (leader, all) = leader_with_snapshot(&network, &first);
    let (node, _) = start(&network, Config::joining(2), &second);
    let stopped = {
        let node = node.clone();
        ends("the learner stops", move || node.wait_until_stopped())
    };
    assert!(
        stopped.to_string().contains("the disk is gone"),
        "{stopped}"
    );
    drop(node);
    let received = second.partial().expect("a part of it").received;
    assert!(received > 0);

    *second.0.chunks_left.lock().unwrap() = None;
    second.0.offsets.lock().unwrap().clear();
    let (node, kept) = start(&network, Config::joining(2), &second);
    let promote = leader.clone();
    ends("the learner catches up", move || {
        while promote.change_members(&Change::Promote(NodeId(2))).is_err() {}
    });
    assert_eq!(second.0.offsets.lock().unwrap().first(), Some(&received));
    node.read_barrier().expect("a read");
    assert!(kept.all() == all.all(), "the states differ");
    assert_eq!(leader.status().role, RoleKind::Leader);
}

/// The size of the log in memory.
fn log_bytes(node: &Node) -> usize {
    let mut outside = Outside::claim("test");
    let monitor = node.internals().monitor();
    monitor.enter(&mut outside, "measure the log", |section| {
        section.raft.log().bytes()
    })
}

/// The leader frees the memory of old entries. A follower that was away for a while gets them from
/// disk, and needs no snapshot.
#[test]
fn a_follower_that_lags_gets_entries_from_disk() {
    let network = LocalNetwork::new();
    let disks: [Disk; 3] = Default::default();
    let start = |id: u64| {
        let mut config = Config::new(id, 1..=3);
        config.snapshot_after_bytes = 300_000;
        start(&network, config, &disks[id as usize - 1])
    };
    let nodes: Vec<_> = (1..=3).map(start).collect();
    let leader = nodes[0].0.wait_for_leader(TIMEOUT).expect("a leader");
    let leader = leader.leader.expect("it is known").0;
    let away = leader % 3 + 1;
    let (node, all) = &nodes[leader as usize - 1];
    put(node, b"first");
    network.cut(away);
    for number in 0..240u32 {
        let mut command = vec![0; 1_000];
        command[..4].copy_from_slice(&number.to_be_bytes());
        put(node, &command);
        // Nothing but the end of the log is in memory.
        assert!(log_bytes(node) < 310_000);
    }
    let first = {
        let mut outside = Outside::claim("test");
        let monitor = node.internals().monitor();
        monitor.enter(&mut outside, "inspect the log", |section| {
            section.raft.log().first()
        })
    };
    network.mend(away);
    let (away, kept) = &nodes[away as usize - 1];
    let lagging = away.clone();
    ends(
        "it catches up",
        move || {
            while lagging.read_barrier().is_err() {}
        },
    );
    assert!(kept.all() == all.all(), "the states differ");
    // Half of `snapshot_after_bytes` holds 145 of the 242 entries. How many fewer are left depends
    // on the timing, because the log frees whole allocations.
    assert!(first > 242 - 145, "{first}");
    let received = disks
        .iter()
        .map(|disk| disk.0.offsets.lock().unwrap().len());
    assert_eq!(received.sum::<usize>(), 0, "a snapshot was sent");
}

/// A large state whose snapshot begins when the node stops.
#[derive(Clone)]
struct Large {
    node: Arc<OnceLock<Weak<Node>>>,
    began: Sender<()>,
    ended: Sender<()>,
}

impl StateMachine for Large {
    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        Bytes::copy_from_slice(command)
    }

    fn snapshot(&mut self) -> Bytes {
        unreachable!("a storage with files calls `freeze`")
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        Box::new(self.clone())
    }
}

impl FrozenState for Large {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        let node = self.node.get().and_then(Weak::upgrade);
        let node = node.expect("a node that runs");
        self.began.send(()).unwrap();
        node.wait_for_change(node.leadership(), None).unwrap_err();
        for _ in 0..100 {
            output.write_all(&[7; 1 << 20])?;
        }
        self.ended.send(()).unwrap();
        Ok(())
    }
}

/// The log would not name the snapshot any more.
#[test]
fn a_shutdown_ends_a_snapshot() {
    let (began, begins) = channel();
    let (ended, ends) = channel();
    let state = Large {
        node: Arc::default(),
        began,
        ended,
    };
    let (known, transport) = (state.node.clone(), LocalNetwork::new().transport(1));
    let node = start_node(Config::new(1, [1]), Disk::default(), transport, state);
    let node = Arc::new(node.unwrap());
    known.set(Arc::downgrade(&node)).unwrap();
    node.wait_for_leader(TIMEOUT).unwrap();
    put(&node, b"something to save");
    let asks = node.clone();
    let asked = thread::Builder::new().spawn(move || asks.snapshot());
    begins.recv_timeout(TIMEOUT).unwrap();
    node.shutdown().unwrap();
    assert!(ends.try_recv().is_err(), "the snapshot was not completed");
    assert!(asked.unwrap().join().unwrap().is_err());
}
