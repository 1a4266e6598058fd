//! Tracks what a storage is expected to contain, and compares the real storage with it.

use std::collections::BTreeMap;
use std::io::{self, SeekFrom};

use biglock::raft::Identity;
use biglock::{
    Batch, Entry, LogReader, Members, NodeId, Position, Snapshot, SnapshotData, SnapshotHead,
    StorageError, Stored, Time,
};

use super::dir::ModelDirectory;
use super::subject::Versions;

/// The contents that a storage must have after all acknowledged writes.
#[derive(Clone, Default)]
pub struct Reference {
    /// What the storage must load, including the snapshot's data.
    pub stored: Stored,
    pub identity: Option<Identity>,
    /// A write that began and was not acknowledged.
    pub attempted: Option<Batch>,
    pub writes: u64,
    /// The entries that a log reader must find, by index. Each has the sequence number of the write
    /// that stored it.
    pub entries: BTreeMap<u64, (Entry, u64)>,
    /// Every state that the fake log storage (`OtherLog`) has written. Its file holds only a
    /// position in this list. Clones share the list, so any saved copy of the directory can be
    /// reopened.
    pub versions: Versions,
}

impl Reference {
    /// Adds the `attempted` write, if any, to the expected contents.
    pub fn acknowledge(&mut self) {
        let Some(batch) = self.attempted.take() else {
            return;
        };
        self.writes += 1;
        if let Some(log) = &batch.log {
            self.entries.split_off(&log.first);
            let entries = log.entries.iter().map(|entry| (entry.clone(), self.writes));
            self.entries.extend((log.first..).zip(entries));
        }
        if let Some(snapshot) = &batch.snapshot {
            self.entries = self
                .entries
                .split_off(&batch.keep_from.unwrap_or(snapshot.last.index + 1));
        }
        if let (Some(identity), Some(_)) = (&mut self.identity, &batch.registry) {
            identity.registry.clone_from(&batch.registry);
        }
        self.stored.apply(batch);
    }

    /// Checks what a reopened storage has loaded. An interrupted write must be either complete or
    /// absent, and later checks expect the same outcome.
    ///
    /// There is one exception: if the write also updated the `Registry`, that update alone may be
    /// lost. The reverse, an updated registry without the rest of the write, is not allowed.
    pub fn check_loaded(&mut self, found: &Stored, identity: Identity) {
        if let Some(batch) = &mut self.attempted
            && batch.registry != identity.registry
        {
            batch.registry = None;
        }
        let summary = |of: &Stored| (of.hard_state, of.log.before(), of.log.last());
        let acknowledged = summary(&self.stored);
        if *found != self.stored {
            self.acknowledge();
        }
        assert!(
            *found == self.stored,
            "the storage does not load what was acknowledged: {:?} in place of {acknowledged:?}",
            summary(found)
        );
        let known = self.identity.get_or_insert_with(|| identity.clone());
        assert_eq!(
            *known, identity,
            "the directory does not keep its identity, or its registry is ahead of its log"
        );
        self.attempted = None;
        self.entries = self.entries.split_off(&found.log.first());
    }

    /// Reads entries `first..=last` with a size limit of `bytes`. If the read succeeds, asserts
    /// that it returned exactly the expected entries.
    pub fn read(
        &self,
        reader: &dyn LogReader,
        first: u64,
        last: u64,
        bytes: usize,
    ) -> Result<(), StorageError> {
        let found = reader.entries(first, last, bytes)?;
        let mut total = 0;
        let expected = self
            .entries
            .range(first..=last)
            .take_while(|(index, (entry, _))| {
                total += entry.size();
                **index == first || total <= bytes
            });
        assert!(
            !found.is_empty() && found.iter().eq(expected.map(|(_, (entry, _))| entry)),
            "the log reader does not return what was written: entries {first} to {last}, up to {bytes} bytes"
        );
        Ok(())
    }

    /// Checks a read that starts at each entry in turn, with varying index and size limits.
    pub fn read_all(&self, reader: &dyn LogReader) -> Result<(), StorageError> {
        let end = self.stored.log.last().index + 1;
        for (at, (&index, (entry, _))) in self.entries.iter().enumerate() {
            match at % 4 {
                0 => self.read(reader, index, end, usize::MAX)?,
                1 => self.read(reader, index, end, 0)?,
                2 => self.read(reader, index, index, usize::MAX)?,
                _ => self.read(reader, index, end, 2 * entry.size())?,
            }
        }
        assert!(
            reader.entries(end, end, 0).is_err(),
            "the log reader returns an entry after the last"
        );
        Ok(())
    }

    /// The sequence number of the oldest write whose log segment must still be kept.
    pub fn oldest_write(&self) -> u64 {
        self.entries
            .values()
            .next()
            .map_or(self.writes, |(_, write)| *write)
    }

    /// Checks that no obsolete file is still in use: neither a snapshot older than the current one,
    /// nor a log segment that ends before write number `write`.
    pub fn check_retired(&self, dir: &ModelDirectory, write: u64) {
        let count = |prefix: &str, below: u64| {
            let limit = format!("{prefix}{below:012}");
            dir.list(prefix, ".biglock")
                .iter()
                .filter(|name| **name < limit)
                .count()
        };
        assert!(
            count("log-", write + 1) <= 1
                && count("snapshot-", self.stored.log.before().index) == 0,
            "a file stays although a snapshot has replaced it: {dir:?}"
        );
    }
}

/// Creates a snapshot with pseudo-random data, so that mixed-up snapshots or chunks are detected.
pub fn snapshot(last: Position, length: usize) -> Snapshot {
    Snapshot {
        last,
        time: Time::from_nanos(last.index),
        members: Members::voting([NodeId(1), NodeId(2)]),
        data: filler(last.index << 16 | last.term.0, length).into(),
    }
}

pub fn filler(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    bytes
}

pub fn head(of: &Snapshot) -> SnapshotHead {
    SnapshotHead {
        last: of.last,
        time: of.time,
        members: of.members.clone(),
        length: of.data.len() as u64,
    }
}

/// Checks an open snapshot's data by reading it twice: from the middle, and from the start.
pub fn check_data(data: &mut dyn SnapshotData, expected: &Snapshot) {
    if let Err(error) = compare_data(data, expected) {
        panic!("{WRONG_DATA}: {error}");
    }
}

pub const WRONG_DATA: &str = "an open snapshot does not return what was written";

/// Like [`check_data`], but returns the error of a failed read.
pub fn compare_data(data: &mut dyn SnapshotData, expected: &Snapshot) -> io::Result<()> {
    for from in [expected.data.len() / 2, 0] {
        let mut found = Vec::new();
        data.seek(SeekFrom::Start(from as u64))?;
        data.read_to_end(&mut found)?;
        assert!(found == expected.data[from..], "{WRONG_DATA}");
    }
    Ok(())
}
