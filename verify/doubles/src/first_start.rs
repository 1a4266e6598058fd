//! Opens a data directory whether or not its node has run before.

use std::path::Path;

use biglock::{DiskStorage, StorageError};

/// Opens the data directory of node `id`, and creates it if it has no data. A real program must not
/// do this, because it would create an empty node in place of a missing volume.
pub fn open_or_create(dir: impl AsRef<Path>, id: u64) -> Result<DiskStorage, StorageError> {
    match DiskStorage::open(&dir, id) {
        Err(why) if why.to_string().contains("has no node's data") => DiskStorage::create(dir, id),
        opened => opened,
    }
}
