//! The flags of `biglock demo`.

use std::path::PathBuf;

use serde::Serialize;

use crate::election_options::ElectionOptions;

/// Show how a cluster elects new leaders while the old ones are killed, without losing a write.
///
/// The demo starts each node as a process on loopback, with its data in a temporary directory. In
/// every round it kills the leader with SIGKILL, measures the time until a majority of the nodes
/// knows a new leader, and restarts the killed node with its old data.
///
/// It checks all events of the nodes: no term has two leaders, every leader has a majority of
/// durable votes, and no node reverts its term or its vote. Clients write during all rounds. At the
/// end they check that no acknowledged write is lost and that none was applied twice. If a check
/// fails or no leader is elected, the exit status is 1.
///
/// With `--kill any`, every round kills random nodes instead, up to all of them at once, restarts
/// them after a random time, and waits until all nodes follow one leader. All checks are the same.
///
/// Ctrl-C stops all processes and removes the temporary directory. If the demo itself gets SIGKILL,
/// the nodes exit and clean up on their own. On Ctrl-\, every node prints what its threads are
/// waiting for.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The number of nodes: 3 to 9
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(3..=9))]
    pub nodes: u64,
    /// The nodes that each round kills
    #[arg(long, value_enum, default_value_t = Kill::Leader)]
    pub kill: Kill,
    /// The number of rounds
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub rounds: u32,
    /// The number of clients that write during the rounds: 0 to 64
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u64).range(0..=64))]
    pub clients: u64,
    /// The random seed for the election timeouts, the timing of the kills and the nodes that
    /// `--kill any` selects. It reproduces an earlier run's random choices, but not its exact
    /// timing [default: random]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// The minimum pause between two rounds, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 500)]
    pub pause_ms: u64,
    /// Write the failover times, their statistics and the results of the checks to this file, as
    /// JSON
    #[arg(long, value_name = "PATH")]
    pub json: Option<PathBuf>,
    #[command(flatten)]
    pub elections: ElectionOptions,
}

/// The nodes that each round kills.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Kill {
    /// The leader, to measure the failover time
    Leader,
    /// Random nodes: one, several or all of them at once
    Any,
}
