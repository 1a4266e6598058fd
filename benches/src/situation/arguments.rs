//! The command-line arguments of `cargo bench --bench situation`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use biglock::raft::MAX_MEMBERS;

use crate::failover::etcd;
use crate::failover::scenario::{Failure, Network, Scenario, System, Timeouts, Workload};

/// The longest time that a flag accepts, in milliseconds.
const MAX_MILLIS: f64 = 60_000.0;
const MAX_BUSY: usize = 1024;
/// The number of writers is limited because each needs a thread and two sockets.
const MAX_WRITERS: usize = 256;
const MAX_BYTES: usize = 1 << 20;

/// Measures election latency and outages under your conditions, and suggests timeouts.
///
/// Each node is a process with its own data directory, and a client writes continuously.
#[derive(Debug, clap::Parser)]
#[command(name = "situation", bin_name = "cargo bench --bench situation --")]
#[command(allow_negative_numbers = true)]
pub struct Arguments {
    /// The number of nodes, 3 to 9
    #[arg(long, value_name = "N", default_value_t = 3)]
    nodes: usize,
    /// What happens to the leader
    #[arg(long, value_enum, default_value_t = Failure::Silent)]
    failure: Failure,
    /// The round-trip time (RTT) between any two nodes, and between the client and a node
    #[arg(long, value_name = "MS", default_value_t = 0.0)]
    round_trip_ms: f64,
    /// The maximum extra delay of each datagram
    #[arg(long, value_name = "MS", default_value_t = 0.0)]
    jitter_ms: f64,
    /// The percentage of datagrams that are lost
    #[arg(long, value_name = "PERCENT", default_value_t = 0.0)]
    loss_percent: f64,
    /// The minimum duration of each write with fsync
    #[arg(long, value_name = "MS", default_value_t = 0.0)]
    sync_ms: f64,
    /// The minimum election timeout
    #[arg(long, value_name = "MS", default_value_t = Timeouts::DEFAULT.min)]
    election_timeout_min_ms: u64,
    /// The maximum election timeout [default: twice the minimum]
    #[arg(long, value_name = "MS")]
    election_timeout_max_ms: Option<u64>,
    /// The heartbeat interval [default: a fifth of the minimum election timeout]
    #[arg(long, value_name = "MS")]
    heartbeat_ms: Option<u64>,
    /// Whether a node asks for pre-votes before it increments its term [default: true]
    #[arg(long, value_name = "BOOL")]
    pre_vote: Option<bool>,
    /// Whether the followers of a failed leader start elections in a fixed order [default: true]
    #[arg(long, value_name = "BOOL")]
    ordered_succession: Option<bool>,
    /// The number of leader failures; with 0, only needless elections are counted
    #[arg(long, value_name = "N", default_value_t = 30)]
    rounds: usize,
    /// How many seconds the cluster runs before the first failure
    #[arg(long, value_name = "N", default_value_t = 5)]
    seconds: u64,
    /// The number of clients that write during those seconds, 1 to 256
    #[arg(long, value_name = "N", default_value_t = Workload::LIGHT.writers)]
    writers: usize,
    /// The size of each value that they write, up to 1 MiB
    #[arg(long, value_name = "N", default_value_t = Workload::LIGHT.bytes)]
    bytes: usize,
    /// The number of threads that compete with the nodes for the CPUs
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(super) busy: usize,
    /// Run the nodes with this `biglock` binary, for example from another release
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Measure the `etcd` in the PATH instead, with the same failure and timeouts
    #[arg(long, conflicts_with_all = ["program", "sync_ms", "bytes"])]
    #[arg(conflicts_with_all = ["pre_vote", "ordered_succession"])]
    etcd: bool,
    /// The directory for situation.svg and situation.json [default: tmp in the target directory]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// At most one second and five rounds
    #[arg(long)]
    quick: bool,
    /// cargo passes it.
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

impl Arguments {
    /// Validates the arguments, and builds the scenario that they describe.
    ///
    /// # Errors
    /// Returns a message that names the first invalid argument and says how to fix it.
    pub fn scenario(&self) -> Result<Scenario, String> {
        let (nodes, loss) = (self.nodes, self.loss_percent);
        if !(3..=MAX_MEMBERS).contains(&nodes) {
            return Err(format!(
                "--nodes is {nodes}: give 3 to {MAX_MEMBERS}; fewer cannot replace a leader"
            ));
        }
        if !(0.0..100.0).contains(&loss) {
            return Err(format!(
                "--loss-percent is {loss}: give at least 0 and less than 100"
            ));
        }
        if (self.rounds, self.seconds) == (0, 0) {
            return Err("--rounds and --seconds are both 0: raise one of them".into());
        }
        if self.busy > MAX_BUSY {
            return Err(format!("--busy is {}: give at most {MAX_BUSY}", self.busy));
        }
        self.check_workload()?;
        let scenario = Scenario {
            system: self.system()?,
            timeouts: self.timeouts()?,
            pre_vote: self.pre_vote.unwrap_or(true),
            ordered_succession: self.ordered_succession.unwrap_or(true),
            sync: time("--sync-ms", self.sync_ms)?,
            network: Network {
                round_trip: time("--round-trip-ms", self.round_trip_ms)?,
                jitter: time("--jitter-ms", self.jitter_ms)?,
                loss: loss / 100.0,
            },
            ..Scenario::new(self.failure, nodes)
        };
        if scenario.network != Network::default() && (self.etcd || self.failure == Failure::Dead) {
            return Err(
                "--etcd and --failure dead need TCP, which the simulated network does not \
                 carry: omit the round trip, the jitter and the loss"
                    .into(),
            );
        }
        scenario
            .config(0)
            .validate()
            .map_err(|why| why.to_string())?;
        Ok(scenario)
    }

