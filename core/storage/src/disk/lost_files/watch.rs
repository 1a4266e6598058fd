//! Tracks which files a restart needs, and decides when to report a loss or its repair. All of this
//! runs under the storage's lock, and accesses no file.

use std::collections::VecDeque;
use std::{io, mem};

use biglock_raft::Position;

use super::Scope;
use super::needed::{Loss, NeededFile, NeededSegment};
use crate::disk::identity::Fingerprint;
use crate::disk::log::index::Index;

/// A warning is repeated after this many checks. A node checks once a second.
const CHECKS_PER_WARNING: u64 = 60;

/// How many segments a periodic check looks at besides the active one.
const OLDER_SEGMENTS_PER_CHECK: usize = 16;

/// The files that the check expects, and the losses that it has found.
#[derive(Debug, Default)]
pub(crate) struct FileWatch {
    /// In ascending order, so the active segment is last. Empty for `WithSnapshotFiles`, which
    /// keeps only snapshots in its directory.
    segments: VecDeque<NeededSegment>,
    /// The next check begins with the oldest segment whose name is not below this number.
    next_to_check: u64,
    /// The active segment, during its first write. If that write starts a new segment, the storage
    /// itself replaces the file, because both segments have the same name.
    replaceable: Option<u64>,
    snapshot: Option<Position>,
    pub(crate) identity: IdentityFile,
    /// The number of checks that have found a loss since the last all-clear.
    failed_checks: u64,
}

/// What the thread that writes the log knows about the identity file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum IdentityFile {
    /// The node has not asked for an identity, so a restart does not need the file.
    #[default]
    Unused,
    Written(Fingerprint),
    /// The file was lost. Its replacement may be visible already, but is not known to be durable.
    Lost(Fingerprint),
}

impl IdentityFile {
    fn needed(self) -> Option<NeededFile> {
        match self {
            IdentityFile::Unused => None,
            IdentityFile::Written(expected) | IdentityFile::Lost(expected) => {
                Some(NeededFile::Identity(expected))
            }
        }
    }

    fn is_lost(self) -> bool {
        matches!(self, IdentityFile::Lost(_))
    }
}

/// A file, and the result of [`NeededFile::find_loss`].
pub(super) type Finding = (NeededFile, io::Result<Option<Loss>>);

pub(super) fn all_are_intact(findings: &[Finding]) -> bool {
    findings.iter().all(|(_, found)| matches!(found, Ok(None)))
}

/// What a check has to tell the operator.
pub(super) enum Report {
    /// This file is lost, and so are `others` more.
    Lost {
        file: NeededFile,
        others: usize,
    },
    Repaired,
}

impl FileWatch {
    /// Call this before the write with this number changes any segment.
    pub(crate) fn begin_write(&mut self, number: u64) {
        let active = self.segments.back().map(|active| active.first);
        self.replaceable = active.filter(|first| *first == number);
    }

    /// Adds or updates the newest segment, while opening and after each durable write.
    pub(crate) fn set_segment(&mut self, mut newest: NeededSegment) {
        self.replaceable = None;
        if let Some(mut known) = self.segments.pop_back() {
            if known.is_same_segment(&newest) {
                (newest.checked_record, newest.loss) = (known.checked_record, known.loss);
            } else if known.first != newest.first {
                known.file_id = None;
                self.segments.push_back(known);
            }
        }
        self.segments.push_back(newest);
    }

    /// Records the snapshot that a restart would load. Ignores index 0, which means no snapshot.
    pub(crate) fn set_snapshot(&mut self, last: Position) {
        if last.index > 0 {
            self.snapshot = Some(last);
        }
    }

    /// Stops watching the segments before the first entry that follows the snapshot. A restart does
    /// not need them, even if the storage keeps them for lagging followers.
    pub(crate) fn forget_covered_segments(&mut self, index: &Index) {
        let Some(active) = self.segments.back() else {
            return;
        };
        let next_entry = index.find(self.snapshot.map_or(1, |last| last.index + 1));
        let oldest = next_entry.map_or(active.first, |(place, _)| place.segment);
        let covered = self.segments.partition_point(|known| known.first < oldest);
        self.segments.drain(..covered);
    }

