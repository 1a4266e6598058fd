//! What the storage keeps: the effect of each batch, after reopening too.

use std::fs;
use std::path::Path;

use biglock::raft::Log;
use biglock::{
    Batch, Config, DiskStorage, Entry, LocalNetwork, Outside, Payload, SessionRequest, Storage,
    Stored, Term, Time,
};
use biglock_doubles::data_dir::{entry, load, open, snapshot, state, vote, write};
use biglock_doubles::watchdog::start_node;

use crate::{FILE, dir, filled};

#[test]
fn a_new_directory_is_a_new_node() {
    let temporary = dir();
    let deep = temporary.path().join("data/of/node-1");
    let mut storage = open(&deep, 1);
    assert_eq!(load(&mut storage), Stored::default());
    assert_eq!(storage.dropped(), None);
    assert!(deep.join(FILE).is_file());
}

/// A program that starts a node can check this: a directory that was emptied by mistake looks new
/// too.
#[test]
fn a_directory_is_new_until_something_is_written() {
    let dir = dir();
    assert!(open(dir.path(), 1).is_new());
    let mut storage = open(dir.path(), 1);
    assert!(storage.is_new(), "nothing was written");
    vote(&mut storage, state(1, Some(1)));
    drop(storage);
    assert!(!open(dir.path(), 1).is_new());
}

/// A relative path of one component is in the current directory.
#[test]
fn a_directory_may_have_a_relative_name() {
    let here = tempfile::Builder::new()
        .prefix("relative-")
        .tempdir_in(".")
        .unwrap();
    let name = Path::new(here.path().file_name().unwrap());
    fs::remove_dir(name).unwrap();
    vote(&mut open(name, 1), state(1, Some(1)));
    assert_eq!(load(&mut open(name, 1)).hard_state, state(1, Some(1)));
}

#[test]
fn the_contents_survive_reopening() {
    let dir = dir();
    let last = state(u64::MAX, Some(0));
    for hard_state in [state(1, None), state(2, Some(3)), state(7, None), last] {
        let mut storage = open(dir.path(), 1);
        vote(&mut storage, hard_state);
        assert_eq!(load(&mut storage).hard_state, hard_state);
        drop(storage);
        assert_eq!(load(&mut open(dir.path(), 1)).hard_state, hard_state);
    }
    // The second of two writes counts, with all its fields.
    let mut storage = open(dir.path(), 1);
    vote(&mut storage, state(8, Some(2)));
    vote(&mut storage, state(9, None));
    drop(storage);
    assert_eq!(load(&mut open(dir.path(), 1)), Stored::new(state(9, None)));
}

#[test]
fn every_kind_of_entry_comes_back() {
    let session = |request| Payload::Session(Box::new(request));
    let payloads = [
        Payload::Noop,
        Payload::Command(vec![].into()),
        Payload::Command(vec![7; 100_000].into()),
        Payload::Members(snapshot(1, 1, "").members),
        session(SessionRequest::Open {
            patience: std::time::Duration::new(3, 4),
        }),
        session(SessionRequest::Call {
            session: 1,
            sequence: 2,
            seen: 3,
            command: vec![1, 2].into(),
        }),
        session(SessionRequest::Close { session: 1 }),
    ];
    let entries: Vec<Entry> = (1..)
        .zip(payloads)
        .map(|(term, payload)| Entry {
            term: Term(term),
            time: Time::from_nanos(u64::MAX - 10 + term),
            payload,
        })
        .collect();
    let dir = dir();
    let batch = Batch::new(state(9, None)).with_log(1, entries.clone());
    write(&mut open(dir.path(), 1), &batch);
    let log = load(&mut open(dir.path(), 1)).log;
    assert_eq!(log, Log::from_iter(entries));
}

/// `Stored::apply` defines the effect of a batch.
#[test]
fn each_batch_has_the_defined_effect() {
    let commands = |term, many: u64| {
        (0..many)
            .map(|number| entry(term, &format!("{term}.{number}")))
            .collect::<Vec<_>>()
    };
    let now = |term| Batch::new(state(term, None));
    let batches = [
        now(1).with_log(1, commands(1, 10)),
        // The entries of another leader replace the last ones.
        now(2).with_log(8, commands(2, 5)),
        // More entries, and fewer.
        now(2).with_log(13, commands(2, 200)),
        now(3).with_log(100, vec![]),
        now(3).with_log(100, commands(3, 1)),
        // A snapshot in the middle, one up to the last entry, and one of entries that were never in
        // the log.
        now(3).with_snapshot(snapshot(2, 50, "fifty")),
        now(3).with_snapshot(snapshot(3, 100, vec![8; 3_000_000])),
        now(4).with_log(101, commands(4, 3)),
        now(5).with_snapshot(snapshot(5, 1_000, "leader's")),
        // Installed over a log with other entries.
        now(5).with_log(1_001, commands(5, 9)),
        now(6)
            .with_snapshot(snapshot(6, 1_005, ""))
            .with_log(1_006, vec![]),
        // Every entry from the first on.
        now(6).with_log(1_006, commands(6, 4)),
        now(7).with_log(1_006, commands(7, 2)),
    ];
    let dir = dir();
    let mut storage = open(dir.path(), 1);
    let mut expected = Stored::default();
    for (number, batch) in batches.iter().enumerate() {
        write(&mut storage, batch);
        expected.apply(batch.clone());
        assert_eq!(load(&mut storage), expected, "batch {number}");
        drop(storage);
        storage = open(dir.path(), 1);
        assert_eq!(load(&mut storage), expected, "batch {number}, opened again");
    }
}

