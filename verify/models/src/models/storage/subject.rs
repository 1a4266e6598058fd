//! The two storages under test: `DiskStorage`, and `WithSnapshotFiles`, which here adds snapshot
//! files to a fake of a user-written log storage.

use std::io::{self, SeekFrom};
use std::sync::{Arc, Mutex};

use biglock::disk_parts::DiskState;
use biglock::lock::Monitor;
use biglock::lock::sync::is_exploring;
use biglock::raft::{Identity, StorageId};
use biglock::{
    Batch, DiskStorage, Outside, Storage, StorageError, Stored, WithSnapshotFiles, codec,
};
use biglock_doubles::disk::FakeDisk;

use super::dir::ModelDirectory;
use super::{Directory, File};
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

    /// Runs the pending jobs. If the storage has a background thread, lets that thread run them,
    /// unless loom is choosing which thread runs.
    pub fn run_jobs(&self) {
        if let Subject::Disk(storage) = self {
            storage.run_jobs();
        }
        if !is_exploring() {
            checker::yield_now();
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
/// Its states are kept in `versions`, and its file begins with the current version's number. That
/// file is on the fake disk, so its writes can fail or be lost like any others. A write does not
/// fsync the directory, because that would hide a missing fsync in `WithSnapshotFiles`.
pub struct OtherLog {
    disk: FakeDisk,
    file: Box<dyn File>,
    versions: Versions,
    content: (Stored, Identity),
    /// Whether each write lets the storage thread finish all its pending jobs first.
    pub is_slow: bool,
}

impl OtherLog {
    const NAME: &str = "other-log";

    pub fn open(dir: &ModelDirectory, versions: Versions) -> Result<OtherLog, StorageError> {
        let exists = dir.disk.file(Self::NAME).is_some();
        let number = exists.then(|| dir.disk.content(Self::NAME));
        let number = number.and_then(|bytes| Some(u64::from_le_bytes(*bytes.first_chunk()?)));
        let known = number.and_then(|number| number.checked_sub(1));
        let file = match known {
            Some(_) => dir.open(Self::NAME),
            None => Self::create(dir, exists),
        };
        let identity = Identity {
            folder: StorageId(1),
            registry: None,
        };
        let content = known.map(|index| versions.lock().unwrap()[index as usize].clone());
        let mut log = OtherLog {
            disk: dir.disk.clone(),
            file: file.map_err(failed)?,
            versions,
            content: content.unwrap_or((Stored::default(), identity)),
            is_slow: true,
        };
        // A storage may only return durable state, but what we just read may have come from the
        // page cache. Write it again to make it durable.
        log.store().map_err(failed)?;
        Ok(log)
    }

    fn create(dir: &ModelDirectory, exists: bool) -> io::Result<Box<dyn File>> {
        if exists {
            dir.remove(Self::NAME)?;
        }
        let file = dir.create(Self::NAME)?;
        dir.sync()?;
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
        if self.is_slow {
            checker::yield_now();
        }
        // On a disk of limited size, a batch needs as much space as it would in a real log.
        if self.disk.space().is_some() {
            let end = self.file.length().map_err(failed)?;
            let written = self.file.write_at(end, &codec::encode(&batch));
            if let Err(why) = written {
                self.file.shorten(end).map_err(failed)?;
                return Err(StorageError::no_room(why.to_string()));
            }
        }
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
