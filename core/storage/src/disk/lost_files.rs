//! Notices when another program deletes, replaces or empties the files of a running storage. Writes
//! to such a file still succeed, but a restart would not find them.
//!
//! A cleanup job may hit all members at once, and their memory then holds the last copy. A node
//! that keeps running saves that copy with a snapshot, which it takes after its next write. So
//! while `biglock.writes` is in place, a lost file alone does not stop the node.
//!
//! | lost file | reaction |
//! |---|---|
//! | the directory or `biglock.writes` | the node stops, since another process could start there |
//! | the active segment | a warning; the next write starts a new segment |
//! | an older segment that a restart needs, or the snapshot | a warning, until the next snapshot |
//! | the identity | a warning; it is rewritten after the next snapshot's record |
//! | a file with a temporary name, such as `log.next` | it is written again if its rename fails |
//! | an obsolete file, the command notes or `lock` | none |
//!
//! A write still fails if the active segment is deleted and no new one can be created. It also
//! fails if a new snapshot is deleted in the moment before its record, because that record would
//! make the remaining files obsolete. And a leader that cannot read a deleted file for a follower
//! counts that as corruption, which stops the node if it keeps recurring.
//!
//! The check reads only file lengths and a few record headers, so it does not find other damage.
//! Before an all-clear, it also verifies the identity, and the snapshot's length and first block.
//!
//! At the limit on open files, the check cannot open the active segment, and so misses its loss
//! until a descriptor is free. Knowing of the loss would not help: the next write would have to
//! create a segment, and the node would stop when that fails.

mod needed;
mod watch;

use super::error::vanished;
use super::files::{Folder, is_missing};
use super::shared::Shared;
use crate::StorageError;
use crate::traits::LostFiles;
pub(super) use needed::{Loss, NeededFile, NeededSegment};
pub(super) use watch::{FileWatch, IdentityFile};
use watch::{Finding, Report, all_are_intact};

/// Checks the directory and the files that a restart needs, but only some of a long log's segments.
/// An I/O error other than a missing file does not prove that data is lost, so it only withholds
/// the all-clear.
pub(super) fn check(shared: &Shared) -> Result<Option<LostFiles>, StorageError> {
    let folder = &*shared.folder;
    let expected = shared.enter("find the current files", |state| {
        (!state.closed).then(|| (state.watch.begin_check(), state.watch.knows_of_loss()))
    });
    let Some((files, knows_of_loss)) = expected else {
        return Ok(None);
    };
    let findings = Vec::from_iter(files.into_iter().map(|file| {
        if knows_of_loss {
            (file, file.find_loss_by_reading(shared))
        } else {
            (file, file.find_loss(folder))
        }
    }));
    // This comes last, so that a directory that moves during the check causes no warning.
    if !folder.is_in_place() {
        return Err(vanished(&folder.path("")));
    }
    if !knows_of_loss && all_are_intact(&findings) {
        return Ok(None);
    }
    // A node with `WithSnapshotFiles` keeps running if the snapshot directory is deleted, but it
    // cannot save a snapshot until the operator has created that directory again.
    let lacks_snapshot = |found: &Finding| matches!(found, (NeededFile::Snapshot(_), Ok(Some(_))));
    let lacks_directory = findings.iter().any(lacks_snapshot)
        && folder.names().is_err_and(|error| is_missing(&error));
    let (report, lost) = shared.enter("record lost files", |state| {
        if state.closed {
            return (None, None);
        }
        let watch = &mut state.watch;
        let report = watch.end_check(&findings);
        let lost = LostFiles {
            active_segments: watch.lost_active_segments,
            lacks_directory,
        };
        (report, watch.has_warned().then_some(lost))
    });
    if let Some(report) = report {
        // The repair is a warning too, so that a log level that shows the loss also shows its end.
        let text = describe(folder, &report, lacks_directory);
        tracing::warn!(target: "biglock::disk", "{text}");
    }
    Ok(lost)
}

fn describe(folder: &dyn Folder, report: &Report, lacks_directory: bool) -> String {
    let (file, others) = match *report {
        Report::Lost { file, others } => (file, others),
        Report::Repaired => {
            let path = folder.path("");
            return format!(
                "the log and the snapshot in {} are complete again, so a restart loses no data",
                path.display()
            );
        }
    };
    let how = match file {
        NeededFile::Segment(segment) if segment.loss == Some(Loss::Replaced) => "replaced",
        _ => "deleted",
    };
    let others = match others {
        0 => String::new(),
        1 => ", and one more file is lost".into(),
        _ => format!(", and {others} more files are lost"),
    };
    let create = if lacks_directory {
        "bring the directory back or else create it again, "
    } else {
        ""
    };
    format!(
        "{} was {how} or emptied while the node used it{others}. Do not stop or restart this node: \
         its memory may hold the only copy of the data. Stop whatever changes the files, make sure \
         of free disk space, {create}and commit any write, so that the node takes a snapshot. \
         Repeat the write until the node reports the repair. With a `SnapshotStore` of your own, \
         also call `Node::snapshot` after each write",
        folder.path(&file.name()).display()
    )
}