    /// The write load to apply before the first leader failure.
    pub(super) fn workload(&self) -> Workload {
        let (writers, bytes) = (self.writers, self.bytes);
        Workload { writers, bytes }
    }

    fn check_workload(&self) -> Result<(), String> {
        let Workload { writers, bytes } = self.workload();
        if !(1..=MAX_WRITERS).contains(&writers) {
            return Err(format!("--writers is {writers}: give 1 to {MAX_WRITERS}"));
        }
        if bytes > MAX_BYTES {
            return Err(format!("--bytes is {bytes}: give at most {MAX_BYTES}"));
        }
        if self.seconds == 0 && self.workload() != Workload::LIGHT {
            return Err("--writers and --bytes apply only during --seconds: raise that".into());
        }
        Ok(())
    }

    /// Returns how many seconds to run before the first failure, and how many failures to inject.
    pub(super) fn extent(&self) -> (u64, usize) {
        if self.quick {
            (self.seconds.min(1), self.rounds.min(5))
        } else {
            (self.seconds, self.rounds)
        }
    }

    pub(super) fn output(&self) -> Option<PathBuf> {
        self.output.as_deref().map(as_typed)
    }

    fn timeouts(&self) -> Result<Timeouts, String> {
        let min = self.election_timeout_min_ms;
        time("--election-timeout-min-ms", min as f64)?;
        if let Some(max) = self.election_timeout_max_ms {
            time("--election-timeout-max-ms", max as f64)?;
        }
        let max = self.election_timeout_max_ms.unwrap_or(2 * min);
        let heartbeat = self.heartbeat_ms.unwrap_or((min / 5).max(1));
        Ok(Timeouts::new(min, max, heartbeat))
    }

    fn system(&self) -> Result<System, String> {
        if self.etcd {
            let program = etcd::find().ok_or("--etcd finds no `etcd` in the PATH: install it")?;
            return Ok(System::Etcd(program));
        }
        let Some(program) = self.program.as_deref().map(as_typed) else {
            return Ok(System::Linked);
        };
        if self.sync_ms != 0.0 {
            return Err(
                "--sync-ms cannot slow down the disk of --program: omit one of them".into(),
            );
        }
        if !program.is_file() {
            return Err(format!(
                "--program is {}, which is no file: give the path of the `biglock` binary",
                program.display()
            ));
        }
        Ok(System::Program(program))
    }
}

fn time(flag: &str, millis: f64) -> Result<Duration, String> {
    if (0.0..=MAX_MILLIS).contains(&millis) {
        Ok(Duration::from_secs_f64(millis / 1e3))
    } else {
        Err(format!(
            "{flag} is {millis}: give 0 to {MAX_MILLIS} milliseconds"
        ))
    }
}

/// Resolves a relative path against the directory in which the user ran Cargo (`$PWD`). The current
/// directory would be wrong, because Cargo runs a benchmark in its package's directory.
fn as_typed(path: &Path) -> PathBuf {
    std::env::var_os("PWD").map_or_else(|| path.into(), |dir| Path::new(&dir).join(path))
}
