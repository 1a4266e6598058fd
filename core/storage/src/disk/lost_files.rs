//! Notices when another program deletes, replaces or empties the files of a running storage. Writes
//! to such a file still succeed, but a restart would not find them.
//!
//! | loss | reaction |
//! |---|---|
//! | the directory or the active segment is gone | an error, which stops the node |
//! | the active segment is replaced or emptied | a warning; the next write starts a new segment |
//! | the current snapshot is deleted or emptied | a warning |
//!
//! A cleanup job may hit all members at once, and their memory then holds the last copy. A node
//! that keeps running saves that copy with its next snapshot.
//!
//! The check reads only a few record headers, so it does not find damage elsewhere in a file. It
//! also ignores older segments, including one that was still active at the previous check.

use std::io::{self, ErrorKind, SeekFrom};
use std::mem;

use biglock_raft::Position;

use super::error::vanished;
use super::files::{FileId, Folder};
use super::log::index::Index;
use super::log::record::{HEADER, Header};
use super::log::segment::{self, PRELUDE, Segment};
use super::shared::{DiskState, Shared};
use super::snapshot::format::{self, COMPLETE};
use crate::StorageError;

/// A warning is repeated after this many checks. A node checks once a second.
const CHECKS_PER_WARNING: u64 = 60;

/// What the active segment's file must look like, as of the last durable write.
#[derive(Clone, Copy, Debug)]
pub(super) struct ActiveLog {
    first: u64,
    salt: u32,
    file_id: Option<FileId>,
    last_record: u64,
    end: u64,
}

impl ActiveLog {
    pub(super) fn of(segment: &Segment) -> ActiveLog {
        ActiveLog {
            first: segment.first,
            salt: segment.salt,
            file_id: segment.file_id,
            last_record: segment.last_record,
            end: segment.end,
        }
    }

    fn is_same_segment(&self, other: &ActiveLog) -> bool {
        (self.first, self.salt) == (other.first, other.salt)
    }

