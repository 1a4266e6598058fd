//! Measures election latency, and compares it with a lower bound (the *floor*): the time that the
//! election's messages take without any Raft logic.

pub mod baseline;
pub mod cluster;
pub mod paired;
mod progress;

use std::fmt;
use std::time::Duration;

/// How long to wait for an election. After this time, the benchmark assumes that a datagram was
/// lost, and discards the election.
pub const ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for two kinds of wait: for a dummy message while measuring an election's lower
/// bound, and for a leader to step down. Exceeding it can fail the whole benchmark, so it is long
/// enough even for a busy machine.
const BASELINE_TIMEOUT: Duration = Duration::from_secs(60);

/// How many invalid elections a benchmark tolerates. A busy machine causes a few, but more than
/// this suggests a bug.
pub const MAX_REJECTED: usize = 100;

/// One election, measured from the moment at which the candidate's election deadline fires.
#[derive(Clone, Copy, Debug)]
pub struct Election {
    /// The time until the candidate is leader. Criterion's names label this time "a leader".
    pub leader: Duration,
    /// The time until a majority, including the leader, knows the new leader. Criterion's names
    /// label this time "b majority".
    pub majority: Duration,
}

/// The reason why an election was invalid. Such elections are counted, but their latency is
/// discarded.
///
/// An election is valid if there was one campaign in one term, and each of its messages was
/// handled once.
#[derive(Clone, Debug)]
pub struct Rejected(pub String);

impl fmt::Display for Rejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
