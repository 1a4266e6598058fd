//! The storage of examples/one_file_storage.rs, on a fake disk.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use biglock::{Batch, Outside, Storage, StorageError, Stored, codec};
use biglock_doubles::disk::FakeDisk;

use super::fs::{self, File};

/// Opens the storage, and creates it if necessary. It works only on this thread, and only until the
/// next call.
pub(super) fn open(disk: &FakeDisk) -> Result<impl Storage + use<>, StorageError> {
    fs::DISK.set(disk.clone());
    if disk.file("state").is_none() {
        OneFile::create(Path::new(""))?;
    }
    Ok(OneFile::new(Path::new("")))
}

struct OneFile {
    dir: PathBuf,
    stored: Stored,
}

impl OneFile {
    /// Creates the storage of a new node. Call this once, and never because `load` has failed: a
    /// node that starts empty has forgotten its votes and its entries.
    fn create(dir: &Path) -> Result<(), StorageError> {
        let storage = OneFile::new(dir);
        if storage.read("state")?.is_some() {
            return Err(failed("state", "it exists already"));
        }
        storage.replace("state", &codec::encode(&Batch::default()))
    }

    fn new(dir: &Path) -> OneFile {
        OneFile {
            dir: dir.into(),
            stored: Stored::default(),
        }
    }

    /// Reads a file, and makes it durable. It may be a fresh copy, or the previous process may have
    /// ended before its rename was durable.
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, StorageError> {
        match fs::read(self.dir.join(name)) {
            Ok(bytes) => self.replace(name, &bytes).map(|()| Some(bytes)),
            Err(why) if why.kind() == ErrorKind::NotFound => Ok(None),
            Err(why) => Err(failed(name, why)),
        }
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> Result<(), StorageError> {
        let next = self.dir.join("next");
        let replace = || -> io::Result<()> {
            // A leftover would keep its permissions.
            let _ = fs::remove_file(&next);
            let mut options = File::options();
            #[cfg(unix)]
            options.mode(0o600);
            let mut file = options.write(true).create_new(true).open(&next)?;
            file.write_all(bytes)?;
            file.sync_all()?;
            fs::rename(&next, self.dir.join(name))?;
            if cfg!(unix) {
                File::open(&self.dir)?.sync_all()?;
            }
            Ok(())
        };
        replace().map_err(|why| failed(name, why))
    }
}

fn failed(name: &str, why: impl std::fmt::Display) -> StorageError {
    StorageError::new(format!("the file `{name}`: {why}"))
}

impl Storage for OneFile {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        let Some(state) = self.read("state")? else {
            let why = "it is missing; check the path, and that its volume is mounted";
            return Err(failed("state", why));
        };
        let whole = codec::decode(&state).map_err(|why| failed("state", why))?;
        self.stored.apply(whole);
        if let Some(marks) = self.read("marks")? {
            let marks = codec::decode(&marks).map_err(|why| failed("marks", why))?;
            self.stored.set_marks(Some(marks));
        }
        Ok(self.stored.clone())
    }

    fn write(&mut self, _: &Outside, mut batch: Batch) -> Result<(), StorageError> {
        // An encoded batch omits the marks, so they get a file of their own, which is written last.
        let marks = batch.marks.take();
        if batch.changes_data() || batch.hard_state != self.stored.hard_state {
            self.stored.apply(batch);
            let (stored, log) = (&self.stored, &self.stored.log);
            let entries = Vec::from_iter(log.iter().map(|(_, entry)| entry.clone()));
            let mut whole = Batch::new(stored.hard_state).with_log(log.first(), entries);
            (whole.founders, whole.snapshot) = (stored.founders.clone(), stored.snapshot.clone());
            self.replace("state", &codec::encode(&whole))?;
        }
        marks.map_or(Ok(()), |marks| {
            self.replace("marks", &codec::encode(&marks))
        })
    }
}