    /// Whether the segment's name still leads to the file that the storage has written.
    ///
    /// If a file is emptied or overwritten in place, the next write restores its length and its
    /// last record. So this also looks for the first record, and for the one at offset `earlier`.
    fn is_intact(&self, folder: &dyn Folder, earlier: Option<u64>) -> io::Result<bool> {
        let mut file = folder.open(&segment::name(self.first))?;
        let ids = file.id().zip(self.file_id);
        if ids.is_some_and(|(found, own)| found != own) || file.length()? < self.end {
            return Ok(false);
        }
        for offset in [PRELUDE as u64, self.last_record]
            .into_iter()
            .chain(earlier)
        {
            let mut header = [0; HEADER];
            file.seek(SeekFrom::Start(offset))?;
            file.read_exact(&mut header)?;
            if Header::read(self.salt, &header).is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The files that the check expects, and the losses that it has found.
#[derive(Debug, Default)]
pub(super) struct FileWatch {
    /// `None` for `WithSnapshotFiles`, which keeps only snapshots in its directory.
    log: Option<ActiveLog>,
    /// The offset of the active segment's last record at the previous check.
    checked_record: Option<u64>,
    /// True during the active segment's first write. If that write starts a new segment, the
    /// storage itself replaces the file, because both segments have the same name.
    may_replace_log: bool,
    snapshot: Option<Position>,
    active_log_is_lost: bool,
    /// The latest lost segment that is no longer active, until a snapshot covers its entries.
    lost_segment: Option<u64>,
    lost_snapshot: Option<Position>,
    /// The number of consecutive checks after which a needed file was lost.
    failed_checks: u64,
}

/// What a check has to tell the operator.
enum Report {
    LostLog(u64),
    LostSnapshot(Position),
    Repaired,
}

impl FileWatch {
    /// Call this before the write with this number changes any segment.
    pub(super) fn begin_write(&mut self, number: u64) {
        self.may_replace_log = self.log.is_some_and(|log| log.first == number);
    }

    /// Records the active segment, after opening and after each durable write.
    pub(super) fn set_log(&mut self, log: ActiveLog) {
        self.may_replace_log = false;
        if let Some(old) = self
            .log
            .replace(log)
            .filter(|old| !old.is_same_segment(&log))
        {
            self.checked_record = None;
            if mem::take(&mut self.active_log_is_lost) && old.first != log.first {
                self.lost_segment = Some(old.first);
            }
        }
    }

    /// Records the snapshot that a restart would load. Ignores index 0, which means no snapshot.
    pub(super) fn set_snapshot(&mut self, last: Position) {
        if last.index > 0 {
            self.snapshot = Some(last);
        }
    }

    pub(super) fn active_log_is_lost(&self) -> bool {
        self.active_log_is_lost
    }

    pub(super) fn has_warned(&self) -> bool {
        self.failed_checks > 0
    }

    /// Whether `log` is still the active segment, so that the storage has not removed its file.
    fn expects(&self, log: &ActiveLog) -> bool {
        !self.may_replace_log && self.log.is_some_and(|active| active.is_same_segment(log))
    }

    /// Ends a check, and returns the report that is due, if any.
    fn report(&mut self, index: &Index) -> Option<Report> {
        if let Some(snapshot) = self.snapshot {
            let oldest_needed = index.find(snapshot.index + 1);
            self.lost_segment
                .take_if(|lost| oldest_needed.is_none_or(|(place, _)| place.segment > *lost));
        }
        let active = self.log.filter(|_| self.active_log_is_lost);
        let segment = active.map(|log| log.first).or(self.lost_segment);
        let loss = match (segment, self.lost_snapshot) {
            (Some(first), _) => Report::LostLog(first),
            (None, Some(last)) => Report::LostSnapshot(last),
            (None, None) => {
                return (mem::take(&mut self.failed_checks) > 0).then_some(Report::Repaired);
            }
        };
        self.failed_checks += 1;
        (self.failed_checks % CHECKS_PER_WARNING == 1).then_some(loss)
    }
}

/// Checks the directory, the active segment and the current snapshot. An I/O error other than a
/// missing file does not prove that data is lost, so it is left for the next write to report.
pub(super) fn check(shared: &Shared) -> Result<(), StorageError> {
    let folder = &*shared.folder;
    let expected = shared.enter("find the current files", |state| {
        let (is_open, watch) = (!state.closed, &mut state.watch);
        let last_record = watch.log.map(|log| log.last_record);
        let earlier = mem::replace(&mut watch.checked_record, last_record);
        is_open.then_some((watch.log, earlier, watch.snapshot, watch.has_warned()))
    });
    let Some((log, earlier, snapshot, has_warned)) = expected else {
        return Ok(());
    };
    if !folder.is_in_place() {
        return Err(vanished(&folder.path("")));
    }
    let has_log = log.map_or(Ok(true), |log| log.is_intact(folder, earlier));
    let has_snapshot = snapshot.map_or(Ok(true), |last| has_snapshot(folder, last));
    if !has_warned && matches!((&has_log, &has_snapshot), (Ok(true), Ok(true))) {
        return Ok(());
    }
    // A loss counts only if the file is still current. Since the first critical section, the
    // storage may have moved on to a new segment or snapshot, and deleted the old one.
    let report = shared.enter("record lost files", |state| {
        let state: &mut DiskState = state;
        if state.closed {
            return Ok(None);
        }
        let watch = &mut state.watch;
        match (log.filter(|log| watch.expects(log)), &has_log) {
            (Some(log), Err(error)) if is_missing(error) => return Err(segment::name(log.first)),
            (Some(_), Ok(false)) => watch.active_log_is_lost = true,
            _ => {}
        }
        if let Ok(exists) = has_snapshot
            && watch.snapshot == snapshot
        {
            watch.lost_snapshot = snapshot.filter(|_| !exists);
        }
        Ok(watch.report(&state.index))
    });
    if let Some(report) = report.map_err(|name| vanished(&folder.path(&name)))? {
        // The repair is a warning too, so that a log level that shows the loss also shows its end.
        let text = describe(folder, &report);
        tracing::warn!(target: "biglock::disk", "{text}");
    }
    Ok(())
}

fn has_snapshot(folder: &dyn Folder, last: Position) -> io::Result<bool> {
    match folder.length_of(&format::name(last, COMPLETE)) {
        Err(error) if is_missing(&error) => Ok(false),
        length => Ok(length? > 0),
    }
}

fn is_missing(error: &io::Error) -> bool {
    error.kind() == ErrorKind::NotFound
}

fn describe(folder: &dyn Folder, report: &Report) -> String {
    let (name, how) = match *report {
        Report::LostLog(first) => (segment::name(first), "replaced"),
        Report::LostSnapshot(last) => (format::name(last, COMPLETE), "deleted"),
        Report::Repaired => {
            let path = folder.path("");
            return format!(
                "the log and the snapshot in {} are complete again, so a restart loses no data",
                path.display()
            );
        }
    };
    // `WithSnapshotFiles` outlives its directory, but a snapshot without one would stop the node.
    let create = match folder.names() {
        Err(error) if is_missing(&error) => "create the directory again, ",
        _ => "",
    };
    // A node takes no snapshot unless it has applied an entry since the previous one.
    format!(
        "{} was {how} or emptied while the node used it. Do not stop or restart this node: its \
         memory may hold the only copy of the data. To save the data, stop whatever changes the \
         files, {create}commit any write (`biglock put` with an unused key), and then take a \
         snapshot on this node (`biglock snapshot` or `Node::snapshot`). Repeat the write and the \
         snapshot until the node reports the repair",
        folder.path(&name).display()
    )
}
