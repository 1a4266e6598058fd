//! Reads the log from the disk, without changing it.

use std::io::{BufReader, Read, Seek, SeekFrom};

use bytes::Bytes;

use super::entries::Replayed;
use super::index::Index;
use super::problem::{damaged, unreadable};
use super::record;
use super::segment::{self, Opened};
use super::shared::Shared;
use super::snapshots::Snapshots;
use super::state::{Change, Progress, State};
use crate::StorageError;
use crate::codec;
use crate::raft::{NodeId, Position, Snapshot, Stored};

/// The log as it was read.
#[derive(Debug)]
pub(super) struct Recovered {
    pub(super) state: State,
    pub(super) entries: Replayed,
    pub(super) index: Index,
    /// The last segment.
    pub(super) segment: Opened,
    /// The end of its last record.
    pub(super) end: u64,
    /// The last record, if the last segment has one.
    pub(super) last: Option<LastRecord>,
    /// Whether something else than zeros follows the last record: a write that a crash interrupted,
    /// or what an [earlier segment](segment::was_used) left.
    pub(super) torn: bool,
    /// Whether that is certainly a part of a write to this segment.
    pub(super) has_partial_write: bool,
}

/// The last record of the log.
#[derive(Debug)]
pub(super) struct LastRecord {
    /// The state before it.
    pub(super) before: Progress,
    pub(super) change: Change,
}

/// Reads these segments, which are in order.
pub(super) fn read(
    shared: &Shared,
    segments: &[u64],
    id: NodeId,
) -> Result<Recovered, StorageError> {
    let folder = &*shared.folder;
    let mut whole: Option<Recovered> = None;
    for (at, &first) in segments.iter().enumerate() {
        let path = folder.path(&segment::name(first));
        let file = folder
            .open(&segment::name(first))
            .map_err(unreadable(&path))?;
        let mut file = BufReader::with_capacity(64 << 10, file);
        let opened = segment::read_start(folder, &mut file, first, id)?;
        let mut read = match whole.take() {
            Some(before) if before.state.now == opened.state.now => Recovered {
                end: opened.begin,
                segment: opened,
                last: None,
                ..before
            },
            // Segments in between were deleted, because a snapshot covers their entries. The same is
            // true for those before. If it were not, entries would be missing at the end.
            _ => Recovered {
                state: opened.state.clone(),
                entries: Replayed::default(),
                index: Index::default(),
                end: opened.begin,
                segment: opened,
                last: None,
                torn: false,
                has_partial_write: false,
            },
        };
        let next = segments.get(at + 1).copied();
        read.records(shared, &mut file, next)?;
        whole = Some(read);
    }
    Ok(whole.expect("there is a segment"))
}

impl Recovered {
    /// Reads the records of the last segment, up to the write with which the `next` one begins.
    fn records(
        &mut self,
        shared: &Shared,
        file: &mut (impl Read + Seek),
        next: Option<u64>,
    ) -> Result<(), StorageError> {
        let (first, seal) = (self.segment.first, self.segment.seal);
        let path = shared.folder.path(&segment::name(first));
        loop {
            let number = self.state.now.writes + 1;
            if next == Some(number) {
                return Ok(());
            }
            let record = segment::read_record(file, seal).map_err(unreadable(&path))?;
            let Some((header, payload)) = record else {
                break;
            };
            if header.number != number {
                return Err(damaged(
                    &path,
                    format!("write {} is in the place of write {number}", header.number),
                ));
            }
            let payload = Bytes::from(payload);
            let change: Change = codec::decode_shared::<_, { usize::MAX }>(&payload)
                .map_err(|why| damaged(&path, format!("write {number}: {why}")))?;
            let before = self.state.now;
            let after = before
                .after(&change)
                .map_err(|why| damaged(&path, format!("write {number}: {why}")))?;
            self.state.advance(&change, after);
            self.index
                .add(&change, first, self.end, shared.sizes.stride);
            self.index.drop_to(after.snapshot.index);
            self.end += (record::HEADER + payload.len()) as u64;
            self.entries.apply(change.clone(), after.snapshot);
            self.last = Some(LastRecord { before, change });
        }
        // The next write is missing, or is not whole.
        let number = self.state.now.writes + 1;
        let mut rest = Vec::new();
        file.seek(SeekFrom::Start(self.end))
            .and_then(|_| file.read_to_end(&mut rest))
            .map_err(unreadable(&path))?;
        let torn = rest.iter().any(|byte| *byte != 0);
        // Each write was durable before the next one began. A segment that follows proves nothing: it
        // may be a later one, and the one that replaced the torn write is no longer needed.
        if let Some(later) = record::find_after(number, seal, &rest) {
            return Err(damaged(
                &path,
                format!("write {number} is not whole, and write {later} follows"),
            ));
        }
        self.torn = torn;
        let header = rest
            .first_chunk()
            .and_then(|bytes| record::Header::read(seal, bytes));
        self.has_partial_write = torn && (header.is_some() || !segment::was_used(seal));
        Ok(())
    }

    /// Returns the contents of the storage, once. The snapshot has no data.
    pub(super) fn stored(&mut self, shared: &Shared) -> Result<Stored, StorageError> {
        let Progress {
            hard_state,
            snapshot,
            last,
            ..
        } = self.state.now;
        let head = match snapshot == Position::default() {
            true => None,
            false => Some(Snapshots::new(shared).head(snapshot)?),
        };
        let length = head.as_ref().map(|head| head.length);
        let mut stored = Stored::new(hard_state)
            .with_founders(self.state.founders.clone())
            .with_snapshot(head.map(|head| Snapshot {
                last: head.last,
                time: head.time,
                members: head.members,
                data: Bytes::new(),
            }));
        stored.snapshot_length = length;
        std::mem::take(&mut self.entries)
            .append_to(&mut stored.log, last, hard_state)
            .map_err(|why| damaged(&shared.folder.path(&segment::name(self.segment.first)), why))?;
        Ok(stored)
    }
}
