//! Where the entries of the log are on disk.

use std::collections::VecDeque;

use super::state::Change;

/// For each part of the log, the place from which it can be read.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct Index {
    places: VecDeque<Place>,
    /// The index after the last entry.
    end: u64,
    /// Whether the last record of the last place ends with the last entry.
    open: bool,
}

/// A part of the log. It ends where the next one begins. Its records follow each other in one
/// segment, and none of them replaces an entry of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    /// The index of the first entry.
    pub(crate) first: u64,
    /// The first write of the segment.
    pub(crate) segment: u64,
    /// The offset of the record that begins with that entry.
    pub(crate) offset: u64,
}

impl Index {
    /// Adds a record that was written at this offset. Places are at least `stride` bytes apart.
    pub(crate) fn add(&mut self, change: &Change, segment: u64, offset: u64, stride: u64) {
        let Some(suffix) = &change.log else {
            return;
        };
        while (self.places.back()).is_some_and(|place| place.first >= suffix.first) {
            self.places.pop_back();
        }
        if suffix.first > self.end {
            // A snapshot covers the entries in between, and nothing has those before them.
            self.places.clear();
        }
        let continues = self.open
            && suffix.first == self.end
            && self
                .places
                .back()
                .is_some_and(|place| place.segment == segment && offset - place.offset < stride);
        self.end = suffix.first + suffix.entries.len() as u64;
        self.open = continues || !suffix.entries.is_empty();
        if self.open && !continues {
            self.places.push_back(Place {
                first: suffix.first,
                segment,
                offset,
            });
        }
    }

    /// Removes the places that have no entry after `index`.
    pub(crate) fn drop_to(&mut self, index: u64) {
        while let Some(next) = self.places.get(1)
            && next.first <= index + 1
        {
            self.places.pop_front();
        }
        if self.end <= index + 1 {
            self.places.clear();
        }
    }

    /// The place from which the entry at `index` can be read, and the index after its last entry.
    pub(crate) fn find(&self, index: u64) -> Option<(Place, u64)> {
        let after = self.places.partition_point(|place| place.first <= index);
        let end = self.places.get(after).map_or(self.end, |next| next.first);
        let place = *self.places.get(after.checked_sub(1)?)?;
        (index < end).then_some((place, end))
    }

    /// The first write of the oldest segment that has an entry of the log.
    pub(crate) fn oldest_segment(&self) -> Option<u64> {
        self.places.front().map(|place| place.segment)
    }
}
