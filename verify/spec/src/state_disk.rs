//! Wraps any state machine so that it behaves like one that keeps its state on disk. The disk is
//! simulated in memory, for the loom models and the simulator.

use std::collections::VecDeque;
use std::fmt;
use std::io::Read;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use biglock::{Applied, Bookmark, BoxError, Bytes, FrozenState, RestoreError, StateMachine, Time};

/// The maximum number of applied batches that are not yet fsynced, and that a crash can undo.
pub const UNSYNCED: usize = 3;

/// A simulated disk for a state machine. It keeps a copy of the state after each recent batch of
/// applied entries. Clones share the contents, so the state survives a simulated crash of the node.
#[derive(Clone, Default)]
pub struct StateDisk(Arc<Mutex<VecDeque<Stored>>>);

/// The contents of the disk after one batch of entries has been applied.
struct Stored {
    index: u64,
    state: Box<dyn FrozenState>,
    bookmarks: Vec<Bytes>,
}

impl Stored {
    fn data(&mut self) -> Bytes {
        let mut data = Vec::new();
        let written = self.state.write_to(&mut data);
        written.expect("a frozen state can be written to memory");
        // A `FrozenState` may be serialised only once, so keep the bytes for later calls.
        let data = Bytes::from(data);
        self.state = Box::new(data.clone());
        data
    }
}

impl StateDisk {
    /// Wraps the fresh state machine `machine` so that it keeps its state on this disk.
    /// `before_commit` runs at the end of each batch, and can fail the batch by returning an error.
    pub fn open(
        &self,
        machine: impl StateMachine + 'static,
        before_commit: impl FnMut(u64) -> Result<(), BoxError> + Send + 'static,
    ) -> Box<dyn StateMachine> {
        Box::new(OnDisk {
            machine,
            disk: self.clone(),
            before_commit,
        })
    }

    /// The index of the last entry that was applied to the stored state.
    pub fn index(&self) -> u64 {
        self.batches().back().map_or(0, |last| last.index)
    }

    /// Simulates a power failure by undoing up to `many` of the most recently applied batches. The
    /// oldest stored batch counts as fsynced, and is never undone.
    pub fn undo(&self, many: usize) {
        let mut batches = self.batches();
        let kept = batches.len().saturating_sub(many).max(1);
        batches.truncate(kept);
    }

    fn batches(&self) -> MutexGuard<'_, VecDeque<Stored>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for StateDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the state up to entry {}", self.index())
    }
}

struct OnDisk<M, F> {
    machine: M,
    disk: StateDisk,
    before_commit: F,
}

impl<M, F> StateMachine for OnDisk<M, F>
where
    M: StateMachine,
    F: FnMut(u64) -> Result<(), BoxError> + Send,
{
    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        let mut batches = self.disk.batches();
        let Some(last) = batches.back_mut() else {
            return Ok(Some(Vec::new()));
        };
        let (data, bookmarks) = (last.data(), last.bookmarks.clone());
        drop(batches);
        self.machine.restore(&data)?;
        Ok(Some(bookmarks))
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        let (index, stored) = (bookmark.index, self.disk.index());
        assert!(
            index > stored,
            "a state on disk has entry {stored}, and gets a batch up to entry {index}"
        );
        self.machine.end_batch(bookmark)?;
        let state = self.machine.try_freeze()?;
        (self.before_commit)(index)?;
        let mut batches = self.disk.batches();
        let earlier = batches.back().filter(|_| !bookmark.replaces_earlier);
        let mut bookmarks = earlier.map_or(Vec::new(), |last| last.bookmarks.clone());
        bookmarks.push(bookmark.bytes.clone());
        batches.push_back(Stored {
            index,
            state,
            bookmarks,
        });
        if batches.len() > UNSYNCED + 1 {
            batches.pop_front();
        }
        Ok(())
    }

    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        self.machine.apply(at, command)
    }

    fn try_apply(&mut self, at: Applied, command: &[u8]) -> Result<Bytes, BoxError> {
        self.machine.try_apply(at, command)
    }

    fn next_deadline(&mut self) -> Result<Option<(Time, Bytes)>, BoxError> {
        self.machine.next_deadline()
    }

    fn is_instant(&self) -> bool {
        self.machine.is_instant()
    }

    fn snapshot(&mut self) -> Bytes {
        self.machine.snapshot()
    }

    fn try_snapshot(&mut self) -> Result<Bytes, BoxError> {
        self.machine.try_snapshot()
    }

    fn try_freeze(&mut self) -> Result<Box<dyn FrozenState>, BoxError> {
        self.machine.try_freeze()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.machine.restore(snapshot)
    }

    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        self.machine.restore_from(snapshot)
    }
}
