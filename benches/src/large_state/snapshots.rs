//! Measures the cost of snapshots on one cluster, in three phases: steady writes, heavy writes, and
//! the catch-up of a follower that has lost its files.

use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;

use super::cluster::Cluster;
use super::extent::{Extent, MIB};
use super::member::{ENTRY, NODES};
use super::periods::Periods;
use super::row::{print, print_ratio};
use crate::support::stopwatch::now;

/// The write rate of the steady phase, in bytes per second.
const STEADY: u64 = 16 * MIB;
/// While a learner catches up under load, the target write rate is `BUSY × transfer throughput`.
/// The throughput is that of an earlier snapshot transfer, measured without load.
const BUSY: f64 = 0.8;
/// The time limit for a learner to catch up under write load, as a multiple of its catch-up time in
/// an idle cluster.
const MAX_TRANSFERS: f64 = 20.0;

/// The size in bytes that a node's log can reach before the node takes a snapshot. A snapshot is
/// due when the log is as large as the state. Nodes raise that threshold by as much as 25 % to
/// stagger their snapshots.
fn log_limit(state: u64) -> u64 {
    state + state / 4
}

/// Runs all three phases and prints their results. Returns the number of phases that timed out.
pub(super) fn measure(extent: Extent, scratch: &Path) -> usize {
    let dir = TempDir::new_in(scratch).expect("a temporary directory");
    let state = extent.state;
    // Set `snapshot_after_bytes` to a sixteenth of the state size. For a state of 1 GiB, this
    // equals the setting's default.
    let mut cluster = Cluster::start(dir, (state / 16) as usize, state / ENTRY);
    let has_snapshots = steady_writes(&mut cluster, extent);
    let steady = cluster.memory_beyond_state() / MIB;
    let (fastest, in_time) = dir_size(&mut cluster, extent);
    let rows = [
        has_snapshots,
        in_time,
        catch_up(&mut cluster, state, fastest),
    ];
    let failed = rows.iter().filter(|&&is_done| !is_done).count();
    if !cfg!(target_os = "linux") {
        print("memory on top of the state", "not measured: it needs Linux");
        return failed;
    }
    print("memory on top of the state, MiB", steady);
    let peak = cluster.memory_beyond_state() / MIB;
    let what = "memory on top of the state at maximum write throughput, MiB";
    print(what, peak);
    failed
}

/// Writes at a steady rate until every node has taken `extent.snapshots` snapshots, then prints the
/// leader changes and the commit latency. Returns false if the snapshots took too long.
fn steady_writes(cluster: &mut Cluster, extent: Extent) -> bool {
    let term = cluster.term();
    cluster.write(STEADY);
    let taken = |cluster: &Cluster| {
        let snapshots = (0..NODES).map(|node| cluster.seen(node).snapshots.len());
        snapshots.min().unwrap_or_default()
    };
    let bytes = log_limit(extent.state) * (extent.snapshots as u64 + 1);
    let limit = Duration::from_secs(30 + 2 * bytes / STEADY);
    cluster.wait(limit, |cluster| taken(cluster) >= extent.snapshots);
    let changes = cluster.term() - term;
    let taken = taken(cluster);
    cluster.write(0);
    cluster.settle();

    let stall = cluster.longest_stall();
    let changed = format!("leader changes, {taken} snapshots per node (machine paused {stall} ms)");
    if taken >= extent.snapshots {
        print(&changed, changes)
    } else {
        print(&changed, format!("{changes} (too few snapshots)"))
    }
    commits_during_snapshots(cluster);
    taken >= extent.snapshots
}

/// Prints the ratio of the p99 commit latency during snapshots to the p99 outside them.
///
/// A shared machine's disk stalls occasionally, which would dominate an overall p99. The p99 is
/// therefore computed for each second or so of commits, and the medians of those values are
/// compared.
fn commits_during_snapshots(cluster: &Cluster) {
    let snapshots = (0..NODES).flat_map(|node| cluster.seen(node).snapshots.clone());
    let commits = (0..NODES).flat_map(|node| cluster.seen(node).commits.clone());
    let periods = Periods::new(snapshots.collect(), commits.collect());
    let what = "p99 commit latency, during / outside snapshots";
    let Some((during, without)) = periods.quantiles(0.99) else {
        return print(what, "too few");
    };
    let what = format!("{what} ({:.1}, {:.1} ms)", during / 1e6, without / 1e6);
    print_ratio(&what, during / without);
}

/// Writes as fast as the cluster allows, then prints the disk usage of the largest data directory.
/// Returns the write throughput in bytes per second, and whether the writes finished in time.
fn dir_size(cluster: &mut Cluster, extent: Extent) -> (f64, bool) {
    let limit = log_limit(extent.state);
    let (from, bytes) = (cluster.committed(), extent.log_limits * limit);
    let begin = now();
    cluster.write(u64::MAX);
    let written = |cluster: &Cluster| (cluster.committed() - from) * ENTRY >= bytes;
    // The timeout assumes only 10 MiB/s, about a twentieth of a laptop disk's write throughput.
    let in_time = cluster.wait(Duration::from_secs(30 + bytes / (10 * MIB)), written);
    let fastest = ((cluster.committed() - from) * ENTRY) as f64 / now().since(begin).as_secs_f64();
    cluster.write(0);
    cluster.settle();
    cluster.wait_until_freed();
    let what = format!(
        "disk usage after writing {} x the log limit / (state + log limit)",
        extent.log_limits
    );
    if !in_time {
        print(&what, "too slow");
        return (fastest, false);
    }
    let dir = cluster.largest_dir() as f64 / (extent.state + limit) as f64;
    print_ratio(&what, dir);
    (fastest, true)
}

/// Measures how long an empty learner takes to catch up, first in an idle cluster and then under
/// write load, and prints the ratio. Returns whether the learner caught up in time in both cases.
fn catch_up(cluster: &mut Cluster, state: u64, fastest: f64) -> bool {
    let transfer = |cluster: &mut Cluster, lag: u64, limit| {
        let leader = cluster.leader();
        let late = (0..NODES).find(|&node| leader != Some(node));
        let late = late.expect("a node that does not lead");
        cluster.erase(late);
        cluster.start_empty(late);
        let begin = now();
        let done = |cluster: &Cluster| {
            let applied = cluster.status(late, |status| status.applied_index);
            applied > 0 && applied + lag >= cluster.committed()
        };
        (cluster.wait(limit, done), now().since(begin))
    };
    let what = "empty follower catches up";
    let (done, idle) = transfer(cluster, 0, Duration::from_secs(300));
    if !done {
        print(what, "never");
        return false;
    }
    let rate = state as f64 / idle.as_secs_f64();
    // Cap the write rate at half of the cluster's maximum throughput. At the maximum, the other
    // nodes would leave no CPU time for the learner, which runs on the same machine.
    let busy = (BUSY * rate).min(fastest / 2.0);
    cluster.write(busy as u64);
    let (from, begin) = (cluster.committed(), now());
    // The learner counts as caught up once it is at most half a second of writes behind.
    let lag = (busy / 2.0) as u64 / ENTRY;
    let (done, took) = transfer(cluster, lag, idle.mul_f64(MAX_TRANSFERS));
    let written = (cluster.committed() - from) * ENTRY;
    let reached = written as f64 / now().since(begin).as_secs_f64() / rate;
    cluster.write(0);
    let what = format!(
        "catch-up time, writes at {:.0} % of transfer throughput / no writes",
        reached * 100.0
    );
    if done {
        print_ratio(&what, took.div_duration_f64(idle))
    } else {
        print(&what, "never")
    }
    done
}
