//! Formats the rows of `biglock status` that come from the details query, such as disk health and
//! follower progress.

use std::time::Duration;

use biglock::{
    CommitLatency, DiskCondition, DiskStatus, FollowerProgress, LostLeader, NodeId,
    SnapshotProgress, StatusDetails,
};

/// Formats the row that says which leader the node most recently lost, when and why.
pub fn lost_leader(details: &StatusDetails) -> Option<(&'static str, String)> {
    let lost = details.lost_leader.as_ref()?;
    let LostLeader {
        leader, term, why, ..
    } = lost;
    let ago = time(lost.ago);
    Some((
        "lost",
        format!("{leader} as leader of {term}, {ago} ago: {why}"),
    ))
}

/// Formats the row that says how long a call to the state machine has been blocked, if one is.
pub fn blocked(details: &StatusDetails) -> Option<(&'static str, String)> {
    let text = format!(
        "has been blocked for {}: commands and reads wait",
        time(details.apply_blocked?)
    );
    Some(("state machine", text))
}

/// Formats the row with the versions of the state, and the members that delay an upgrade.
pub fn versions(details: &StatusDetails) -> Option<(&'static str, String)> {
    let versions = details.versions.as_ref()?;
    let mut text = format!("state {}", versions.state);
    if let Some(service) = versions.service {
        text += &format!(", service {service}");
    }
    for id in &versions.delayed_by {
        text += &format!("\n{id} delays the next version: start the new program there");
    }
    Some(("versions", text))
}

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

/// Formats the rows for log and snapshot sizes, follower progress and commit latency.
pub fn replication(details: &StatusDetails, leads: bool) -> Vec<(&'static str, String)> {
    let mut rows = vec![("size", sizes(details))];
    if !details.followers.is_empty() {
        let lines: Vec<String> = details.followers.iter().map(follower).collect();
        rows.push(("followers", lines.join("\n")));
    }
    // Show commit latency only for the current leader. A former leader still reports old figures.
    if let Some(latency) = details.commit_latency.as_ref().filter(|_| leads) {
        rows.push(("commits", commits(latency)));
    }
    rows
}

fn sizes(details: &StatusDetails) -> String {
    let mut text = format!("log {}", bytes(details.log_bytes));
    if details.snapshot_bytes > 0 {
        text += &format!(", snapshot {}", bytes(details.snapshot_bytes));
    }
    if let Some(since) = details.writing_snapshot {
        text += &format!(", has been writing a snapshot for {}", time(since));
    }
    if let Some(progress) = &details.receiving_snapshot {
        text += &format!(", receives {}", snapshot(progress));
    }
    text
}

/// Formats a follower's progress, for example `node 2: has all entries, replied 12 ms ago`.
fn follower((id, progress): (&NodeId, &FollowerProgress)) -> String {
    let has = match (&progress.snapshot, progress.lag) {
        (Some(progress), _) => format!("receives {}", snapshot(progress)),
        (None, 0) => "has all entries".into(),
        (None, 1) => "lacks 1 entry".into(),
        (None, lag) => format!("lacks {lag} entries"),
    };
    match progress.last_contact {
        Some(ago) => format!("{id}: {has}, replied {} ago", time(ago)),
        None => format!("{id}: has not replied"),
    }
}

/// Formats the progress of a snapshot transfer, for example `a snapshot, 45 % of 52 MB`.
pub fn snapshot(progress: &SnapshotProgress) -> String {
    let SnapshotProgress {
        received, length, ..
    } = *progress;
    let percent = received * 100 / length.max(1);
    format!("a snapshot, {percent} % of {}", bytes(length))
}

fn commits(latency: &CommitLatency) -> String {
    let [median, p99, longest] = [latency.median, latency.p99, latency.longest].map(time);
    format!("half within {median}, 99 % within {p99}, all within {longest}")
}

/// Formats a duration in a readable unit, for example `1.2 ms`, `34 s` or `5 min`.
fn time(time: Duration) -> String {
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
fn bytes(bytes: u64) -> String {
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
    use serde_json::json;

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

    #[test]
    fn each_part_has_a_row() {
        let details = json!({
            "followers": {
                "2": { "matched": 9, "lag": 0, "last_contact_us": 12_000, "snapshot": null },
                "3": { "matched": 2, "lag": 7, "last_contact_us": 3_200_000,
                       "snapshot": { "received": 45, "length": 100 } },
                "4": { "matched": 0, "lag": 9, "last_contact_us": null, "snapshot": null },
                "5": { "matched": 8, "lag": 1, "last_contact_us": 1, "snapshot": null },
            },
            "log_entries": 9,
            "log_bytes": 1234,
            "snapshot_bytes": 52_000_000,
            "writing_snapshot_us": 400_000,
            "receiving_snapshot": null,
            "commit_latency":
                { "median_us": 410, "p99_us": 2_340, "longest_us": 45_600, "commits": 9 },
            "lost_leader":
                { "leader": 3, "term": 7, "why": "NoHeartbeat", "ago_us": 300_000_000 },
        });
        let details = serde_json::from_value(details).unwrap();
        let rows = lost_leader(&details).into_iter();
        let rows = rows.chain(replication(&details, true));
        let text: Vec<String> = rows.map(|(name, row)| format!("{name}: {row}")).collect();
        assert_eq!(
            text,
            [
                "lost: node 3 as leader of term 7, 5 min ago: no message arrived from it in time",
                "size: log 1.2 kB, snapshot 52 MB, has been writing a snapshot for 400 ms",
                "followers: node 2: has all entries, replied 12 ms ago\n\
                 node 3: receives a snapshot, 45 % of 100 bytes, replied 3.2 s ago\n\
                 node 4: has not replied\n\
                 node 5: lacks 1 entry, replied 1 us ago",
                "commits: half within 410 us, 99 % within 2.3 ms, all within 45 ms",
            ]
        );
        assert_eq!(replication(&details, false).len(), 2);
        assert_eq!(replication(&StatusDetails::default(), true).len(), 1);
    }
}
