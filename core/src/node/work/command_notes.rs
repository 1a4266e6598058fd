//! Detects an incompatible change to the application's command type across a restart.
//!
//! A typed state machine skips commands that do not decode, because a client can send arbitrary
//! bytes. But it must not skip a command that it ran before the restart, or the next snapshot would
//! lose that command's effect for good. The bytes alone cannot tell these cases apart, so the node
//! keeps *notes* in its data directory: the ranges of log entries whose commands decoded.
//!
//! Saving the notes after every batch would let a hung disk block an in-memory state machine. They
//! are therefore only saved at shutdown, and when a command is the first since the latest snapshot
//! to use some [`Part`] of the type, such as an enum variant. That is enough: if the part changes,
//! a replay fails on that command first. An on-disk state machine can resume after any batch, so
//! its notes are saved after every batch.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::mem::replace;

use serde::{Deserialize, Serialize};

use super::decoding::{Misfit, Part, Shape, Skipped};
use crate::raft::{Raft, StorageId};
use crate::{BoxError, Outside, SnapshotStore, codec};

/// A soft limit on the number of recorded index ranges. Each undecodable command ends a range, so
/// invalid commands could otherwise grow the list without bound. The limit is only exceeded to
/// record the first use of a part of the command type, such as an enum variant.
const MAX_RANGES: usize = 128;

/// An inclusive range of log indexes in which every applied command decoded successfully.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Range {
    first: u64,
    last: u64,
    highest_variant: u32,
}

/// What has been recorded in memory but not yet saved to the file, from least to most urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Unsaved {
    Nothing,
    Commands,
    NewPart,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CommandNotes {
    /// The ID of this node's data directory. A file with a different ID describes another log, and
    /// is ignored.
    folder: StorageId,
    /// The ranges of entries whose commands decoded, in log order.
    ranges: Vec<Range>,
    /// Whether the next decoded command may extend the last range instead of starting a new one.
    continues_range: bool,
    /// The parts of the command type, such as enum variants, that recorded commands have used since
    /// the latest snapshot began.
    parts: BTreeSet<Part>,
    unsaved: Unsaved,
    /// Set while the disk is hung. Saving is then skipped, so that it cannot block the apply
    /// thread.
    pub(crate) disk_hangs: bool,
    has_warned: bool,
}

impl CommandNotes {
    fn new(folder: StorageId, ranges: Vec<Range>) -> CommandNotes {
        CommandNotes {
            folder,
            ranges,
            continues_range: false,
            parts: BTreeSet::new(),
            unsaved: Unsaved::Nothing,
            disk_hangs: false,
            has_warned: false,
        }
    }

    /// Loads the record of decoded commands at startup. Returns `None` if the storage cannot keep
    /// one.
    pub(crate) fn load(_: &Outside, store: &dyn SnapshotStore, raft: &Raft) -> Option<Self> {
        let (folder, bytes) = (raft.folder()?, store.load_command_notes()?);
        let ranges = decode_ranges(&bytes, Some(folder), raft.log().last().index);
        let mut notes = CommandNotes::new(folder, ranges);
        notes.begin_snapshot(never_replayed(raft));
        Some(notes)
    }

    /// The index of the last command recorded as decoded, or 0 if there is none.
    pub(crate) fn last_index(&self) -> u64 {
        self.ranges.last().map_or(0, |range| range.last)
    }

    fn range_of(&self, index: u64) -> Option<&Range> {
        let at = self.ranges.partition_point(|range| range.last < index);
        self.ranges.get(at).filter(|range| range.first <= index)
    }

    /// Whether the command at `index` is recorded as having decoded successfully.
    pub(super) fn has(&self, index: u64) -> bool {
        self.range_of(index).is_some()
    }

    /// Records that the command at `index` decoded successfully.
    pub(super) fn add(&mut self, index: u64, shape: Shape) {
        if index <= self.last_index() {
            // This entry is being replayed after a restart. Leave the recorded ranges unchanged, so
            // that an application upgrade can be rolled back. The new version may decode a command
            // that the old version skipped. If we recorded that command as decodable, the old
            // version would later stop with a "command type has changed" error.
            if self.has(index) {
                self.parts.extend(shape.parts);
            }
            self.continues_range = index == self.last_index();
            return;
        }
        let known = self.parts.len();
        self.parts.extend(shape.parts);
        let has_new_part = self.parts.len() > known;
        if let Some(range) = self.ranges.last_mut().filter(|_| self.continues_range) {
            range.last = index;
            range.highest_variant = range.highest_variant.max(shape.highest_variant);
        } else if has_new_part || self.ranges.len() < MAX_RANGES {
            self.ranges.push(Range {
                first: index,
                last: index,
                highest_variant: shape.highest_variant,
            });
            self.continues_range = true;
        } else {
            return;
        }
        let added = if has_new_part {
            Unsaved::NewPart
        } else {
            Unsaved::Commands
        };
        self.unsaved = self.unsaved.max(added);
    }

