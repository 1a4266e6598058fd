//! The storage of examples/one_file_storage.rs, on a fake disk.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use biglock::{Batch, Outside, Storage, StorageError, Stored, codec};
use biglock_doubles::disk::FakeDisk;

use super::fs::{self, File};

/// Opens the storage. It works only on this thread, and only until the next call.
pub(super) fn open(disk: &FakeDisk) -> impl Storage + use<> {
    fs::DISK.set(disk.clone());
    OneFile::new(Path::new(""))
}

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
