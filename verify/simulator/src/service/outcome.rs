//! The result of running a `ServiceTest` with one seed.

use std::fmt;
use std::time::Duration;

/// Statistics of a run that passed. The same seed always gives the same summary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The seed.
    pub seed: u64,
    /// A hash of all event times, message recipients, commands and replies. It may change between
    /// Biglock releases.
    pub fingerprint: u64,
    /// The simulated duration, including the recovery after the faults.
    pub duration: Duration,
    /// The number of commands that got a reply.
    pub commands: u64,
    /// How often the network was partitioned.
    pub partitions: u64,
    /// How often a node crashed.
    pub crashes: u64,
    /// How often a node restored a snapshot.
    pub restores: u64,
    /// The number of committed membership changes.
    pub member_changes: u64,
}

/// A failed run. Its `Display` output includes the last events and a command that reproduces it.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// What went wrong, on the first line, followed by the commands that led to it.
    pub message: String,
    /// A text diagram of each node's last events.
    pub picture: String,
    /// The name of the test function, if it is known.
    pub(super) test: Option<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { seed, picture, .. } = self;
        writeln!(f, "The end of the run with seed {seed}.")?;
        writeln!(f, "\"<\" marks a received message.\n\n{picture}")?;
        for line in self.message.lines().skip(1) {
            writeln!(f, "{line}")?;
        }
        write!(f, "\nTo repeat it: BIGLOCK_SEED={seed} cargo test")?;
        match &self.test {
            Some(test) => write!(f, " -- --exact {test}"),
            None => Ok(()),
        }
    }
}

/// Prints the same text as `Display`, so that `unwrap` shows a readable report.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}
