//! Saves the samples of the latest run as JSON in `target/tmp`, and loads them for the result
//! tables.
//!
//! The tables need the latency of each individual election, whereas criterion's own files hold only
//! means over several elections.

use std::fs;
use std::io;
use std::iter;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::measures;
use crate::support::plausibility::Bound;
use crate::support::statistics::{Turns, median};

/// The election results of one cluster configuration. After each election, the benchmark also
/// samples the lower bound and the disk write times. All times are in nanoseconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Elections {
    /// The name of the transport, or "pure" if the Raft state machines were called directly.
    pub wire: String,
    /// The name of the storage, or `None` if the Raft state machines ran without storage.
    pub store: Option<String>,
    /// Number of nodes.
    pub nodes: usize,
    /// Whether pre-vote is on.
    pub pre_vote: bool,
    /// The times until the candidate is leader, labelled "(a)" in the tables.
    pub leader: Pair,
    /// The times until a majority knows the new leader, labelled "(b)" in the tables.
    pub majority: Pair,
    /// The latencies of a write and fsync to a plain file.
    pub raw_write: Vec<u64>,
    /// The latencies of a durable write through `DiskStorage`.
    pub store_write: Vec<u64>,
    /// Number of discarded elections.
    pub rejected: usize,
}

impl Elections {
    /// Returns the median latency and lower bound for `end`, which is `self.leader` or
    /// `self.majority`. The disk write times in `writes` are added to the bound. Returns `None` if
    /// no lower bound was measured.
    pub(crate) fn bound(&self, end: &Pair, writes: &[u64]) -> Option<Bound> {
        let turns = end.turns(writes)?;
        Some(Bound {
            nodes: self.nodes,
            pre_vote: self.pre_vote,
            measured: turns.measured,
            floor: turns.reference,
            messages: median(&end.floor)?,
        })
    }
}

/// Election latencies, each paired with a lower bound, in nanoseconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Pair {
    /// The latency of each election.
    pub measured: Vec<u64>,
    /// The time that an election's messages alone take, measured right after each election.
    pub floor: Vec<u64>,
}

impl Pair {
    /// Compares the election latencies with their lower bounds. Returns `None` if no lower bound
    /// was measured.
    ///
    /// For durable nodes, one disk write time from `writes` is added to each bound. Only one write
    /// counts per election, because the candidate and the voters write in parallel.
    pub(crate) fn turns(&self, writes: &[u64]) -> Option<Turns> {
        let writes = writes.iter().chain(iter::repeat(&0));
        let floor = self.floor.iter().zip(writes);
        let floor: Vec<u64> = floor.map(|(messages, write)| messages + write).collect();
        Turns::of_times(&self.measured, &floor)
    }
}

/// The commit measurements of one configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Commits {
    /// The name of the transport.
    pub wire: String,
    /// The name of the storage.
    pub store: String,
    /// Number of nodes.
    pub nodes: usize,
    /// Number of commands in flight.
    pub in_flight: usize,
    /// Whether the commands in flight were proposed as one batch, instead of individually.
    pub at_once: bool,
    /// Each sample as `(commands committed, elapsed nanoseconds)`.
    pub samples: Vec<(u64, u64)>,
    /// Samples of the lower bound on commit latency, in nanoseconds, measured alternately with the
    /// real commits. Empty unless `in_flight` is 1.
    #[serde(default)]
    pub floor: Vec<u64>,
    /// The part of each `floor` sample that is spent on messages, excluding the disk write.
    #[serde(default)]
    pub messages: Vec<u64>,
}

impl Commits {
    /// The throughput in commands per second, or `None` if there are no samples. It is computed
    /// from totals instead of a median, so that occasional slow commits lower the result.
    pub fn per_second(&self) -> Option<f64> {
        let commands: u64 = self.samples.iter().map(|(commands, _)| commands).sum();
        let nanos: u64 = self.samples.iter().map(|(_, nanos)| nanos).sum();
        (nanos > 0).then(|| commands as f64 * 1e9 / nanos as f64)
    }
}

/// The maximum number of samples kept per configuration.
pub(crate) const MAX_SAMPLES: usize = 50_000;

/// Converts a duration to nanoseconds, the unit of all samples.
pub fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Appends a sample, unless `samples` already holds `MAX_SAMPLES`.
pub fn add(samples: &mut Vec<u64>, took: Duration) {
    if samples.len() < MAX_SAMPLES {
        samples.push(nanos(took));
    }
}

/// Saves the results of a bench target.
///
/// # Errors
/// If the file can't be written.
pub fn save(scratch: &Path, target: &str, measured: &impl Serialize) -> io::Result<()> {
    fs::create_dir_all(scratch)?;
    fs::write(path(scratch, target), serde_json::to_vec(measured)?)
}

/// Saves the results of a bench target, unless they are empty or this is only a test run.
///
/// # Panics
/// If the file can't be written.
pub fn save_if_measured(scratch: &Path, target: &str, measured: &[impl Serialize]) {
    if measures() && !measured.is_empty() {
        save(scratch, target, &measured).expect("a writable target directory");
    }
}

/// Loads a bench target's saved results, and returns them with the file's age. Returns `None` if
/// the file is missing or unreadable.
pub fn load<T: DeserializeOwned>(scratch: &Path, target: &str) -> Option<(T, Duration)> {
    let path = path(scratch, target);
    let age = fs::metadata(&path)
        .ok()?
        .modified()
        .ok()?
        .elapsed()
        .unwrap_or_default();
    Some((serde_json::from_slice(&fs::read(path).ok()?).ok()?, age))
}

fn path(scratch: &Path, target: &str) -> PathBuf {
    scratch.join(format!("{target}.json"))
}
