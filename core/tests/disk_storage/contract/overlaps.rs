//! `check_storage` on snapshot stores whose mistakes show only when a node's calls overlap.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read, Seek, SeekFrom, Write};
use std::sync::{Arc, Mutex, MutexGuard};

use biglock::contract::{Violation, check_storage};
use biglock::raft::PartialSnapshot;
use biglock::{
    Batch, Outside, Position, SnapshotData, SnapshotHead, SnapshotStore, Storage, StorageError,
    Stored,
};

use self::Design::*;
use self::Kind::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Design {
    /// Correct: it runs one call at a time, keeps the first snapshot of a position, and uses one
    /// temporary name for each position.
    Unusual,
    /// Correct for a program that takes no backups.
    RefusesSeeksToTheEnd,
    OneTemporaryFile,
    SaveKeepsLeftovers,
    ReceiveKeepsLeftovers,
    RefusesSecondSnapshots,
    SaveDeletesParts,
    ReceiveDeletesSaves,
    KeepsOneUnrecorded,
    BatchDeletesNewer,
    BatchComparesAsText,
    BatchDeletesOlderSaves,
    BatchDeletesParts,
    BatchTruncatesOlder,
    DiscardsAnyPart,
    OpensCurrent,
    OpensCurrentIfMissing,
    SharesOffsets,
    SeeksOnlyForward,
    IgnoresSeeksToTheEnd,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Saving,
    Receiving,
    Complete,
}

/// A file's data and offset. As on Unix, it outlives its name while it is open.
type File = Arc<Mutex<Cursor<Vec<u8>>>>;

#[derive(Clone)]
struct Store {
    design: Design,
    stored: Arc<Mutex<Stored>>,
    files: Arc<Mutex<BTreeMap<(Kind, u64), File>>>,
    turn: Arc<Mutex<()>>,
}

impl Store {
    fn take_turn(&self) -> Option<MutexGuard<'_, ()>> {
        (self.design == Unusual).then(|| self.turn.lock().unwrap())
    }

    fn current(&self) -> u64 {
        self.stored.lock().unwrap().log.before().index
    }

    fn delete(&self, which: impl Fn(Kind, u64) -> bool) {
        let mut files = self.files.lock().unwrap();
        files.retain(|&(kind, index), _| !which(kind, index));
    }

    fn temporary_name(&self, kind: Kind, head: &SnapshotHead) -> (Kind, u64) {
        match self.design {
            Unusual => (Saving, head.last.index),
            OneTemporaryFile => (Saving, 0),
            _ => (kind, head.last.index),
        }
    }

    fn open_temporary(&self, kind: Kind, head: &SnapshotHead, truncates: bool) -> Handle {
        let (name, mut files) = (self.temporary_name(kind, head), self.files.lock().unwrap());
        let file = files.entry(name).or_default().clone();
        if truncates {
            file.lock().unwrap().get_mut().clear();
        }
        Handle::new(self.design, file)
    }

    fn publish(&self, kind: Kind, head: &SnapshotHead) -> Result<(), StorageError> {
        if self.design == KeepsOneUnrecorded {
            let current = self.current();
            self.delete(|kind, index| kind == Complete && index != current);
        }
        let (name, mut files) = ((Complete, head.last.index), self.files.lock().unwrap());
        let file = files.remove(&self.temporary_name(kind, head));
        let file = file.ok_or(StorageError::new("the temporary file is gone"))?;
        match (self.design, files.contains_key(&name)) {
            (RefusesSecondSnapshots, true) => return Err(StorageError::new("it exists")),
            (Unusual, true) => {}
            _ => drop(files.insert(name, file)),
        }
        Ok(())
    }
}

impl Storage for Store {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        Ok(self.stored.lock().unwrap().clone())
    }

    fn write(&mut self, _: &Outside, batch: Batch) -> Result<(), StorageError> {
        let _turn = self.take_turn();
        if let Some(new) = batch.snapshot.as_ref().map(|new| new.last.index) {
            if self.design == BatchTruncatesOlder
                && let Some(old) = self.files.lock().unwrap().get(&(Complete, self.current()))
            {
                old.lock().unwrap().get_mut().clear();
            }
            self.delete(|kind, index| match (self.design, kind) {
                (BatchDeletesNewer, Complete) => index != new,
                (BatchComparesAsText, Complete) => index.to_string() < new.to_string(),
                (_, Complete) | (BatchDeletesOlderSaves, Saving) => index < new,
                (design, kind) => (design, kind) == (BatchDeletesParts, Receiving),
            });
        }
        self.stored.lock().unwrap().apply(batch);
        Ok(())
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        Some(Arc::new(self.clone()))
    }
}

