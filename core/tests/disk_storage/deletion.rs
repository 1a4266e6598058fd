//! Obsolete files are deleted in small steps, and in larger ones while the deletion is behind.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use biglock::disk_parts::Sizes;
use biglock::raft::PartialSnapshot;
use biglock::{
    Batch, Clock, DiskStorage, MemoryStorage, NodeId, Outside, SnapshotHead, SnapshotStore,
    Storage, Term, WithSnapshotFiles,
};
use biglock_doubles::data_dir::{entry, snapshot, state};
use biglock_doubles::disk::{FakeDisk, Truncation};

const NORMAL_STEP: u64 = 1000;
const LARGE_STEP: u64 = 16 * NORMAL_STEP;
const CAPACITY: usize = 1 << 30;

/// A storage whose background thread takes each step of a deletion only when the test allows it.
struct Deleting {
    // These two fields are dropped first, which lets the background thread finish.
    steps: Receiver<Truncation>,
    held_step: Option<Truncation>,
    disk: FakeDisk,
    storage: Box<dyn Storage>,
    store: Arc<dyn SnapshotStore>,
    last_index: u64,
    snapshot_bytes: usize,
}

impl Deleting {
    /// Takes two snapshots, and holds the first step in the deletion of the older one.
    fn start(is_wrapped: bool, snapshot_bytes: usize) -> Deleting {
        let (disk, mut sizes) = (FakeDisk::default(), Sizes::default());
        (sizes.long, sizes.long_after_snapshot) = (20_000, 20_000);
        (sizes.freed, sizes.shortest_spare) = (NORMAL_STEP, u64::MAX);
        disk.limit(Some(CAPACITY));
        let (dir, clock) = (Arc::new(disk.clone()), Clock::manual());
        let mut storage: Box<dyn Storage> = if is_wrapped {
            let log = MemoryStorage::new();
            Box::new(WithSnapshotFiles::open_in(log, dir, sizes, clock).unwrap())
        } else {
            let mut storage = DiskStorage::open_in(dir, NodeId(1), sizes, clock).unwrap();
            storage.start_thread().unwrap();
            Box::new(storage)
        };
        let mut deleting = Deleting {
            steps: disk.hold_truncations(),
            held_step: None,
            disk,
            store: storage.snapshot_store().unwrap(),
            storage,
            last_index: 0,
            snapshot_bytes,
        };
        deleting.take_snapshot();
        deleting.take_snapshot();
        assert_eq!(deleting.next_step(), NORMAL_STEP);
        deleting
    }

    /// Lets the held step run, holds the next one, and returns how many bytes that one will free.
    fn next_step(&mut self) -> u64 {
        self.held_step = None;
        let step = self.steps.recv_timeout(Duration::from_secs(20));
        self.held_step.insert(step.expect("a step")).freed
    }

    fn write(&mut self, batch: Batch) {
        self.storage.write(&Outside::claim("test"), batch).unwrap();
    }

    fn append(&mut self, bytes: usize) {
        self.last_index += 1;
        let entries = vec![entry(1, &"x".repeat(bytes))];
        self.write(Batch::new(state(1, None)).with_log(self.last_index, entries));
    }

    fn take_snapshot(&mut self) {
        self.append(1);
        let snapshot = snapshot(1, self.last_index, vec![7; self.snapshot_bytes]);
        self.write(Batch::new(state(1, None)).with_snapshot(snapshot));
    }

    /// Receives and records a leader's snapshot that ends beyond the log.
    fn install_snapshot(&mut self) {
        self.last_index += 10;
        let snapshot = snapshot(1, self.last_index, []);
        let head = SnapshotHead {
            last: snapshot.last,
            time: snapshot.time,
            members: snapshot.members.clone(),
            length: self.snapshot_bytes as u64,
        };
        let so_far = PartialSnapshot {
            term: Term(1),
            head,
            received: 0,
        };
        let data = vec![7; self.snapshot_bytes];
        self.store.receive(&so_far, &data).unwrap();
        self.store.complete(&so_far.head).unwrap();
        let mut batch = Batch::new(state(1, None)).with_snapshot(snapshot);
        batch.snapshot_length = Some(so_far.head.length);
        self.write(batch);
    }

    fn used_bytes(&self) -> usize {
        CAPACITY - self.disk.space().unwrap()
    }
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Write,
    /// The node calls `discard_partial` soon after every snapshot.
    DiscardPartial,
    OwnSnapshot,
    InstalledSnapshot,
}

#[test]
fn steps_are_larger_only_while_the_files_of_a_later_snapshot_wait() {
    use Event::*;
    let table: [(&[Event], u64); 9] = [
        (&[], NORMAL_STEP),
        (&[Write], NORMAL_STEP),
        (&[DiscardPartial], NORMAL_STEP),
        (&[DiscardPartial, Write, DiscardPartial], NORMAL_STEP),
        (&[OwnSnapshot], LARGE_STEP),
        (&[InstalledSnapshot], LARGE_STEP),
        (&[DiscardPartial, OwnSnapshot], LARGE_STEP),
        (&[OwnSnapshot, DiscardPartial], LARGE_STEP),
        (&[OwnSnapshot; 5], LARGE_STEP),
    ];
    let mut wrong = Vec::new();
    for is_wrapped in [false, true] {
        for (events, expected) in table {
            let mut deleting = Deleting::start(is_wrapped, 100_000);
            for event in events {
                match event {
                    Write => deleting.append(100),
                    DiscardPartial => deleting.store.discard_partial(2),
                    OwnSnapshot => deleting.take_snapshot(),
                    InstalledSnapshot => deleting.install_snapshot(),
                }
            }
            let steps = [(); 3].map(|()| deleting.next_step());
            if steps != [expected; 3] {
                wrong.push((is_wrapped, events, steps));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn steps_are_small_again_once_the_deletion_has_caught_up() {
    for is_wrapped in [false, true] {
        let mut deleting = Deleting::start(is_wrapped, 60_000);
        deleting.take_snapshot();
        // Four steps free the rest of the first snapshot. Then the second one is deleted.
        let steps = [(); 6].map(|()| deleting.next_step());
        assert_eq!(steps[..3], [LARGE_STEP; 3]);
        assert_eq!(steps[4..], [NORMAL_STEP; 2]);
        deleting.store.discard_partial(deleting.last_index);
        assert_eq!(deleting.next_step(), NORMAL_STEP);
    }
}

/// During each step of a deletion, the log and the snapshots each grow by two normal steps.
#[test]
fn the_directory_stops_growing_under_a_load_that_outruns_the_small_steps() {
    const STEPS_PER_SNAPSHOT: usize = 10;
    for is_wrapped in [false, true] {
        let bytes_per_step = 2 * NORMAL_STEP as usize;
        let mut deleting = Deleting::start(is_wrapped, STEPS_PER_SNAPSHOT * bytes_per_step);
        let peaks = [(); 3].map(|()| {
            let mut peak = 0;
            for step in 1..=10 * STEPS_PER_SNAPSHOT {
                deleting.append(bytes_per_step);
                if step % STEPS_PER_SNAPSHOT == 0 {
                    deleting.take_snapshot();
                }
                peak = peak.max(deleting.used_bytes());
                assert!(deleting.next_step() <= LARGE_STEP);
            }
            peak
        });
        assert!(peaks[2] <= peaks[0] + peaks[0] / 10, "{peaks:?}");
    }
}
