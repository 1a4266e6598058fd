//! The storage on disk after kill -9.
//!
//! This test is a program of its own. Between fork and exec, a child process holds the locks of its
//! parent's storages. Another test that reopens its storage at that moment would find it in use.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use biglock::{
    Batch, DiskStorage, Entries, Entry, HardState, Members, NodeId, Outside, Payload, Position,
    Snapshot, Storage, Stored, Term, Time,
};

fn open(dir: &Path) -> DiskStorage {
    biglock_doubles::open_or_create(dir, 1).unwrap()
}

fn load(storage: &mut DiskStorage) -> Stored {
    storage.load(&Outside::claim("test")).unwrap()
}

/// The batch with this number. Each batch changes term and vote, rewrites the last entry and
/// appends a few. Some contain a snapshot. They are so long that some begin a new file.
fn batch(number: u64) -> Batch {
    let first = (4 * number).saturating_sub(4).max(1);
    let entry = |index: u64| Entry {
        term: Term(number),
        time: Time::from_nanos(index),
        payload: Payload::Command(vec![number as u8; 7_919 * index as usize % 150_000].into()),
    };
    let hard_state = HardState {
        term: Term(number),
        voted_for: Some(NodeId(number)),
    };
    let batch = Batch::new(hard_state)
        .with_log(first, (first..=4 * number).map(entry).collect::<Entries>());
    if !number.is_multiple_of(5) {
        return batch;
    }
    let last = Position {
        term: Term(number - 1),
        index: first - 1,
    };
    batch.with_snapshot(Snapshot {
        last,
        time: Time::from_nanos(last.index),
        members: Members::voting([NodeId(1)]),
        data: vec![number as u8; 300_000].into(),
    })
}

/// The contents after that many writes.
fn expected(writes: u64) -> Stored {
    let mut stored = Stored::default();
    (1..=writes).for_each(|number| stored.apply(batch(number)));
    stored
}

/// The directory in which this program, when started again, writes until it is killed.
const WRITE_IN: &str = "BIGLOCK_TEST_WRITE_IN";
/// The test that the second process runs.
const THIS: &str = "nothing_that_was_written_is_lost_when_the_process_is_killed";

fn write_until_killed(dir: &Path) -> ! {
    let mut storage = open(dir);
    let from = load(&mut storage).hard_state.term.0 + 1;
    for number in from..u64::MAX {
        storage
            .write(&Outside::claim("test"), batch(number))
            .unwrap();
        println!("wrote {number}");
    }
    unreachable!("the process is killed before the numbers run out")
}

#[test]
fn nothing_that_was_written_is_lost_when_the_process_is_killed() {
    if let Some(dir) = std::env::var_os(WRITE_IN) {
        write_until_killed(dir.as_ref());
    }
    let dir = tempfile::tempdir().unwrap();
    for round in 0..8 {
        let mut writer = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", THIS, "--nocapture"])
            .env(WRITE_IN, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(writer.stdout.take().unwrap()).lines();
        let mut number = |line: std::io::Result<String>| {
            // The test harness prints the name of the test on the same line.
            line.unwrap().split_once("wrote ")?.1.parse::<u64>().ok()
        };
        let mut acknowledged = lines
            .by_ref()
            .filter_map(&mut number)
            .nth(3 + 5 * round)
            .expect("the writer writes");
        // With SIGKILL on Unix. Lines that it printed before count too.
        writer.kill().unwrap();
        writer.wait().unwrap();
        acknowledged = lines.filter_map(number).last().unwrap_or(acknowledged);

        let mut storage = open(dir.path());
        let found = load(&mut storage);
        let Term(number) = found.hard_state.term;
        assert!(
            number == acknowledged || number == acknowledged + 1,
            "write {number} after {acknowledged} was acknowledged"
        );
        assert!(found == expected(number), "write {number} is whole");
        if let Some(dropped) = storage.dropped() {
            let next = format!("write {} (", number + 1);
            assert!(dropped.contains(&next), "{dropped}");
        }
    }
}
