//! Notes on the commands that a node has decoded. They prove a change of the command type.
//!
//! A typed state machine skips bytes that are no command, because a client can send anything. It
//! must not skip a command that it ran before a restart: the next snapshot would lose that command
//! for good. The bytes do not show which case it is, so the folder lists the decoded entries.
//!
//! A write after each batch would make a state in memory wait for a disk that hangs. So the notes
//! are written when a command uses a [`Part`] of its type for the first time since the latest
//! snapshot, and at a shutdown. A replay meets that command before all others with this part. A
//! state on disk can resume after any batch, so its notes are written after each.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::mem::replace;

use serde::{Deserialize, Serialize};

use super::decoding::{Misfit, Part, Shape, Skipped};
use crate::raft::{Raft, StorageId};
use crate::{BoxError, Outside, SnapshotStore, codec};

/// Each skipped command ends a range. Beyond this number, only a new part begins another one.
const MAX_RANGES: usize = 128;

/// Consecutive entries of the log, in which each command that ran has decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Range {
    first: u64,
    last: u64,
    highest_variant: u32,
}

/// What the file lacks, in the order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Unsaved {
    Nothing,
    Commands,
    NewPart,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CommandNotes {
    /// Notes from another folder describe another log.
    folder: StorageId,
    /// In the order of the log.
    ranges: Vec<Range>,
    /// Whether the latest command is the end of the last range.
    continues_range: bool,
    /// The parts that noted commands have used since the latest snapshot began.
    parts: BTreeSet<Part>,
    unsaved: Unsaved,
    /// While this is set, nothing is written.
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

    /// The notes for a log that was just loaded. `None` if the storage keeps none.
    pub(crate) fn load(_: &Outside, store: &dyn SnapshotStore, raft: &Raft) -> Option<Self> {
        let (folder, bytes) = (raft.folder()?, store.load_command_notes()?);
        let stored = codec::decode::<(StorageId, Vec<Range>)>(&bytes).ok();
        let own = stored.filter(|(owner, _)| *owner == folder);
        let mut ranges = own.map_or(Vec::new(), |(_, ranges)| ranges);
        // A node may apply an entry before it has written it.
        ranges.retain_mut(|range| {
            range.last = range.last.min(raft.log().last().index);
            range.first <= range.last
        });
        let mut notes = CommandNotes::new(folder, ranges);
        notes.begin_snapshot(raft.log().before().index);
        Some(notes)
    }

    /// The last noted entry, or 0.
    pub(crate) fn last_index(&self) -> u64 {
        self.ranges.last().map_or(0, |range| range.last)
    }

    fn range_of(&self, index: u64) -> Option<&Range> {
        let at = self.ranges.partition_point(|range| range.last < index);
        self.ranges.get(at).filter(|range| range.first <= index)
    }

    /// Whether the command at `index` is noted.
    pub(super) fn has(&self, index: u64) -> bool {
        self.range_of(index).is_some()
    }

    /// Notes a command that has decoded.
    pub(super) fn add(&mut self, index: u64, shape: Shape) {
        if index <= self.last_index() {
            // A replay adds no note. A changed type may decode bytes that the former one skipped,
            // and such a note would stop the former program.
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

    /// Ends the last range, because the next entry is not known to decode.
    pub(super) fn end_range(&mut self) {
        self.continues_range = false;
    }

    /// A snapshot is taken or restored, so a later replay may begin here. It may fail, so only the
    /// notes up to the entry `compacted` go.
    pub(crate) fn begin_snapshot(&mut self, compacted: u64) {
        self.ranges.retain(|range| range.last > compacted);
        self.parts.clear();
    }

    /// Checks that the node may skip this command.
    pub(super) fn check_skip(&self, index: u64, skipped: &Skipped) -> Result<(), BoxError> {
        let proves_change = |range: &Range| match skipped.cause {
            Some(Misfit::Layout) => true,
            // An earlier version may skip a later variant. A number that no command had as its
            // variant is the content of another field.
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
             from a version that skipped your commands, delete the file commands.biglock in the \
             data folder: this node then skips the commands of that version"
        )
        .into())
    }

    /// Writes the notes if the file lacks at least `due`. A failure does not stop the node, and the
    /// next call tries again.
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
                 changed command type: check the data directory and the free disk space"
            ),
        }
    }
}
