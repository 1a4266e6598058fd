//! Takes a backup: a read barrier, a snapshot, and a reader for its data.

use std::io::{Cursor, SeekFrom};

use super::error::BackupError;
use super::format::Backup;
use crate::node::{NodeThreads, ReadError, Responder, Stopped};
use crate::{Node, Outside, Snapshot, SnapshotData, StorageError};

impl Node {
    /// Takes a [backup](crate::backup) that contains every command which was committed before the
    /// call. Works on any node. It takes a [snapshot](Node::snapshot), so the cluster continues
    /// meanwhile, and returns when that can be read.
    ///
    /// # Errors
    /// As [`read_barrier`](Node::read_barrier), or if the snapshot cannot be opened.
    pub fn backup(&self) -> Result<Backup, BackupError> {
        self.internals().backup(&mut Outside::caller())
    }
}

impl NodeThreads {
    /// As [`Node::backup`]. It blocks, so a thread that receives messages must not call it.
    ///
    /// # Errors
    /// As [`Node::backup`].
    pub fn backup(&self, outside: &mut Outside) -> Result<Backup, BackupError> {
        let (caller, served) = Responder::promise();
        self.read(outside, caller)?;
        served.wait(outside).unwrap_or(Err(ReadError::NoLeader))?;

        let (caller, taken) = Responder::promise();
        self.snapshot(outside, caller).map_err(ReadError::from)?;
        let taken = taken.wait(outside).unwrap_or(Err(Stopped::Shutdown));
        taken.map_err(ReadError::from)?;

        let mut snapshot = self.latest_snapshot(outside)?;
        loop {
            let failure = match self.open_backup(&snapshot) {
                Ok(backup) => return Ok(backup),
                Err(failure) => failure,
            };
            // A later snapshot may have replaced the file.
            let tried = std::mem::replace(&mut snapshot, self.latest_snapshot(outside)?);
            if tried.last == snapshot.last {
                return Err(failure.into());
            }
        }
    }

    /// A node that does not know the members of its cluster yet has no snapshot.
    fn latest_snapshot(&self, outside: &mut Outside) -> Result<Snapshot, ReadError> {
        let monitor = self.monitor();
        let latest = monitor.enter(outside, "look at the snapshot", |state| {
            state.raft.snapshot().cloned()
        });
        latest.ok_or(ReadError::NoLeader)
    }

    fn open_backup(&self, snapshot: &Snapshot) -> Result<Backup, StorageError> {
        let mut data: Box<dyn SnapshotData> = match &self.snapshots {
            Some(store) => store.open(snapshot.last)?,
            None => Box::new(Cursor::new(snapshot.data.clone())),
        };
        let unreadable = |why| StorageError::new(format!("a snapshot cannot be read: {why}"));
        let length = data.seek(SeekFrom::End(0)).map_err(unreadable)?;
        Ok(Backup::new(snapshot.last, snapshot.time, length, data))
    }
}
