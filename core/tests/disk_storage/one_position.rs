//! Two snapshots of one log position can differ in their bytes and their length. A node must not
//! mix up the one that it receives with its own, or with that of another leader.

use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex};

use biglock::node::Responder;
use biglock::raft::{AppendResult, Body, Chunk, Conflict, PartialSnapshot, Sessions};
use biglock::{
    Applied, Batch, Bytes, Change, Config, HardState, Members, NodeId, Outside, Position,
    RestoreError, SnapshotData, SnapshotHead, SnapshotStore, StateMachine, Storage, StorageError,
    Stored, Term, Time, codec,
};
use biglock_doubles::cluster::{append, appended, as_append, last};
use biglock_doubles::gate::{Gate, gate};
use biglock_doubles::manual_time::{settle, tick};
use biglock_doubles::{HookedStorage, SharedStorage};

use crate::scripted::Scripted;

/// The terms of the entries that all snapshots cover.
const COVERED: &[u64] = &[1, 1];

/// A state whose snapshots consist of any amount of padding. Its own have this many bytes.
struct Padding(usize);

impl StateMachine for Padding {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&mut self) -> Bytes {
        vec![0; self.0].into()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// The files of a store for one position.
#[derive(Clone, Default)]
struct Files {
    /// Whether a second snapshot is discarded instead of replacing the first.
    keeps_first: bool,
    complete: Option<Vec<u8>>,
    received: Vec<u8>,
    partial: Option<PartialSnapshot>,
    saves: usize,
    fails_next_open: bool,
    /// The number of bytes that each new snapshot silently loses.
    lost_bytes: usize,
}

impl Files {
    fn publish(&mut self, mut data: Vec<u8>) {
        data.truncate(data.len() - self.lost_bytes);
        if self.complete.is_none() || !self.keeps_first {
            self.complete = Some(data);
        }
    }
}

struct Store {
    files: Mutex<Files>,
    receives: Gate<()>,
}

impl Store {
    fn new(files: Files, receives: Gate<()>) -> Arc<Store> {
        let files = Mutex::new(files);
        Arc::new(Store { files, receives })
    }

