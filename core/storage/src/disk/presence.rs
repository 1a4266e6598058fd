//! Checks that the folder of a running storage is still there.
//!
//! Writes to an open file succeed after its name was deleted, but they end with the process.

use std::io::ErrorKind;

use super::error::vanished;
use super::log::segment;
use super::shared::Shared;
use crate::StorageError;

/// Checks that the folder, and the segment to which the storage appends, have their names. Other
/// errors of the system prove no loss, and are left to the next write.
pub(super) fn check(shared: &Shared) -> Result<(), StorageError> {
    let folder = &*shared.folder;
    let last_segment = || {
        shared.enter("find the last segment", |state| {
            Some(state.last_segment).filter(|_| !state.closed)
        })
    };
    let Some(first) = last_segment() else {
        return Ok(());
    };
    if !folder.is_in_place() {
        return Err(vanished(&folder.path("")));
    }
    if first == 0 {
        // The folder has only snapshots, beside the log of another storage.
        return Ok(());
    }
    let name = segment::name(first);
    let opened = folder.open(&name);
    let is_missing = opened.is_err_and(|error| error.kind() == ErrorKind::NotFound);
    // The storage itself may have begun another segment meanwhile, and deleted this one.
    if is_missing && last_segment() == Some(first) {
        Err(vanished(&folder.path(&name)))
    } else {
        Ok(())
    }
}