    /// Closes the current range, so that it cannot grow to cover entries that are not known to
    /// decode.
    pub(super) fn end_range(&mut self) {
        self.continues_range = false;
    }

    /// Called before a snapshot is taken or restored.
    ///
    /// Clears the set of enum variants and other type parts seen so far, so that the next use of
    /// each one triggers a save again. A restart replays only the commands after the snapshot, so
    /// earlier uses could not reveal a changed command type.
    ///
    /// Also drops the ranges that end at or before `compacted`, up to which entries are
    /// [never replayed](never_replayed). Later ranges are still needed if the snapshot fails.
    pub(crate) fn begin_snapshot(&mut self, compacted: u64) {
        self.ranges.retain(|range| range.last > compacted);
        self.parts.clear();
    }

    /// Checks whether an undecodable command may be skipped. Fails if it decoded before the
    /// restart, and the decoding error shows that the command type has changed incompatibly.
    pub(super) fn check_skip(&self, index: u64, skipped: &Skipped) -> Result<(), BoxError> {
        let proves_change = |range: &Range| match skipped.cause {
            Some(Misfit::Layout) => true,
            // If the recorded commands used variant indexes this high, the application may just
            // have been rolled back to a version that lacks the variant, which is allowed. A higher
            // index was never used, so the decoder is misreading other bytes as an index. That
            // proves that the type's layout has changed.
            Some(Misfit::UnknownVariant(number)) => number > range.highest_variant,
            Some(Misfit::Refused) | None => false,
        };
        if !self.range_of(index).is_some_and(proves_change) {
            return Ok(());
        }
        let (name, error) = (skipped.type_name, skipped.error);
        Err(format!(
            "this node has run that command before, but it is no `{name}` any more ({error}), so \
             the command type has changed. The log is intact: start the former version of the \
             program, and add a variant instead of changing one. But if you have just returned \
             from a version that skipped your commands, keep a copy of the data directory, and \
             delete the file commands.biglock in the original: this node then skips the commands \
             of that version, and their effects are lost"
        )
        .into())
    }

    /// Saves the record of which commands were decoded successfully, if its unsaved changes are at
    /// least as urgent as `due`. A failed write does not stop the node, and the next call retries.
    pub(crate) fn save(&mut self, _: &Outside, store: &dyn SnapshotStore, due: Unsaved) {
        if self.unsaved < due || self.disk_hangs {
            return;
        }
        match store.save_command_notes(&codec::encode(&(self.folder, &self.ranges))) {
            Ok(()) => self.unsaved = Unsaved::Nothing,
            Err(_) if replace(&mut self.has_warned, true) => {}
            Err(error) => tracing::warn!(
                target: "biglock::disk",
                "cannot write commands.biglock ({error}), so the next start may not notice a \
                 changed command type: {}",
                biglock_storage::write_access::remedy_for_warning(&error)
                    .unwrap_or("check the data directory and the free disk space")
            ),
        }
    }
}

/// An index up to which no restart replays the log: the end of the latest snapshot if that is
/// durable, and otherwise 0. The start of the log in memory is no such index, because earlier
/// entries may still be on disk.
pub(crate) fn never_replayed(raft: &Raft) -> u64 {
    let is_durable = raft.snapshot_write() <= raft.durable_write();
    let durable = raft.snapshot().filter(|_| is_durable);
    durable.map_or(0, |snapshot| snapshot.last.index)
}

/// Decodes saved notes for a log that ends at `last`. Returns no ranges if the notes are malformed,
/// or if `folder` is known and they belong to another directory.
fn decode_ranges(bytes: &[u8], folder: Option<StorageId>, last: u64) -> Vec<Range> {
    let stored = codec::bounded::decode::<(StorageId, Vec<Range>)>(bytes).ok();
    let own = stored.filter(|(owner, _)| folder.is_none_or(|folder| folder == *owner));
    let mut ranges = own.map_or(Vec::new(), |(_, ranges)| ranges);
    // Cut the ranges off at the end of the log. A node may apply an entry before writing it, so a
    // crash can lose entries that are recorded here.
    ranges.retain_mut(|range| {
        range.last = range.last.min(last);
        range.first <= range.last
    });
    ranges
}

/// Converts the saved notes of the directory `from` for the directory `to`, into which `biglock
/// recover` has copied the log up to index `last`.
///
/// If `from` is unknown, the notes are trusted. Wrong notes can at worst stop the node until they
/// are deleted, whereas missing notes can let it skip acknowledged commands.
pub fn recovered_notes(bytes: &[u8], from: Option<StorageId>, to: StorageId, last: u64) -> Vec<u8> {
    codec::encode(&(to, decode_ranges(bytes, from, last)))
}
