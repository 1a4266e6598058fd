//! `check_state_on_disk` on states whose mistakes show only in later commands or on other nodes.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

use biglock::contract::{Violation, check_state_on_disk};
use biglock::{
    Applied, Bookmark, BoxError, Bytes, FrozenState, RestoreError, StateMachine, Time, codec,
};

use self::Design::*;
use crate::dir;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Design {
    /// Correct: the frozen view is the live state, but changes wait until that view is dropped.
    BlocksWhileFrozen,
    /// Harmless: like a hash set, each instance encodes its replies in an order of its own.
    UnorderedReplies,
    LiveView,
    StaleAfterRestore,
    StaleAfterRestart,
    StaleWithinBatch,
    NoDeadlineAfterRestart,
    OldDeadlineAfterRestore,
    SnapshotsOnly1000,
    KeepsItsCheckpoint,
    PanicsOnAFullDisk,
}

/// Counts the commands, and replies with a cached copy of the count.
struct Counter {
    design: Design,
    dir: PathBuf,
    count: Arc<Mutex<u64>>,
    cached: u64,
    /// A cached deadline, which is derived from the count.
    deadline: u64,
    bookmarks: Vec<Bytes>,
    is_changed: bool,
    /// Disconnects when the frozen view is dropped.
    frozen: Option<Receiver<()>>,
}

impl Counter {
    fn open(design: Design, dir: &Path) -> Result<Counter, BoxError> {
        let (count, bookmarks) = match fs::read(dir.join("count")) {
            Ok(bytes) => codec::decode(&bytes)?,
            Err(_) => (0, Vec::new()),
        };
        Ok(Counter {
            design,
            dir: dir.into(),
            count: Arc::new(Mutex::new(count)),
            cached: if design == StaleAfterRestart {
                0
            } else {
                count
            },
            deadline: if design == NoDeadlineAfterRestart {
                0
            } else {
                count
            },
            bookmarks,
            is_changed: false,
            frozen: None,
        })
    }

    fn count(&self) -> u64 {
        *self.count.lock().unwrap()
    }

    fn set_count(&mut self, count: u64) {
        if let (BlocksWhileFrozen, Some(frozen)) = (self.design, &self.frozen) {
            frozen.recv().unwrap_err();
        }
        (*self.count.lock().unwrap(), self.is_changed) = (count, true);
    }
}

impl StateMachine for Counter {
    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        Ok(Some(self.bookmarks.clone()))
    }

    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        self.set_count(self.count() + 1);
        self.deadline = self.count();
        self.cached += u64::from(self.design != StaleWithinBatch);
        let mut reply = [self.cached, 0];
        if self.design == UnorderedReplies {
            // The directories of the instances are numbered.
            let digit = self.dir.to_string_lossy().bytes().last().unwrap();
            reply.rotate_left(usize::from(digit % 2));
        }
        codec::encode(&reply).into()
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        if self.design == StaleWithinBatch {
            self.cached = self.count();
        }
        if bookmark.replaces_earlier {
            self.bookmarks.clear();
        }
        self.bookmarks.push(bookmark.bytes.clone());
        if std::mem::take(&mut self.is_changed) {
            let new = self.dir.join("new");
            fs::write(&new, codec::encode(&(self.count(), &self.bookmarks)))?;
            fs::rename(new, self.dir.join("count"))?;
        }
        Ok(())
    }

    fn next_deadline(&mut self) -> Result<Option<(Time, Bytes)>, BoxError> {
        Ok((self.deadline > 0).then(|| (Time::from_millis(self.deadline), "count".into())))
    }

    fn snapshot(&mut self) -> Bytes {
        codec::encode(&self.count()).into()
    }

    fn try_freeze(&mut self) -> Result<Box<dyn FrozenState>, BoxError> {
        let checkpoint = self.dir.join("checkpoint");
        if self.design == KeepsItsCheckpoint {
            fs::create_dir(&checkpoint).map_err(|_| "the checkpoint exists")?;
        }
        let count = match self.design {
            BlocksWhileFrozen | LiveView => self.count.clone(),
            SnapshotsOnly1000 => Arc::new(self.count().min(1000).into()),
            _ => Arc::new(self.count().into()),
        };
        let (_exists, frozen) = channel();
        self.frozen = Some(frozen);
        Ok(Box::new(View {
            design: self.design,
            count,
            checkpoint,
            _exists,
        }))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.set_count(codec::decode(snapshot).unwrap());
        if self.design != OldDeadlineAfterRestore {
            self.deadline = self.count();
        }
        if self.design != StaleAfterRestore {
            self.cached = self.count();
        }
        Ok(())
    }
}

struct View {
    design: Design,
    count: Arc<Mutex<u64>>,
    checkpoint: PathBuf,
    _exists: Sender<()>,
}

impl FrozenState for View {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        let written = output.write_all(&codec::encode(&*self.count.lock().unwrap()));
        assert!(
            written.is_ok() || self.design != PanicsOnAFullDisk,
            "{written:?}"
        );
        written
    }
}

impl Drop for View {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.checkpoint);
    }
}

fn check(design: Design) -> Result<(), Violation> {
    let open = |dir: &Path| Counter::open(design, dir);
    check_state_on_disk(dir(), open, |_| "count", |state| state.count())
}

#[test]
fn a_frozen_state_may_block_commands() {
    check(BlocksWhileFrozen).unwrap();
}

#[test]
fn replies_may_contain_a_hash_set() {
    check(UnorderedReplies).unwrap();
}

#[test]
fn the_commands_may_run_out() {
    let check = |design, count| {
        let open = |dir: &Path| Counter::open(design, dir);
        let commands = vec!["count"; count];
        let command = |number| commands[number as usize];
        check_state_on_disk(dir(), open, command, |state| state.count())
    };
    check(BlocksWhileFrozen, 32).unwrap();
    check(BlocksWhileFrozen, 256).unwrap();
    let found = check(StaleAfterRestore, 32).unwrap_err();
    assert!(found.rule.contains("after a restore"), "{found}");
}

#[test]
fn each_wrong_state_fails_for_its_reason() {
    for (design, reason) in [
        (LiveView, "without later commands"),
        (StaleAfterRestore, "after a restore"),
        (StaleAfterRestart, "after a restart"),
        (StaleWithinBatch, "not on batches"),
        (NoDeadlineAfterRestart, "`next_deadline`"),
        (OldDeadlineAfterRestore, "`next_deadline`"),
        (SnapshotsOnly1000, "the state at `freeze`"),
        (KeepsItsCheckpoint, "the checkpoint exists"),
        (PanicsOnAFullDisk, "simulates a full disk"),
    ] {
        let Err(found) = check(design) else {
            panic!("{design:?} passes");
        };
        assert!(found.to_string().contains(reason), "{design:?}: {found}");
    }
}
