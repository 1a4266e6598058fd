//! A state machine that returns errors, and one that restarts, in a node with its threads.

use std::io::{self, Read, Write};
use std::path::Path;
use std::time::Duration;

use biglock::node::{Applier, ApplyResult, Job};
use biglock::{
    Applied, Bytes, DiskStorage, FrozenState, Members, MemoryStorage, Outside, Position,
    RestoreError, SessionReply, SessionRequest, SnapshotHead, StateMachine, StateMachineError,
    Stopped, Time, Undecided,
};

use crate::database::{Database, Step};
use crate::harness::{only_node, snapshot_of};

fn on_disk(dir: &Path) -> DiskStorage {
    biglock_doubles::open_or_create(dir, 1).unwrap()
}

fn failure(why: Stopped) -> StateMachineError {
    assert!(why.to_string().ends_with("the database is full"), "{why}");
    match why {
        Stopped::StateMachineFailed(failure) => failure,
        other => panic!("{other}"),
    }
}

#[test]
fn a_call_whose_batch_fails_runs_once_after_the_restart_and_keeps_its_reply() {
    for step in [Step::Apply, Step::EndBatch] {
        let (dir, database) = (tempfile::tempdir().unwrap(), Database::default());
        let node = only_node(on_disk(dir.path()), &database);
        let patience = Duration::from_secs(60);
        let opened = node.call(SessionRequest::Open { patience }).unwrap();
        let SessionReply::Opened { session } = opened.wait().unwrap() else {
            panic!("no session");
        };
        node.snapshot().unwrap();
        let request = SessionRequest::Call {
            session,
            sequence: 1,
            seen: 1,
            command: "a".into(),
        };
        database.file().failing = Some(step);
        let Err(Undecided::Stopped(why)) = node.call(request.clone()).unwrap().wait() else {
            panic!("a failed batch has a reply");
        };
        match (step, failure(why)) {
            (Step::Apply, StateMachineError::Apply { index, .. })
            | (Step::EndBatch, StateMachineError::EndBatch { index, .. }) => {
                assert_eq!(index, database.committed().index + 1);
            }
            other => panic!("{other:?}"),
        }
        assert!(database.committed().commands.is_empty());
        node.shutdown().unwrap_err();

        database.file().failing = None;
        for _ in 0..2 {
            let node = only_node(on_disk(dir.path()), &database);
            let reply = node.call(request.clone()).unwrap().wait().unwrap();
            assert_eq!(reply, SessionReply::Done("1a".into()));
            node.shutdown().unwrap();
        }
        assert_eq!(database.committed().commands, ["a"]);
        assert_eq!(database.file().restores, 0);
    }
}

#[test]
fn a_snapshot_that_the_state_machine_cannot_take_is_no_failure_of_the_storage() {
    let (in_files, in_memory) = (true, false);
    for (step, has_files) in [
        (Step::Snapshot, in_memory),
        (Step::Snapshot, in_files),
        (Step::Freeze, in_files),
        (Step::WriteFrozen, in_files),
    ] {
        let (dir, database) = (tempfile::tempdir().unwrap(), Database::default());
        let node = if has_files {
            only_node(on_disk(dir.path()), &database)
        } else {
            only_node(MemoryStorage::new(), &database)
        };
        database.file().failing = Some(step);
        let why = failure(node.snapshot().unwrap_err());
        assert!(matches!(why, StateMachineError::Snapshot { .. }), "{why}");
        assert_eq!(node.status().last_snapshot, Position::default());
    }
}

/// Ignores the errors of the file of a snapshot.
struct Careless;

impl StateMachine for Careless {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        Box::new(Careless)
    }

    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        let _ = snapshot.read_to_end(&mut Vec::new());
        Ok(())
    }
}

impl FrozenState for Careless {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        let _ = output.write_all(&[0; 1000]);
        Ok(())
    }
}

struct BadSector;

impl Read for BadSector {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::other("a bad sector"))
    }
}

#[test]
fn an_error_of_the_file_is_a_failure_of_the_storage_even_if_the_state_machine_drops_it() {
    let machines: [Box<dyn StateMachine>; 2] = [Box::new(Careless), Box::new(Database::default())];
    for machine in machines {
        let (mut applier, last) = (Applier::new(machine), Position::default());
        let start = snapshot_of(b"the start");
        match applier.restore_stored(last, &mut start.chain(BadSector)) {
            ApplyResult::Unreadable(why) => assert!(why.to_string().ends_with("a bad sector")),
            other => panic!("{other:?}"),
        }
    }

    let head = SnapshotHead {
        last: Position::default(),
        time: Time::ZERO,
        members: Members::default(),
        length: 0,
    };
    let frozen = Applier::new(Careless).run(&Outside::claim("test"), Job::Freeze(head));
    let ApplyResult::Frozen(mut frozen) = frozen else {
        panic!("{frozen:?}");
    };
    let mut small_disk = &mut [0; 100][..];
    assert!(frozen.write_to(&mut small_disk).is_err());
    assert!(frozen.failure().is_none());
}
