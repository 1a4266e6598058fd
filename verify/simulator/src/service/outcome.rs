//! The result of a test with one seed.

use std::fmt;
use std::time::Duration;

/// What happened in a run that passed. Equal seeds give equal summaries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The seed.
    pub seed: u64,
    /// A hash of the times of all events, the receivers of all messages, and all commands and
    /// replies. It may change with the release of Biglock.
    pub fingerprint: u64,
    /// The simulated time, with the recovery.
    pub duration: Duration,
    /// The commands that got a reply.
    pub commands: u64,
    /// How often the network was partitioned.
    pub partitions: u64,
    /// How often a node crashed.
    pub crashes: u64,
    /// How often a node restored a snapshot.
    pub restores: u64,
    /// The committed changes of the members.
    pub member_changes: u64,
}

/// A failed run. It is displayed with its last events, and with the command that repeats it.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// The mistake in the first line, and then the commands that led to it.
    pub message: String,
    /// The last events of each node.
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

/// The same text, because `unwrap` prints this form.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}
