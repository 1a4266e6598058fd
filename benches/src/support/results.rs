//! Saves the samples of the latest run as JSON in `target/tmp`, and loads them for the result
//! tables.
//!
//! The tables need the latency of each individual election, whereas criterion's own files hold only
//! means over several elections.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::commit::cluster::Pace;
use crate::election::cluster::Setup;
use crate::measures;
use crate::support::nodes::Store;

/// The election results of one cluster configuration. After each election, the benchmark also
/// samples the lower bound. All times are in nanoseconds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Elections {
    /// The configuration.
    pub setup: Setup,
    /// The times until a majority knows the new leader.
    pub latencies: Latencies,
    /// Number of discarded elections.
    pub rejected: usize,
}

/// Latencies, each paired with a sample of their lower bound. All times are in nanoseconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Latencies {
    /// The latency of each election or commit.
    pub measured: Vec<u64>,
    /// The lower bound. For durable nodes it includes only one disk write, because the nodes write
    /// in parallel.
    pub floor: Vec<u64>,
    /// The part of each `floor` sample that is spent on messages, excluding the disk write.
    pub messages: Vec<u64>,
}

impl Latencies {
    /// Appends a sample of the lower bound.
    pub fn add_floor(&mut self, messages: Duration, write: Duration) {
        add(&mut self.floor, messages + write);
        add(&mut self.messages, messages);
    }
}

/// The commit measurements of one configuration.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Commits {
    /// The storage.
    pub store: Store,
    /// Number of nodes.
    pub nodes: usize,
    /// How the commands were proposed.
    pub pace: Pace,
    /// The number of commands that were committed.
    pub commands: u64,
    /// The time that these commands took.
    pub took: Duration,
    /// Empty unless one command was in flight.
    pub latencies: Latencies,
}

/// The maximum number of samples kept per configuration.
const MAX_SAMPLES: usize = 50_000;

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
