//! Elections that the benchmark triggers, and their floors.

pub mod benchmarks;
pub mod cluster;
pub mod floor;
pub mod hops;
pub mod paired;
pub mod progress;
pub mod protocol_only;
pub mod step_trace;

use std::fmt;
use std::time::Duration;

/// How long an election may take before it counts as failed because a datagram was lost.
pub const ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// The same for a floor and for a step-down. Neither is repeated, so a busy machine must not reach
/// this.
const FLOOR_TIMEOUT: Duration = Duration::from_secs(60);

/// A busy machine causes invalid elections. More than this point to a bug.
pub const MAX_REJECTED: usize = 100;

/// One election, measured from the moment at which the candidate's election deadline fires.
#[derive(Clone, Copy, Debug)]
pub struct Election {
    /// (a) Until the candidate is leader.
    pub leader: Duration,
    /// (b) Until a majority of the nodes, counting the leader, knows the leader.
    pub majority: Duration,
}

/// Why a sample was discarded. It is counted and not measured.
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

/// A line for the user if so many invalid elections were repeated, or an empty text for none.
pub fn rejected_note(rejected: usize) -> String {
    match rejected {
        0 => String::new(),
        _ => format!("    invalid elections, which were repeated: {rejected}\n"),
    }
}