impl SnapshotStore for Store {
    fn save(
        &self,
        head: &SnapshotHead,
        state: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> Result<u64, StorageError> {
        let _turn = self.take_turn();
        self.delete(|kind, _| (self.design, kind) == (SaveDeletesParts, Receiving));
        let mut file = self.open_temporary(Saving, head, self.design != SaveKeepsLeftovers);
        state(&mut file).map_err(|why| StorageError::new(why.to_string()))?;
        self.publish(Saving, head).map(|()| file.offset)
    }

    fn open(&self, last: Position) -> Result<Box<dyn SnapshotData>, StorageError> {
        let _turn = self.take_turn();
        let index = match self.design {
            OpensCurrent => self.current(),
            OpensCurrentIfMissing => self.current().max(last.index),
            _ => last.index,
        };
        let file = self.files.lock().unwrap().get(&(Complete, index)).cloned();
        let file = file.ok_or(StorageError::new("there is no such snapshot"))?;
        Ok(Box::new(Handle::new(self.design, file)))
    }

    fn receive(&self, so_far: &PartialSnapshot, chunk: &[u8]) -> Result<(), StorageError> {
        let _turn = self.take_turn();
        self.delete(|kind, _| (self.design, kind) == (ReceiveDeletesSaves, Saving));
        let truncates = so_far.received == 0 && self.design != ReceiveKeepsLeftovers;
        let mut file = self.open_temporary(Receiving, &so_far.head, truncates);
        file.seek(SeekFrom::Start(so_far.received)).unwrap();
        file.write_all(chunk).unwrap();
        Ok(())
    }

    fn complete(&self, head: &SnapshotHead) -> Result<(), StorageError> {
        let _turn = self.take_turn();
        self.publish(Receiving, head)
    }

    fn partial(&self) -> Option<PartialSnapshot> {
        None
    }

    fn discard_partial(&self, covered: u64) {
        let is_any = self.design == DiscardsAnyPart;
        self.delete(|kind, index| kind == Receiving && (is_any || index <= covered));
    }
}

struct Handle {
    design: Design,
    file: File,
    offset: u64,
}

impl Handle {
    fn new(design: Design, file: File) -> Handle {
        let offset = 0;
        file.lock().unwrap().set_position(offset);
        Handle {
            design,
            file,
            offset,
        }
    }

    fn access<T>(&mut self, call: impl FnOnce(&mut Cursor<Vec<u8>>) -> T) -> T {
        let mut file = self.file.lock().unwrap();
        if self.design != SharesOffsets {
            file.set_position(self.offset);
        }
        let result = call(&mut file);
        self.offset = file.position();
        result
    }
}

impl Read for Handle {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.access(|file| file.read(buffer))
    }
}

impl Write for Handle {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.access(|file| file.write(data))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for Handle {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        match (self.design, to) {
            (SeeksOnlyForward, SeekFrom::Start(to)) if to < self.offset => Ok(to),
            (RefusesSeeksToTheEnd, SeekFrom::End(_)) => Err(io::ErrorKind::Unsupported.into()),
            (IgnoresSeeksToTheEnd, SeekFrom::End(_)) => Ok(0),
            _ => self.access(|file| file.seek(to)),
        }
    }
}

fn check(design: Design) -> Result<(), Violation> {
    let store = Store {
        design,
        stored: Arc::default(),
        files: Arc::default(),
        turn: Arc::default(),
    };
    check_storage(|| Ok(store.clone()))
}

#[test]
fn a_store_that_runs_one_call_at_a_time_passes() {
    check(Unusual).unwrap();
}

#[test]
fn a_store_may_refuse_seeks_to_the_end() {
    check(RefusesSeeksToTheEnd).unwrap();
}

#[test]
fn each_wrong_store_fails_for_its_reason() {
    let (gone, mixed) = ("temporary file is gone", "match no written snapshot");
    let (missing, misread) = ("no such snapshot", "returns all data of its snapshot");
    let cases: [(Design, &[&str]); _] = [
        (OneTemporaryFile, &[gone, mixed]),
        (SaveKeepsLeftovers, &[mixed]),
        (ReceiveKeepsLeftovers, &[mixed]),
        (RefusesSecondSnapshots, &["it exists"]),
        (SaveDeletesParts, &[mixed]),
        (ReceiveDeletesSaves, &[gone]),
        (KeepsOneUnrecorded, &[missing]),
        (BatchDeletesNewer, &[missing]),
        (BatchComparesAsText, &[missing]),
        (BatchDeletesOlderSaves, &[gone]),
        (BatchDeletesParts, &[mixed]),
        (BatchTruncatesOlder, &[misread]),
        (DiscardsAnyPart, &[mixed]),
        (OpensCurrent, &[mixed]),
        (OpensCurrentIfMissing, &[misread]),
        (SharesOffsets, &[misread]),
        (SeeksOnlyForward, &["at any offset"]),
        (IgnoresSeeksToTheEnd, &["`SeekFrom::End(0)`"]),
    ];
    for (design, reasons) in cases {
        let Err(found) = check(design) else {
            panic!("{design:?} passes");
        };
        let fits = reasons.iter().any(|part| found.to_string().contains(part));
        assert!(fits, "{design:?}: {found}");
    }
}