    pub(crate) fn loss_of_active_segment(&self) -> Option<Loss> {
        self.segments.back()?.loss
    }

    pub(super) fn has_log(&self) -> bool {
        !self.segments.is_empty()
    }

    pub(crate) fn has_warned(&self) -> bool {
        self.failed_checks > 0
    }

    /// Whether a check may have something to report even if it finds all files.
    pub(super) fn knows_of_loss(&self) -> bool {
        self.has_warned() || self.identity.is_lost()
    }

    /// Returns the files to look at.
    pub(super) fn begin_check(&mut self, scope: Scope) -> Vec<NeededFile> {
        let mut files = Vec::new();
        let older = self.segments.len().saturating_sub(1);
        let start = self.position_of(self.next_to_check).min(older);
        let count = match scope {
            Scope::Sample => OLDER_SEGMENTS_PER_CHECK,
            Scope::All => older,
        };
        for at in (start..older).chain(0..start).take(count) {
            let segment = &mut self.segments[at];
            files.push(NeededFile::Segment(*segment));
            // Read each segment only once after its last write. From then on, its length suffices.
            segment.last_record = None;
            self.next_to_check = segment.first + 1;
        }
        if let Some(active) = self.segments.back_mut() {
            files.push(NeededFile::Segment(*active));
            active.checked_record = active.last_record;
        }
        files.extend(self.snapshot.map(NeededFile::Snapshot));
        files.extend(self.identity.needed());
        files
    }

    /// Returns the report that is due, if any.
    ///
    /// A loss counts only if the file is still needed. Since the check began, the storage may have
    /// moved on to a new segment or snapshot, and deleted the old one. The check has not seen the
    /// new file, though, so the all-clear waits for a check that finds every file it looks for.
    /// It also waits until every older segment has been found since the last loss.
    pub(super) fn end_check(&mut self, findings: &[Finding]) -> Option<Report> {
        let (mut lost_snapshot, mut lacks_identity) = (None, self.identity.is_lost());
        let mut newest_checked = 0;
        for (file, found) in findings {
            match (file, found) {
                (NeededFile::Segment(checked), _) => {
                    newest_checked = newest_checked.max(checked.first);
                    self.record_segment(checked, found);
                }
                (NeededFile::Snapshot(last), Ok(Some(_))) => {
                    lost_snapshot = self.snapshot.filter(|now| now == last)
                }
                (NeededFile::Identity(_), Ok(Some(_))) => lacks_identity = true,
                _ => {}
            }
        }
        let lost_segments = self.segments.iter().filter(|known| known.loss.is_some());
        let mut lost = (lost_segments.copied().map(NeededFile::Segment))
            .chain(lost_snapshot.map(NeededFile::Snapshot))
            .chain(self.identity.needed().filter(|_| lacks_identity));
        let Some(file) = lost.next() else {
            let mut older = self.segments.range(..self.position_of(newest_checked));
            let is_complete = all_are_intact(findings) && older.all(|known| known.was_found);
            let is_repaired = is_complete && mem::take(&mut self.failed_checks) > 0;
            return is_repaired.then_some(Report::Repaired);
        };
        let others = lost.count();
        self.failed_checks += 1;
        for known in &mut self.segments {
            known.was_found = false;
        }
        (self.failed_checks % CHECKS_PER_WARNING == 1).then_some(Report::Lost { file, others })
    }

    /// The position in `segments` of the oldest segment whose name is not below `first`.
    fn position_of(&self, first: u64) -> usize {
        self.segments.partition_point(|known| known.first < first)
    }

    fn record_segment(&mut self, checked: &NeededSegment, found: &io::Result<Option<Loss>>) {
        let at = self.position_of(checked.first);
        let known = self.segments.get_mut(at);
        let Some(known) = known.filter(|known| known.is_same_segment(checked)) else {
            return;
        };
        known.was_found = matches!(found, Ok(None));
        if let Ok(Some(loss)) = found
            && self.replaceable != Some(known.first)
        {
            known.loss = Some(*loss);
        }
    }
}
