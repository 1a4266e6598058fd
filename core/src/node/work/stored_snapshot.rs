//! Restores a snapshot from its file.

use std::io::{self, Read};

use super::applier::{Applier, ApplyResult};
use crate::node::StateMachine;
use crate::raft::Position;
use crate::{SnapshotStore, StorageError};

impl<M: StateMachine> Applier<M> {
    /// Replaces the state with the snapshot in `store` that ends at `last`. If a read fails, the
    /// result is the error of the storage, whatever the state machine has made of it.
    pub fn restore_from_store(&mut self, store: &dyn SnapshotStore, last: Position) -> ApplyResult {
        let mut data = match store.open(last) {
            Ok(data) => WatchedReader { data, error: None },
            Err(error) => return ApplyResult::Unreadable(error),
        };
        let result = self.restore_stored(last, &mut data);
        data.error.map_or(result, ApplyResult::Unreadable)
    }
}

/// A reader that keeps its first error.
struct WatchedReader<R> {
    data: R,
    error: Option<StorageError>,
}

impl<R: Read> Read for WatchedReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.data.read(out).inspect_err(|error| {
            if error.kind() != io::ErrorKind::Interrupted {
                self.error
                    .get_or_insert_with(|| StorageError::of_read(error));
            }
        })
    }
}
