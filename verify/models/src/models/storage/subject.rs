//! The two storages under test: `DiskStorage`, and `WithSnapshotFiles`, which here adds snapshot
//! files to a fake of a user-written log storage.

use std::io::{self, SeekFrom};
use std::sync::{Arc, Mutex};

use biglock::disk_parts::DiskState;
use biglock::lock::Monitor;
use biglock::raft::{Identity, StorageId};
use biglock::{Batch, DiskStorage, Outside, Storage, StorageError, Stored, WithSnapshotFiles};

use super::folder::ModelFolder;
use super::{File, Folder};
use crate::checker;

pub enum Subject {
    Disk(Box<DiskStorage>),
    /// This storage spawns a thread whenever it is opened. Loom allows four spawned threads, so an
    /// execution can open it at most four times.
    Files(Box<WithSnapshotFiles<OtherLog>>),
}

impl Subject {
    pub fn get(&mut self) -> &mut dyn Storage {
        match self {
            Subject::Disk(storage) => &mut **storage,
            Subject::Files(storage) => &mut **storage,
        }
    }

    pub fn disk(&mut self) -> Option<&mut DiskStorage> {
        match self {
            Subject::Disk(storage) => Some(storage),
            Subject::Files(_) => None,
        }
    }

    pub fn monitor(&self) -> Arc<Monitor<DiskState>> {
        match self {
            Subject::Disk(storage) => storage.monitor(),
            Subject::Files(storage) => storage.monitor(),
        }
    }

    pub fn run_jobs(&self) {
        match self {
            Subject::Disk(storage) => storage.run_jobs(),
            Subject::Files(_) => checker::yield_now(),
        }
    }

    /// Whether the storage reports that it discarded an interrupted write when it was opened.
    pub fn has_dropped(&self) -> bool {
        matches!(self, Subject::Disk(storage) if storage.dropped().is_some())
    }
}

/// Every state that an [`OtherLog`] has tried to write, oldest first.
pub type Versions = Arc<Mutex<Vec<(Stored, Identity)>>>;

/// A fake of a user-written log storage.
///
/// Its states are kept in `versions`, and its file holds only the current version's number. That
/// file is on the fake disk, so its writes can fail or be lost like any others. A write does not
/// fsync the directory, because that would hide a missing fsync in `WithSnapshotFiles`.
pub struct OtherLog {
    file: Box<dyn File>,
    versions: Versions,
    content: (Stored, Identity),
}

impl OtherLog {
    const NAME: &str = "other-log";

    pub fn open(folder: &ModelFolder, versions: Versions) -> Result<OtherLog, StorageError> {
        let exists = folder.disk.file(Self::NAME).is_some();
        let number = exists.then(|| folder.disk.content(Self::NAME));
        let number = number.and_then(|bytes| Some(u64::from_le_bytes(bytes.try_into().ok()?)));
        let known = number.and_then(|number| number.checked_sub(1));
        let file = match known {
            Some(_) => folder.open(Self::NAME),
            None => Self::create(folder, exists),
        };
        let identity = Identity {
            folder: StorageId(1),
            registry: None,
        };
        let content = known.map(|index| versions.lock().unwrap()[index as usize].clone());
        let mut log = OtherLog {
            file: file.map_err(failed)?,
            versions,
            content: content.unwrap_or((Stored::default(), identity)),
        };
        // A storage may only return durable state, but what we just read may have come from the
        // page cache. Write it again to make it durable.
        log.store().map_err(failed)?;
        Ok(log)
    }

    fn create(folder: &ModelFolder, exists: bool) -> io::Result<Box<dyn File>> {
        if exists {
            folder.remove(Self::NAME)?;
        }
        let file = folder.create(Self::NAME)?;
        folder.sync()?;
        Ok(file)
    }

    fn store(&mut self) -> io::Result<()> {
        self.versions.lock().unwrap().push(self.content.clone());
        let number = self.versions.lock().unwrap().len() as u64;
        self.file.seek(SeekFrom::Start(0))?;
        self.file.write_all(&number.to_le_bytes())?;
        self.file.sync()
    }
}

impl Storage for OtherLog {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        Ok(self.content.0.clone())
    }

    fn identity(&mut self, _: &Outside) -> Result<Option<Identity>, StorageError> {
        Ok(Some(self.content.1.clone()))
    }

    fn write(&mut self, _: &Outside, batch: Batch) -> Result<(), StorageError> {
        // Simulate a slow write, by letting the storage thread finish all its pending jobs first.
        checker::yield_now();
        if batch.registry.is_some() {
            self.content.1.registry.clone_from(&batch.registry);
        }
        self.content.0.apply(batch);
        self.store().map_err(failed)
    }
}

fn failed(why: io::Error) -> StorageError {
    StorageError::new(why.to_string())
}