    fn files(&self) -> Files {
        self.files.lock().unwrap().clone()
    }
}

impl SnapshotStore for Store {
    fn save(
        &self,
        _: &SnapshotHead,
        state: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> Result<u64, StorageError> {
        let (mut files, mut data) = (self.files.lock().unwrap(), Vec::new());
        state(&mut data).unwrap();
        files.saves += 1;
        files.publish(data.clone());
        Ok(data.len() as u64)
    }

    fn open(&self, _: Position) -> Result<Box<dyn SnapshotData>, StorageError> {
        if std::mem::take(&mut self.files.lock().unwrap().fails_next_open) {
            return Err(StorageError::new("too many open files"));
        }
        Ok(Box::new(io::Cursor::new(self.files().complete.unwrap())))
    }

    fn receive(&self, so_far: &PartialSnapshot, mut chunk: &[u8]) -> Result<(), StorageError> {
        self.receives.wait();
        let (mut files, mut partial) = (self.files.lock().unwrap(), so_far.clone());
        files.received.truncate(so_far.received as usize);
        partial.received += chunk.read_to_end(&mut files.received).unwrap() as u64;
        files.partial = Some(partial);
        Ok(())
    }

    fn complete(&self, _: &SnapshotHead) -> Result<(), StorageError> {
        let mut files = self.files.lock().unwrap();
        let data = std::mem::take(&mut files.received);
        files.partial = None;
        files.publish(data);
        Ok(())
    }

    fn partial(&self) -> Option<PartialSnapshot> {
        self.files().partial
    }
}

struct WithStore<S>(S, Arc<Store>);

impl<S: Storage> Storage for WithStore<S> {
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError> {
        self.0.load(outside)
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        self.0.write(outside, batch)
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        Some(self.1.clone())
    }
}

fn follower(log: impl Storage + 'static, store: &Arc<Store>) -> Scripted {
    Scripted::start(
        Config::new(1, 1..=3),
        WithStore(log, store.clone()),
        Padding(50),
    )
}

/// The data of a snapshot with this much padding.
fn padded(padding: usize) -> Vec<u8> {
    let table = codec::encode(&Sessions::default());
    let length = (table.len() as u64).to_be_bytes();
    [&length[..], &table, &vec![0; padding]].concat()
}

/// The two InstallSnapshot requests for a snapshot with this much padding.
fn chunks(padding: usize) -> [Body; 2] {
    let data = padded(padding);
    let head = SnapshotHead {
        last: last(COVERED),
        time: Time::ZERO,
        members: Members::voting((1..=3).map(NodeId)),
        length: data.len() as u64,
    };
    [0..10, 10..data.len()].map(|part| Body::InstallSnapshot {
        chunk: Chunk {
            last: head.last,
            head: (part.start == 0).then(|| head.clone()),
            offset: part.start as u64,
            bytes: data[part].to_vec().into(),
        },
        beat: Default::default(),
    })
}

/// Commits the covered entries, and asks for a snapshot without waiting for it.
fn overtake(follower: &Scripted, term: u64) {
    follower.deliver(term, append(&[], COVERED, 2));
    let (threads, caller) = (follower.node.internals(), Responder::promise().0);
    threads.snapshot(&mut Outside::caller(), caller).unwrap();
    settle(&follower.node);
}

/// Holds the writes of a leader's first `count` chunks while `meanwhile` runs. Then checks that the
/// node records the real length of its snapshot, which decides how much of it a leader sends.
fn check_recorded_length(count: usize, meanwhile: impl Fn(&Scripted)) {
    for (keeps_first, padding) in [(false, 20), (false, 80), (true, 20), (true, 80)] {
        let (log, (opener, receives)) = (SharedStorage::default(), gate());
        let store = Store::new(
            Files {
                keeps_first,
                ..Files::default()
            },
            receives,
        );
        let follower = follower(log.clone(), &store);
        for chunk in chunks(padding).into_iter().take(count) {
            follower.deliver(1, chunk);
        }
        // Leave only the last chunk unwritten.
        (1..count).for_each(|_| opener.send(()));
        settle(&follower.node);
        meanwhile(&follower);
        let overlapping_saves = store.files().saves;
        drop(opener);
        settle(&follower.node);
        assert_eq!(overlapping_saves, 0);
        let length = store.files().complete.unwrap().len() as u64;
        let inputs = (count, keeps_first, padding);
        assert_eq!(log.stored().snapshot_length, Some(length), "{inputs:?}");
    }
}

#[test]
fn a_node_saves_its_own_snapshot_after_the_received_chunks() {
    for (count, term) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        check_recorded_length(count, |follower| overtake(follower, term));
    }
}

#[test]
fn two_leaders_can_send_the_same_position() {
    for count in [1, 2] {
        check_recorded_length(count, |follower| {
            for chunk in chunks(50) {
                follower.deliver(2, chunk);
            }
        });
    }
}

/// A store may use one temporary file for both, so a `save` can overwrite the received part.
#[test]
fn a_restart_resumes_a_transfer_only_if_no_save_has_begun() {
    for log_hangs in [false, true] {
        let (log, (opener, writes)) = (SharedStorage::default(), gate::<()>());
        let slow = HookedStorage::new(log.clone()).on_write(move |inner, outside, batch| {
            if batch.snapshot.is_some() || (log_hangs && batch.log.is_some()) {
                writes.wait();
            }
            inner.write(outside, batch)
        });
        let (store, [first, second]) = (Store::new(Files::default(), gate().1), chunks(50));
        let crashing = follower(slow, &store);
        crashing.deliver(1, first);
        overtake(&crashing, 1);
        let (stored, files) = (log.stored().clone(), store.files());
        drop(opener);
        settle(&crashing.node);
        assert_eq!(
            store.files().saves,
            1,
            "without a crash, the snapshot is taken"
        );

        let has_saved = files.saves > 0;
        let restarted = follower(SharedStorage::new(stored), &Store::new(files, gate().1));
        restarted.deliver(1, second);
        let has_resumed = restarted.node.status().last_snapshot == last(COVERED);
        assert_eq!((has_saved, has_resumed), (!log_hangs, log_hangs));
    }
}

/// Adds node 2 as an empty learner, and returns the length of the first snapshot that it completes.
fn length_sent_to_learner(leader: &Scripted) -> u64 {
    let (id, address) = (NodeId(2), String::new());
    let change = Change::AddLearner { id, address };
    leader.node.change_members(&change).unwrap();
    let mut length = None;
    for _ in 0..100 {
        tick(&leader.node, 100);
        for message in leader.take_sent() {
            if let Some(((prev @ 1.., _), ..)) = as_append(&message) {
                let (term, first) = (None, 1);
                let conflict = Conflict { prev, term, first };
                leader.deliver(1, appended(AppendResult::Conflict(conflict)));
            } else if let Body::InstallSnapshot { chunk, beat } = message.body
                && !chunk.bytes.is_empty()
            {
                length = chunk.head.map(|head| head.length).or(length);
                let (last, received) = (chunk.last, chunk.offset + chunk.bytes.len() as u64);
                if Some(received) == length {
                    return received;
                }
                leader.deliver(
                    1,
                    Body::SnapshotReply {
                        last,
                        received,
                        beat,
                    },
                );
            }
        }
    }
    panic!("the learner gets no snapshot");
}

#[test]
fn a_leader_sends_a_whole_snapshot_after_a_failed_length_check() {
    for (own, kept) in [(50, 20), (50, 200), (100_000, 101_000)] {
        let files = Files {
            keeps_first: true,
            complete: Some(vec![0; kept]),
            fails_next_open: true,
            ..Files::default()
        };
        let store = Store::new(files, gate().1);
        let storage = WithStore(SharedStorage::default(), store.clone());
        let mut config = Config::new(1, [1]);
        config.trailing_entries = 0;
        let leader = Scripted::start(config, storage, Padding(own));
        tick(&leader.node, 900);
        leader.node.snapshot().unwrap();
        // The replacement has a later position, so the store has no earlier snapshot to keep.
        store.files.lock().unwrap().keeps_first = false;
        let sent = length_sent_to_learner(&leader);
        assert_eq!(sent, store.files().complete.unwrap().len() as u64);
    }
}

/// The log of a node that starts in this term.
fn log_in_term(term: u64) -> SharedStorage {
    let (term, voted_for) = (Term(term), None);
    SharedStorage::new(Stored::new(HardState { term, voted_for }))
}

/// Lets a node save or receive a snapshot. Returns the length that it records and the stored one.
fn lengths(files: Files, first_term: u64, is_received: bool) -> (u64, u64) {
    let (log, store) = (log_in_term(first_term), Store::new(files, gate().1));
    let follower = follower(log.clone(), &store);
    if is_received {
        for chunk in chunks(50) {
            follower.deliver(1, chunk);
        }
    } else {
        overtake(&follower, 1);
    }
    let recorded = log.stored().snapshot_length.unwrap();
    (recorded, store.files().complete.unwrap().len() as u64)
}

#[test]
fn a_node_does_not_adopt_the_length_of_a_truncated_snapshot() {
    for (first_term, is_received) in [(0, false), (0, true), (1, false), (1, true)] {
        let files = Files {
            lost_bytes: 3,
            ..Files::default()
        };
        let (recorded, stored) = lengths(files, first_term, is_received);
        assert_eq!(recorded, stored + 3, "{first_term} {is_received}");
    }
}

#[test]
fn a_node_adopts_a_longer_snapshot_only_if_an_earlier_process_may_have_left_it() {
    for (first_term, is_received) in [(0, false), (0, true), (1, false), (1, true)] {
        let files = Files {
            keeps_first: true,
            complete: Some(padded(200)),
            ..Files::default()
        };
        let (recorded, stored) = lengths(files, first_term, is_received);
        assert_eq!(recorded == stored, first_term == 1, "{is_received}");
    }
}

#[test]
fn a_transfer_starts_over_if_a_crash_came_between_its_last_chunk_and_its_completion() {
    let [Body::InstallSnapshot { chunk, .. }, _] = chunks(50) else {
        unreachable!("these are chunks");
    };
    let (term, head) = (Term(1), chunk.head.unwrap());
    let received = head.length;
    let files = Files {
        received: padded(50),
        partial: Some(PartialSnapshot {
            term,
            head,
            received,
        }),
        ..Files::default()
    };
    assert_eq!(lengths(files, 1, true), (received, received));
}
