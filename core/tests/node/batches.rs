//! A batch is bounded in entries and in bytes of replies.

use std::time::Duration;

use biglock::raft::{SessionReply, SessionRequest};
use biglock::{Applied, Bookmark, BoxError, Bytes, LocalNetwork, Node, RestoreError, StateMachine};
use biglock_doubles::watchdog::start_node;
use tempfile::TempDir;

use crate::database::Database;
use crate::harness::{config, tick};

/// A database that pads each reply to this length.
struct Padded(Database, usize);

impl StateMachine for Padded {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        let reply = self.0.apply(at, command);
        [&reply[..], &vec![0; self.1 - reply.len()]].concat().into()
    }

    fn snapshot(&mut self) -> Bytes {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        self.0.end_batch(bookmark)
    }

    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        self.0.bookmarks()
    }
}

fn start(dir: &TempDir, database: &Database, reply_length: usize) -> Node {
    let storage = biglock_doubles::open_or_create(dir.path(), 1).unwrap();
    let machine = Padded(database.reopen(), reply_length);
    let transport = LocalNetwork::new().transport(1);
    let node = start_node(config(1, 1), storage, transport, machine).unwrap();
    tick(&node, 1000);
    node.read_barrier().unwrap();
    node
}

/// The most commands that a batch has added.
fn largest_batch(database: &Database) -> usize {
    let file = database.file();
    let totals = file.batches.iter().map(|batch| batch.commands.len());
    let earlier = [0].into_iter().chain(totals.clone());
    totals
        .zip(earlier)
        .map(|(now, before)| now - before)
        .max()
        .unwrap()
}

#[test]
fn proposals_and_replays_have_bounded_batches() {
    for (commands, reply_length, bound) in [(2000, 10, 512), (20, 1 << 20, 4), (3, 5 << 20, 1)] {
        let (dir, database) = (TempDir::new().unwrap(), Database::default());
        let node = start(&dir, &database, reply_length);
        for (number, proposal) in (1..).zip(node.propose_all(vec!["x"; commands]).0) {
            let reply = proposal.wait().unwrap();
            assert!(reply.starts_with(format!("{number}x").as_bytes()));
        }
        assert_eq!(largest_batch(&database), bound);
        drop(node);
        let replayed = Database::default();
        drop(start(&dir, &replayed, reply_length));
        assert_eq!(largest_batch(&replayed), bound);
        assert_eq!(replayed.committed().commands.len(), commands);
    }
}

#[test]
fn a_session_resumes_after_a_shortened_batch() {
    let (dir, database) = (TempDir::new().unwrap(), Database::default());
    let node = start(&dir, &Database::default(), 1 << 20);
    let patience = Duration::from_secs(60);
    let opened = node.call(SessionRequest::Open { patience }).unwrap().wait();
    let Ok(SessionReply::Opened { session }) = opened else {
        panic!("{opened:?}");
    };
    let replies_of = |node: Node| {
        let request = |sequence| SessionRequest::Call {
            session,
            sequence,
            seen: 1,
            command: "x".into(),
        };
        [1, 2, 3, 4, 5, 6].map(|sequence| node.call(request(sequence)).unwrap().wait().unwrap())
    };
    let first_replies = replies_of(node);

    drop(start(&dir, &database, 1 << 20));
    // A crash undoes the batches after the shortened one.
    database
        .file()
        .batches
        .retain(|batch| batch.commands.len() <= 4);
    assert_eq!(database.committed().commands.len(), 4);
    assert!(replies_of(start(&dir, &database, 1 << 20)) == first_replies);
    assert_eq!(database.committed().commands.len(), 6);
}
