//! A state machine with transactions, whose committed state outlives its node.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard};

use biglock::{Applied, Bookmark, BoxError, Bytes, FrozenState, RestoreError, StateMachine, codec};

/// The content of the database after a batch.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Committed {
    pub index: u64,
    pub commands: Vec<Bytes>,
    pub bookmarks: Vec<Bytes>,
}

/// A method of the state machine.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    Bookmarks,
    Apply,
    EndBatch,
    Snapshot,
    Freeze,
    WriteFrozen,
}

#[derive(Default)]
pub struct File {
    /// The content after each batch. A crash may undo the last ones.
    pub batches: Vec<Committed>,
    /// The number of restored snapshots.
    pub restores: usize,
    pub failing: Option<Step>,
    /// The kind of that failure, if it has one.
    pub kind: Option<io::ErrorKind>,
}

/// Keeps each command. The reply is their number, followed by the command.
#[derive(Default)]
pub struct Database {
    file: Arc<Mutex<File>>,
    /// The commands as the running transaction sees them.
    commands: Vec<Bytes>,
}

impl Database {
    /// Another connection to the same file.
    pub fn reopen(&self) -> Database {
        Database {
            file: self.file.clone(),
            commands: self.committed().commands,
        }
    }

    pub fn file(&self) -> MutexGuard<'_, File> {
        self.file.lock().unwrap()
    }

    pub fn committed(&self) -> Committed {
        self.file().batches.last().cloned().unwrap_or_default()
    }

    fn take(&self, step: Step) -> io::Result<()> {
        let file = self.file();
        let kind = file.kind.unwrap_or(io::ErrorKind::Other);
        if file.failing == Some(step) {
            Err(io::Error::new(kind, "the database is full"))
        } else {
            Ok(())
        }
    }
}

impl StateMachine for Database {
    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        self.take(Step::Bookmarks)?;
        Ok(Some(self.committed().bookmarks))
    }

    fn try_apply(&mut self, at: Applied, command: &[u8]) -> Result<Bytes, BoxError> {
        self.take(Step::Apply)?;
        Ok(self.apply(at, command))
    }

    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        self.commands.push(Bytes::copy_from_slice(command));
        let count = self.commands.len().to_string();
        [count.as_bytes(), command].concat().into()
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        self.take(Step::EndBatch)?;
        let mut next = self.committed();
        assert!(bookmark.index > next.index, "an entry is applied twice");
        (next.index, next.commands) = (bookmark.index, self.commands.clone());
        if bookmark.replaces_earlier {
            next.bookmarks.clear();
        }
        next.bookmarks.push(bookmark.bytes.clone());
        self.file().batches.push(next);
        Ok(())
    }

    fn try_snapshot(&mut self) -> Result<Bytes, BoxError> {
        self.take(Step::Snapshot)?;
        Ok(self.snapshot())
    }

    fn snapshot(&mut self) -> Bytes {
        codec::encode(&self.commands).into()
    }

    fn try_freeze(&mut self) -> Result<Box<dyn FrozenState>, BoxError> {
        self.take(Step::Freeze)?;
        Ok(Box::new(Frozen(self.freeze(), self.reopen())))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.file().restores += 1;
        self.commands = codec::decode(snapshot).map_err(|_| RestoreError::new("no commands"))?;
        Ok(())
    }
}

struct Frozen(Box<dyn FrozenState>, Database);

impl FrozenState for Frozen {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        self.1.take(Step::WriteFrozen)?;
        self.0.write_to(output)
    }
}
