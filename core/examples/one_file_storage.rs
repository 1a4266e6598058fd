//! A storage that is correct but slow, because every write rewrites one file. A database would keep
//! a row per entry, and build the result of `load` with `Stored::new`, `with_founders`,
//! `with_snapshot` and `with_entries`.
//!
//! It needs an existing directory. After creating one, fsync its parent.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use biglock::contract::check_storage;
use biglock::{Batch, Outside, Storage, StorageError, Stored, WithSnapshotFiles, codec};

struct OneFile {
    folder: PathBuf,
    stored: Stored,
}

impl OneFile {
    fn new(folder: &Path) -> OneFile {
        OneFile {
            folder: folder.into(),
            stored: Stored::default(),
        }
    }

    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        let mut file = File::create(self.folder.join("next"))?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(self.folder.join("next"), self.folder.join("state"))?;
        if cfg!(unix) {
            File::open(&self.folder)?.sync_all()?;
        }
        Ok(())
    }
}

fn failed(why: impl std::fmt::Display) -> StorageError {
    StorageError::new(format!("the file `state`: {why}"))
}

impl Storage for OneFile {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        match fs::read(self.folder.join("state")) {
            Ok(bytes) => {
                self.stored.apply(codec::decode(&bytes).map_err(failed)?);
                // The previous process may have ended before its rename was durable.
                self.replace(&bytes).map_err(failed)?;
            }
            Err(why) if why.kind() == ErrorKind::NotFound => {}
            Err(why) => return Err(failed(why)),
        }
        Ok(self.stored.clone())
    }

    fn write(&mut self, _: &Outside, batch: Batch) -> Result<(), StorageError> {
        self.stored.apply(batch);
        let Stored {
            founders,
            hard_state,
            snapshot,
            log,
            ..
        } = self.stored.clone();
        let entries = Vec::from_iter(log.iter().map(|(_, entry)| entry.clone()));
        let mut whole = Batch::new(hard_state).with_log(log.first(), entries);
        (whole.founders, whole.snapshot) = (founders, snapshot);
        self.replace(&codec::encode(&whole)).map_err(failed)
    }
}

// In your program, this is a `#[test]`.
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let path = folder.path();
    check_storage(|| WithSnapshotFiles::open(OneFile::new(path), path.join("snapshots")))?;
    Ok(())
}
