//! Reads entries from the log while the storage writes.

use std::io::{BufReader, Seek, SeekFrom};

use biglock_raft::{Entries, Entry, Suffix};

use super::index::Place;
use super::state::Change;
use super::{record, segment};
use crate::disk::error::{damaged, refused, unreadable};
use crate::disk::shared::Shared;
use crate::{LogReader, StorageError};

/// Reads log entries from the segment files. It sees only durable records, because a record is
/// indexed after its fsync.
#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) shared: Shared,
}

impl LogReader for Reader {
    fn entries(&self, first: u64, last: u64, bytes: usize) -> Result<Entries, StorageError> {
        let mut found = Found {
            entries: Vec::new(),
            next: first,
            last,
            left: bytes,
        };
        while !found.is_complete() {
            // The segment may be deleted once the lock is released. The read then returns an error.
            let next = self.shared.enter("find an entry", |state| {
                Some((state.index.find(found.next)?, state.cached_record.take()))
            });
            let Some(((place, end), long)) = next else {
                break;
            };
            let long = match long {
                Some((known, log)) if known == place && found.add(&log, end) => Some(log),
                _ => (self.read(place, end, &mut found))
                    .inspect_err(|_| self.record_damage(found.next))?,
            };
            if let Some(log) = long.filter(|log| found.has_unread_entries(log)) {
                // Cache the record for the next call. Any evicted record is dropped outside the
                // lock.
                drop(self.shared.enter("keep a long record", |state| {
                    state.cached_record.replace((place, log))
                }));
            }
        }
        if found.entries.is_empty() {
            let why = format!("the log does not have entry {first}");
            return Err(refused(&self.shared.dir.path(""), why));
        }
        Ok(found.entries.into())
    }
}

impl Reader {
    /// Marks the log as damaged after a failed read of entry `index`, unless the entry has been
    /// compacted in the meantime.
    fn record_damage(&self, index: u64) {
        self.shared.enter("record damage", |state| {
            state.has_damage |= state.index.find(index).is_some();
        });
    }

    /// Reads entries from `place` into `found`, until `found` is complete or reaches index `end`.
    /// If the last record read is larger than `Sizes::stride`, returns its entries for the caller
    /// to cache.
    fn read(
        &self,
        place: Place,
        end: u64,
        found: &mut Found,
    ) -> Result<Option<Suffix>, StorageError> {
        let stride = self.shared.sizes.stride;
        let mut long = None;
        let name = segment::name(place.segment);
        let path = self.shared.dir.path(&name);
        let opened = self.shared.dir.open(&name).and_then(|mut file| {
            let salt = segment::read_salt(&mut file)?;
            file.seek(SeekFrom::Start(place.offset))?;
            Ok((BufReader::with_capacity(stride as usize, file), salt))
        });
        let (mut file, salt) = opened.map_err(unreadable(&path))?;
        while found.next < end && !found.is_complete() {
            let record = record::read(&mut file, salt).map_err(unreadable(&path))?;
            let Some((header, payload)) = record else {
                return Err(damaged(&path, format!("entry {} is missing", found.next)));
            };
            let change = Change::decode(payload)
                .map_err(|why| damaged(&path, format!("write {}: {why}", header.number)))?;
            let Some(log) = change.log else {
                continue;
            };
            found.add(&log, end);
            long = (header.length > stride).then_some(log);
        }
        Ok(long)
    }
}

/// The entries that were read so far.
struct Found {
    entries: Vec<Entry>,
    /// The index of the next entry.
    next: u64,
    /// The index of the last entry to read.
    last: u64,
    /// The total size that further entries may have.
    left: usize,
}

impl Found {
    fn is_complete(&self) -> bool {
        self.next > self.last
    }

    /// Adds the wanted entries from one record's `log`, stopping before index `end`. Returns false
    /// if the record does not contain entry `self.next`.
    fn add(&mut self, log: &Suffix, end: u64) -> bool {
        let skipped = self.next.checked_sub(log.first);
        let rest = skipped.and_then(|skipped| log.entries.get(usize::try_from(skipped).ok()?..));
        let Some(rest) = rest.filter(|rest| !rest.is_empty()) else {
            return false;
        };
        for entry in rest {
            if self.next >= end || self.is_complete() {
                break;
            }
            let size = entry.size();
            if !self.entries.is_empty() && size > self.left {
                self.last = self.next - 1;
                break;
            }
            self.left = self.left.saturating_sub(size);
            self.entries.push(entry.clone());
            self.next += 1;
        }
        true
    }

    /// Whether the record's `log` has entries that have not been read yet.
    fn has_unread_entries(&self, log: &Suffix) -> bool {
        self.next < log.first + log.entries.len() as u64
    }
}
