//! The parameters and results of a failover benchmark.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use biglock::Config;
use serde::{Deserialize, Serialize};

use crate::support::hosts::check_namespaces;
use crate::support::nodes::Store;
use crate::support::processes::check_signals;
use crate::support::reservoir::Totals;

/// What happens to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Failure {
    /// Its process is killed (SIGKILL), and its host rejects datagrams
    Killed,
    /// Its machine dies: the node runs in a network namespace, which is cut off
    Dead,
    /// Its process is stopped (SIGSTOP), and its machine keeps running
    Silent,
    /// It shuts down (SIGTERM)
    Terminated,
    /// It is removed from the voters
    Removed,
}

impl Failure {
    /// Checks that this system can cause the failure.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn check(self) -> Result<(), String> {
        check_signals()?;
        if self == Failure::Dead {
            check_namespaces()
        } else {
            Ok(())
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Failure::Killed => "killed",
            Failure::Dead => "dead",
            Failure::Silent => "silent",
            Failure::Terminated => "terminated",
            Failure::Removed => "removed",
        })
    }
}

/// The implementation that the nodes run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum System {
    /// The Biglock libraries that are linked into this benchmark's executable.
    Linked,
    /// The `biglock` binary at this path, of any release.
    Program(PathBuf),
    /// The `etcd` binary at this path.
    Etcd(PathBuf),
}

/// The network between all nodes and clients. The default is plain loopback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Network {
    /// The round-trip time (RTT). The one-way delay is half of it.
    pub round_trip: Duration,
    /// The maximum extra delay of a datagram. The extra delay is uniformly distributed.
    pub jitter: Duration,
    /// The probability that a datagram is lost, 0 to 1.
    pub loss: f64,
}

impl Network {
    /// The RTT with maximum jitter in both directions, assuming that no datagram is lost.
    pub fn longest_round_trip(&self) -> Duration {
        self.round_trip + 2 * self.jitter
    }
}

/// The election timeouts and the heartbeat interval, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeouts {
    /// The minimum election timeout.
    pub min: u64,
    /// The maximum election timeout.
    pub max: u64,
    /// The heartbeat interval.
    pub heartbeat: u64,
}

impl Timeouts {
    /// The default timeouts, as set by [`Config::new`].
    pub const DEFAULT: Timeouts = Timeouts::new(150, 300, 30);

    /// Creates timeouts from values in milliseconds.
    pub const fn new(min: u64, max: u64, heartbeat: u64) -> Timeouts {
        Timeouts {
            min,
            max,
            heartbeat,
        }
    }

    /// These timeouts as command-line flags, for `biglock node` or the `situation` benchmark.
    pub fn flags(&self) -> [String; 3] {
        [
            format!("--election-timeout-min-ms={}", self.min),
            format!("--election-timeout-max-ms={}", self.max),
            format!("--heartbeat-ms={}", self.heartbeat),
        ]
    }
}

/// The write load on a cluster. Each client waits for a reply before sending its next write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Workload {
    /// The number of clients.
    pub writers: usize,
    /// The size of each written value, in bytes.
    pub bytes: usize,
}

impl Workload {
    /// The workload used while measuring outages: one client that writes tiny values.
    pub const LIGHT: Workload = Workload {
        writers: 1,
        bytes: 5,
    };
}

/// The setup of a failover benchmark: the cluster's configuration, and how its leader fails.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Scenario {
    /// The implementation that the nodes run.
    pub system: System,
    /// The number of nodes.
    pub nodes: usize,
    /// What happens to the leader.
    pub failure: Failure,
    /// The election timeouts and the heartbeat interval.
    pub timeouts: Timeouts,
    /// [`Config::pre_vote`].
    pub pre_vote: bool,
    /// [`Config::ordered_succession`].
    pub ordered_succession: bool,
    /// [`UdpConfig::check_processes`](biglock_udp::UdpConfig::check_processes).
    pub check_processes: bool,
    /// The kind of storage. Do not combine in-memory storage with a failure that restarts the node,
    /// because the node would lose its log and its vote.
    pub store: Store,
    /// The minimum duration of a write with fsync.
    pub sync: Duration,
    /// The network.
    pub network: Network,
}

impl Scenario {
    /// Durable nodes with the default settings on loopback.
    pub fn new(failure: Failure, nodes: usize) -> Scenario {
        Scenario {
            system: System::Linked,
            nodes,
            failure,
            timeouts: Timeouts::DEFAULT,
            pre_vote: true,
            ordered_succession: true,
            check_processes: true,
            store: Store::Durable,
            sync: Duration::ZERO,
            network: Network::default(),
        }
    }

    /// The configuration of the node with zero-based index `node`. Its node ID is `node + 1`.
    pub fn config(&self, node: usize) -> Config {
        let mut config = Config::new(node as u64 + 1, 1..=self.nodes as u64);
        config.election_timeout_min = Duration::from_millis(self.timeouts.min);
        config.election_timeout_max = Duration::from_millis(self.timeouts.max);
        config.heartbeat_interval = self.heartbeat();
        config.pre_vote = self.pre_vote;
        config.ordered_succession = self.ordered_succession;
        config
    }

    /// This scenario's Raft settings as flags for `biglock node`.
    pub fn flags(&self) -> Vec<String> {
        let mut flags = self.timeouts.flags().to_vec();
        flags.push(format!("--pre-vote={}", self.pre_vote));
        flags.push(format!("--ordered-succession={}", self.ordered_succession));
        flags
    }

    pub(super) fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.timeouts.heartbeat)
    }

    /// How long to wait for a leader or a successful write before the benchmark gives up.
    pub(super) fn wait_limit(&self) -> Duration {
        let timeout = Duration::from_millis(self.timeouts.max);
        Duration::from_secs(15) + 20 * (timeout + self.network.longest_round_trip() + self.sync)
    }
}

/// The samples of a scenario. All times are in nanoseconds.
///
/// The cluster is *healthy* from the end of a failover until the next failure.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Samples {
    /// For each failure, the longest time between two acknowledged writes.
    pub outages: Vec<u64>,
    /// For each failure, the time until a majority knew the next leader. Empty for etcd.
    pub elections: Vec<u64>,
    /// The number of terms that had several candidates but no winner. Always 0 for etcd.
    pub split_votes: usize,
    /// The number of new terms that began without an injected failure.
    pub needless_elections: u64,
    /// The total time during which no failover was in progress.
    pub healthy: u64,
    /// The latencies of writes between failovers. A long run keeps only a random subset.
    pub writes: Vec<u64>,
    /// The count, sum and extremes of the write latencies that were not kept in `writes`.
    pub omitted_writes: Totals,
    /// The number of writes that failed while the cluster was healthy. They have no latency sample.
    pub failed_writes: usize,
    /// The longest scheduling pause, measured by how late an otherwise idle thread woke up.
    pub stall: u64,
}

/// A scenario and its samples, as a bench target saves them.
pub type Measured = (Scenario, Samples);
