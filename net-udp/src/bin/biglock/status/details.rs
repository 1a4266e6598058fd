//! Formats the rows of `biglock status` that come from the details query, such as disk health and
//! follower progress.

use biglock::{CommitLatency, FollowerProgress, LostLeader, NodeId, StatusDetails};
use biglock_udp::internals::text::{bytes, snapshot, time};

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

fn commits(latency: &CommitLatency) -> String {
    let [median, p99, longest] = [latency.median, latency.p99, latency.longest].map(time);
    format!("half within {median}, 99 % within {p99}, all within {longest}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
