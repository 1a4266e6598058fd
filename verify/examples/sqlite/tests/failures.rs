//! Tests with a database that fails, and with one that does not match the Raft log.

use std::path::Path;
use std::time::Duration;

use biglock::{
    Config, DiskStorage, LocalNetwork, Node, ResumeError, StartError, Stopped, Undecided,
};
use notes::{Notes, Reader};

fn start(log: &Path, notes: Notes) -> Result<Node, StartError> {
    if !log.exists() {
        DiskStorage::create(log, 1)?;
    }
    let (storage, transport) = (DiskStorage::open(log, 1)?, LocalNetwork::new().transport(1));
    let node = Node::start(Config::new(1, [1]), storage, transport, notes)?;
    node.wait_for_leader(Duration::from_secs(60)).unwrap();
    Ok(node)
}

#[test]
fn a_full_database_stops_the_node_and_a_restart_continues() {
    let dir = tempfile::tempdir().unwrap();
    let (log, database) = (dir.path().join("log"), dir.path().join("notes"));
    let notes = Notes::open(&database).unwrap();
    notes.set("max_page_count", "5").unwrap();
    let node = start(&log, notes).unwrap();
    assert_eq!(node.propose("short").unwrap().wait().unwrap(), "1");
    let outcome = node.propose(vec![0; 50_000]).unwrap().wait();
    let Err(Undecided::Stopped(why @ Stopped::StateMachineFailed(_))) = outcome else {
        panic!("{outcome:?}");
    };
    assert!(why.to_string().contains("disk is full"), "{why}");
    drop(node);

    let node = start(&log, Notes::open(&database).unwrap()).unwrap();
    assert_eq!(node.propose("next").unwrap().wait().unwrap(), "3");
}

#[test]
fn a_database_without_its_log_is_refused_and_a_log_without_its_database_rebuilds_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    let node = start(&path("log"), Notes::open(&path("notes")).unwrap()).unwrap();
    node.propose("in the snapshot").unwrap().wait().unwrap();
    node.snapshot().unwrap();
    node.propose("in the log").unwrap().wait().unwrap();
    drop(node);

    let refused = start(&path("new log"), Notes::open(&path("notes")).unwrap());
    assert!(matches!(
        refused,
        Err(StartError::Resume(ResumeError::Ahead { .. }))
    ));
    let node = start(&path("log"), Notes::open(&path("new notes")).unwrap()).unwrap();
    node.read_barrier().unwrap();
    let reader = Reader::open(&path("new notes")).unwrap();
    assert_eq!(reader.count().unwrap(), 2);
    assert_eq!(reader.get(1).unwrap().unwrap(), b"in the snapshot");
}
