//! Describes parts of a node's status in words.

use std::time::Duration;

use biglock::{DiskCondition, DiskStatus, SnapshotProgress};

/// The section of the manual that explains what to do about lost files.
pub const LOST_FILES_HELP: &str = "docs/recovery.md#lost-files";

/// A line for each problem with a disk. Empty if there is none.
pub fn disk(disk: &DiskStatus) -> String {
    let delay = time(disk.delay);
    let mut lines = match disk.condition {
        DiskCondition::Healthy => Vec::new(),
        DiskCondition::Hung => vec![format!("has hung for {delay}: check it")],
        condition => vec![format!("{condition}, a write took {delay}: check it")],
    };
    if disk.damaged {
        lines.push(format!(
            "has damaged data or lost files: do not restart this node; see {LOST_FILES_HELP}"
        ));
    } else if disk.failed_reads > 0 {
        lines.push("had damaged data, which a snapshot has replaced: check it".into());
    }
    if disk.lacks_room {
        lines.push("is nearly full: delete data, free some space or enlarge it".into());
    }
    for id in &disk.stalled_followers {
        lines.push(format!("{id} confirms no new entries: check its disk"));
    }
    lines.join("\n")
}

/// Formats the progress of a snapshot transfer, for example `a snapshot, 45 % of 52 MB`.
pub fn snapshot(progress: &SnapshotProgress) -> String {
    let SnapshotProgress {
        received, length, ..
    } = *progress;
    let percent = received * 100 / length.max(1);
    format!("a snapshot, {percent} % of {}", bytes(length))
}

/// Formats a duration in a readable unit, for example `1.2 ms`, `34 s` or `5 min`.
pub fn time(time: Duration) -> String {
    let micros = time.as_micros();
    let seconds = time.as_secs();
    match micros {
        0..1000 => format!("{micros} us"),
        1000..10_000 => format!("{:.1} ms", micros as f64 / 1e3),
        10_000..1_000_000 => format!("{} ms", time.as_millis()),
        1_000_000..10_000_000 => format!("{:.1} s", micros as f64 / 1e6),
        _ if seconds < 120 => format!("{seconds} s"),
        _ if seconds < 2 * 3600 => format!("{} min", seconds / 60),
        _ if seconds < 48 * 3600 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Formats a size in a readable decimal unit, for example `1.2 kB`.
pub fn bytes(bytes: u64) -> String {
    let mut rest = bytes as f64;
    for unit in ["bytes", "kB", "MB", "GB"] {
        if rest < 1000.0 {
            let digits = usize::from(unit != "bytes" && rest < 10.0);
            return format!("{rest:.digits$} {unit}");
        }
        rest /= 1000.0;
    }
    format!("{rest:.1} TB")
}

#[cfg(test)]
mod tests {
    use biglock::NodeId;

    use super::*;

    #[test]
    fn only_problems_with_disks_have_a_line() {
        let mut status = DiskStatus::default();
        assert_eq!(disk(&status), "");
        status.lacks_room = true;
        assert!(disk(&status).starts_with("is nearly full"));
        status.lacks_room = false;
        (status.condition, status.delay) = (DiskCondition::Slow, Duration::from_millis(210));
        assert_eq!(disk(&status), "slow, a write took 210 ms: check it");
        (status.condition, status.delay) = (DiskCondition::Hung, Duration::from_secs(12));
        (status.failed_reads, status.stalled_followers) = (1, [NodeId(3)].into());
        assert_eq!(
            disk(&status),
            "has hung for 12 s: check it\n\
             had damaged data, which a snapshot has replaced: check it\n\
             node 3 confirms no new entries: check its disk"
        );
    }
}
