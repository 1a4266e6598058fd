//! Mistakes in a user's state machine or log reader that the node makes harmless.

use std::io::{self, Read, Write};
use std::sync::Arc;

use biglock::node::{Applier, ApplyResult, Job, try_read_entries};
use biglock::raft::{AppendResult, Body, Conflict, EntriesToRead};
use biglock::{
    Applied, Batch, Bytes, Change, Config, Entries, FrozenState, LogReader, Members, NodeId,
    Outside, Position, RestoreError, SnapshotHead, StateMachine, Storage, StorageError, Stored,
    Term, Time, WithSnapshotFiles,
};
use biglock_doubles::SharedStorage;
use biglock_doubles::cluster::{appended, as_append};
use biglock_doubles::data_dir::entry;
use biglock_doubles::gate::{Gate, gate};
use biglock_doubles::manual_time::{settle, tick};

use crate::dir;
use crate::scripted::Scripted;

/// A state that calls `read` and `write` where it needs `read_exact` and `write_all`.
#[derive(Clone)]
struct Hasty([u8; 5]);

impl StateMachine for Hasty {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&mut self) -> Bytes {
        self.0.to_vec().into()
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        Box::new(self.clone())
    }

    fn restore(&mut self, mut snapshot: &[u8]) -> Result<(), RestoreError> {
        self.restore_from(&mut snapshot)
    }

    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        let _count = snapshot.read(&mut self.0).unwrap();
        Ok(())
    }
}

impl FrozenState for Hasty {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        output.write(&self.0).map(drop)
    }
}

struct ByteByByte<F>(F);

impl Read for ByteByByte<&[u8]> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(&mut buffer[..1])
    }
}

impl Write for ByteByByte<Vec<u8>> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.write(&data[..1])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_state_machine_sees_no_short_reads_or_writes() {
    let (last, time, members) = (Position::default(), Time::ZERO, Members::default());
    let job = Job::Freeze(SnapshotHead {
        last,
        time,
        members,
        length: 0,
    });
    let frozen = Applier::new(Hasty(*b"state")).run(&Outside::caller(), job);
    let ApplyResult::Frozen(mut frozen) = frozen else {
        panic!("{frozen:?}");
    };
    let (mut file, mut copy) = (ByteByByte(Vec::new()), Applier::new(Hasty([0; 5])));
    frozen.write_to(&mut file).unwrap();
    copy.restore_stored(last, &mut ByteByByte(&file.0[..]));
    assert_eq!(&copy.machine().0, b"state");
}

/// A storage whose reader returns whatever it has of the range, regardless of the byte limit.
#[derive(Clone)]
struct RangeScan(SharedStorage, Arc<Gate<()>>);

impl Storage for RangeScan {
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError> {
        self.0.load(outside)
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        self.0.write(outside, batch)
    }

    fn log_reader(&mut self) -> Option<Arc<dyn LogReader>> {
        Some(Arc::new(self.clone()))
    }
}

impl LogReader for RangeScan {
    fn entries(&self, first: u64, last: u64, _: usize) -> Result<Entries, StorageError> {
        self.1.wait();
        let stored = self.0.stored();
        let found = stored.log.iter().filter(|(index, _)| first <= *index);
        let found = found.take((last - first + 1) as usize);
        Ok(found.map(|(_, entry)| entry.clone()).collect())
    }
}

#[test]
fn a_leader_sends_only_as_many_entries_from_disk_as_fit_in_a_message() {
    let entry = entry(1, "command");
    let stored = Stored::default().with_entries(vec![entry.clone(); 5]);
    let reader = RangeScan(SharedStorage::new(stored), Arc::new(gate().1));
    let size = entry.size();
    for (max_payload, count) in [(1, 1), (3 * size - 1, 2), (3 * size, 3), (9 * size, 5)] {
        let wanted = EntriesToRead {
            to: NodeId(2),
            term: Term(1),
            first: 1,
            prev: Some(Position::default()),
            last: 5,
            only_term: false,
            max_payload,
        };
        let (_, entries) = try_read_entries(&reader, &wanted, max_payload).unwrap();
        assert_eq!(entries.len(), count);
    }
}

#[test]
fn a_leader_ignores_a_read_that_a_compaction_has_overtaken() {
    let (dir, (opener, reads)) = (dir(), gate());
    let storage = RangeScan(SharedStorage::default(), Arc::new(reads));
    let storage = WithSnapshotFiles::open(storage, dir.path()).unwrap();
    let mut config = Config::new(1, [1]);
    config.snapshot_after_bytes = 20_000;
    let leader = Scripted::start(config, storage, ());
    let put = || drop(leader.node.propose(vec![0; 500]).unwrap().wait().unwrap());
    tick(&leader.node, 900);
    // This evicts the first entries from memory, but does not trigger a snapshot.
    (0..25).for_each(|_| put());
    let (id, address) = (NodeId(2), String::new());
    leader
        .node
        .change_members(&Change::AddLearner { id, address })
        .unwrap();
    tick(&leader.node, 1000);
    let ((prev, _), ..) = leader.take_sent().iter().find_map(as_append).unwrap();
    let (term, first) = (None, 1);
    leader.deliver(
        1,
        appended(AppendResult::Conflict(Conflict { prev, term, first })),
    );
    // The first snapshot asks the storage to keep the learner's entries, but the second does not.
    for _ in 0..2 {
        leader.node.snapshot().unwrap();
        put();
    }
    settle(&leader.node);
    leader.take_sent();
    drop(opener);
    settle(&leader.node);
    tick(&leader.node, 1100);
    let sent = leader.take_sent();
    let first_data = sent
        .iter()
        .map(|message| message.body.inner())
        .find(|body| !matches!(body, Body::AppendEntries { entries, .. } if entries.is_empty()));
    assert!(
        matches!(first_data, Some(Body::InstallSnapshot { .. })),
        "{sent:?}"
    );
}