/// The same with random batches: they append entries, replace them by more, as many, fewer or none,
/// and contain snapshots.
#[test]
fn random_batches_have_the_defined_effect() {
    let dir = dir();
    let mut storage = open(dir.path(), 1);
    let mut expected = Stored::default();
    let mut random = fastrand::Rng::with_seed(1);
    for term in 1..80 {
        let (before, last) = (expected.log.before().index, expected.log.last().index);
        let mut batch = Batch::new(state(term, None));
        let mut end = last;
        if random.u32(..4) == 0 {
            let index = random.u64(before..last + 3).max(1);
            let of = expected.log.term_at(index).unwrap_or(Term(term));
            batch = batch.with_snapshot(snapshot(of.0, index, "the state"));
            end = last.max(index);
        }
        if batch.snapshot.is_none() || random.bool() {
            let first = random.u64(before + 1..=end + 1).max(end.saturating_sub(9));
            let many = random.u64(..10);
            let new = (0..many).map(|number| entry(term, &format!("{term}.{number}")));
            batch = batch.with_log(first, new.collect::<Vec<_>>());
        }
        expected.apply(batch.clone());
        write(&mut storage, &batch);
        let what = format!("what was written is read again, after batch {term}");
        let found = storage.load(&Outside::claim("test")).ok();
        assert!(found.as_ref() == Some(&expected), "{what}");
        drop(storage);
        storage = DiskStorage::open(dir.path(), 1).unwrap_or_else(|why| panic!("{what}: {why}"));
        assert_eq!(load(&mut storage), expected, "{what}, opened again");
    }
}

#[test]
fn entries_in_the_snapshot_of_their_batch_are_not_stored() {
    let dir = dir();
    let mut storage = open(dir.path(), 1);
    let entries = ["one", "two", "three"].map(|command| entry(1, command));
    let batch = Batch::new(state(1, None))
        .with_snapshot(snapshot(1, 2, "onetwo"))
        .with_log(1, entries.to_vec());
    write(&mut storage, &batch);
    drop(storage);
    assert_eq!(
        Vec::from_iter(load(&mut open(dir.path(), 1)).log.iter()),
        [(3, &entry(1, "three"))]
    );
}

#[test]
fn a_batch_that_would_leave_a_gap_is_refused() {
    let dir = filled();
    let mut storage = open(dir.path(), 1);
    let before = load(&mut storage);
    let now = || Batch::new(state(2, Some(1)));
    for batch in [
        now().with_log(7, vec![entry(2, "seven")]),
        now().with_log(0, vec![]),
        now().with_snapshot(snapshot(1, 1, "one")),
        now().with_snapshot(snapshot(0, 0, "")),
    ] {
        let outside = Outside::claim("test");
        let error = storage.write(&outside, batch).unwrap_err().to_string();
        assert!(error.contains("a bug in Biglock"), "{error}");
    }
    assert_eq!(load(&mut storage), before);
}

#[test]
fn the_directory_shrinks_after_a_large_snapshot() {
    let dir = dir();
    let mut storage = open(dir.path(), 1);
    let space = || {
        let files = fs::read_dir(dir.path()).unwrap();
        let sizes = files.map(|file| file.unwrap().metadata().unwrap().len());
        sizes.sum::<u64>()
    };
    for index in 1..6 {
        let batch = Batch::new(state(1, None)).with_snapshot(snapshot(1, index, vec![3; 5 << 20]));
        write(&mut storage, &batch);
    }
    // Waits until the old files are deleted.
    drop(storage);
    assert!(space() < 2 * (5 << 20), "{}", space());
    let mut storage = open(dir.path(), 1);
    let batch = Batch::new(state(1, None)).with_snapshot(snapshot(1, 6, "small"));
    write(&mut storage, &batch);
    vote(&mut storage, state(2, None));
    drop(storage);
    assert!(space() < 5 << 20, "{}", space());
}

#[test]
fn a_node_restarts_in_its_term() {
    let dir = dir();
    let start = || {
        let transport = LocalNetwork::new().transport(1);
        start_node(Config::new(1, [1]), open(dir.path(), 1), transport, ()).unwrap()
    };
    let timeout = std::time::Duration::from_secs(30);
    let node = start();
    let first = node.wait_for_leader(timeout).unwrap().term;
    node.shutdown().unwrap();
    let node = start();
    assert!(node.status().term >= first);
    assert!(node.wait_for_leader(timeout).unwrap().term > first);
}
