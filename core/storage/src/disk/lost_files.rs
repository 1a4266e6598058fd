//! Notices when another program deletes, replaces or empties the files of a running storage. Writes
//! to such a file still succeed, but a restart would not find them.
//!
//! A cleanup job may hit all members at once, and their memory then holds the last copy. A node
//! that keeps running saves that copy at once, with a snapshot and a batch that restates the rest
//! of its log. So while `biglock.writes` is in place, a lost file alone does not stop the node.
//!
//! | lost file | reaction |
//! |---|---|
//! | the directory or `biglock.writes` | the node stops, since another process could start there |
//! | the active segment | a warning until that repair; any write starts a new segment |
//! | an older segment that a restart needs, the snapshot or the identity | a warning until then |
//! | a file with a temporary name, such as `log.next` | it is written again if its rename fails |
//! | an obsolete file, the command notes or `lock` | none |
//!
//! An ordinary write fails if the active segment is deleted and no new one can be created. It also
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
//!
//! # Limits
//!
//! A node checks its files once a second. Each check includes at most 16 of the older log files, so
//! with 320 of them it may take 20 seconds to notice a loss. The all-clear waits until every file
//! has been seen again.
//!
//! A node whose own `SnapshotStore` wraps a built-in one only logs the warning. It neither shows
//! nor repairs the loss, so request a snapshot on that node after each write.
//!
//! A repair deletes the older log files. If the new snapshot is then deleted too and the node
//! crashes, `recover --salvage` can save less than it could have without the repair.
//!
//! If the volume of a `WithSnapshotFiles` is unmounted, the repair may save its snapshot in the
//! empty mount point. When the volume returns and hides that snapshot, the node reports a new loss.
//! Repair that loss too before you restart the node.

mod needed;
mod watch;

use super::error::vanished;
use super::files::{Directory, is_missing};
use super::shared::Shared;
use crate::StorageError;
use crate::traits::LostFiles;
pub(super) use needed::{Loss, NeededFile, NeededSegment};
pub(super) use watch::{FileWatch, IdentityFile};
use watch::{Finding, Report, all_are_intact};

/// How many of a long log's older segments a check looks at.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    /// The node times a check like a single disk operation, and a long log has hundreds of
    /// segments, so the periodic checks take them in turn.
    Sample,
    All,
}

/// Checks the directory and the files that a restart needs.
/// An I/O error other than a missing file does not prove that data is lost, so it only withholds
/// the all-clear.
pub(super) fn check(shared: &Shared, scope: Scope) -> Result<Option<LostFiles>, StorageError> {
    let dir = &*shared.dir;
    let expected = shared.enter("find the current files", |state| {
        (!state.closed).then(|| (state.watch.begin_check(scope), state.watch.knows_of_loss()))
    });
    let Some((files, knows_of_loss)) = expected else {
        return Ok(None);
    };
    let findings = Vec::from_iter(files.into_iter().map(|file| {
        if knows_of_loss {
            (file, file.find_loss_by_reading(shared))
        } else {
            (file, file.find_loss(dir))
        }
    }));
    // This comes last, so that a directory that moves during the check causes no warning.
    if !dir.is_in_place() {
        return Err(vanished(&dir.path("")));
    }
    if !knows_of_loss && all_are_intact(&findings) {
        return Ok(None);
    }
    // A node with `WithSnapshotFiles` keeps running if the snapshot directory is deleted, but it
    // cannot save a snapshot until the operator has created that directory again.
    let is_lost_snapshot = |it: &Finding| matches!(it, (NeededFile::Snapshot(_), Ok(Some(_))));
    let lacks_snapshot = findings.iter().any(is_lost_snapshot);
    let lacks_directory = lacks_snapshot && dir.names().is_err_and(|error| is_missing(&error));
    let (report, lost) = shared.enter("record lost files", |state| {
        if state.closed {
            return (None, None);
        }
        let watch = &mut state.watch;
        let report = watch.end_check(&findings);
        let lost = LostFiles {
            has_log: watch.has_log(),
            lacks_snapshot,
            lacks_directory,
        };
        (report, watch.has_warned().then_some(lost))
    });
    if let Some(report) = report {
        // The repair is a warning too, so that a log level that shows the loss also shows its end.
        let text = describe(dir, &report, lacks_directory);
        tracing::warn!(target: "biglock::disk", "{text}");
    }
    Ok(lost)
}

fn describe(dir: &dyn Directory, report: &Report, lacks_directory: bool) -> String {
    let (file, others) = match *report {
        Report::Lost { file, others } => (file, others),
        Report::Repaired => {
            let path = dir.path("");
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
        "{} was {how} or emptied while the node used it{others}. The node now saves its data \
         again. Do not stop it until it reports the repair, because its memory may hold the only \
         copy. Stop whatever changes the files, {create}and make sure of free disk space. With a \
         `SnapshotStore` of your own, commit a write and call `Node::snapshot`",
        dir.path(&file.name()).display()
    )
}
