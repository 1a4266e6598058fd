//! Writes the batch with which a node saves its log again after files were lost.

use std::io;

use super::DiskStorage;
use crate::StorageError;
use crate::disk::error::unwritable;
use crate::disk::files::may_recreate;
use crate::disk::log::segment::{self, Segment};
use crate::disk::log::state::Change;
use crate::disk::log::write_numbers;
use crate::disk::space::shortage::with_space;

impl DiskStorage {
    /// Writes `change`, which restates the snapshot and all later entries, to a new segment. A
    /// restart needs no older segment afterwards. Returns the record's offset.
    ///
    /// # Errors
    /// A refusal if the log is unchanged. Nothing waits for this write, so the node keeps running.
    pub(super) fn restate(&mut self, change: &Change) -> Result<u64, StorageError> {
        let (dir, number) = (self.shared.dir.clone(), self.state.now.writes + 1);
        let path = dir.path(&segment::name(number));
        if let Some(last) = change.snapshot {
            (self.snapshots.head(last)).map_err(StorageError::into_refusal)?;
        }
        let (mut next, offset) = self.write_unfinished(number, change).map_err(|error| {
            let _ = dir.remove(segment::UNFINISHED);
            unwritable(&path)(error).into_refusal()
        })?;
        (self.shared).enter("begin a record", |state| state.watch.begin_write(number));
        next.finish(&self.shared).map_err(|error| {
            // Whatever has deleted the other files may have deleted this one before its rename.
            let is_deleted = may_recreate(&*dir, &error);
            let error = unwritable(&path)(error);
            if is_deleted {
                error.into_refusal()
            } else {
                error
            }
        })?;
        self.activate(next);
        let acknowledged = self.numbers.acknowledge(number);
        acknowledged.map_err(|why| self.failed_write(write_numbers::FILE, why))?;
        Ok(offset)
    }

    /// Writes and fsyncs the new segment under its temporary name, which recovery ignores.
    fn write_unfinished(&mut self, number: u64, change: &Change) -> io::Result<(Segment, u64)> {
        let (mut next, offset) = with_space(&self.shared, || {
            let mut next = Segment::begin(&*self.shared.dir, None, &self.state)?;
            let offset = next.put(&next.encode(number, change), false)?;
            Ok((next, offset))
        })?;
        next.sync()?;
        self.numbers.begin(number, change)?;
        Ok((next, offset))
    }
}
