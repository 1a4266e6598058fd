//! The child process of the `counts` benchmark. It runs one workload on one library, and marks the
//! intervals to be counted.
//!
//! A mark is a call of `getrusage`, which both callgrind and strace can see. Each round has three
//! intervals, each ended by a mark. The result is the work interval minus the idle interval:
//!
//! | interval | content | counts |
//! |---|---|---|
//! | preparation | the start of the cluster, or the step-down of its leader; a pause | ignored |
//! | work | the operations, and a pause in which all threads fall asleep | added |
//! | idle | the same pause without operations | subtracted |

use std::fmt;
use std::path::Path;
use std::time::Duration;

use biglock_benches::election::ROUND_TIMEOUT;
use biglock_benches::election::cluster::{Cluster, Setup};
use biglock_benches::support::nodes::Store;
use biglock_benches::support::stopwatch::pause;
use nix::sys::resource::{UsageWho, getrusage};
use serde::{Deserialize, Serialize};
use stats_alloc::INSTRUMENTED_SYSTEM;

use crate::{MeasuredCluster, biglock, raft_rs};

/// The call that marks the end of a counted interval. callgrind sees it as a libc function, and
/// strace as a system call of the same name.
pub(super) const MARK: &str = "getrusage";

/// The first command-line argument of a child process. The second argument is its `Job` as JSON.
const CHILD: &str = "child_process";

/// The pause at the end of each interval. It lets all threads finish, even under valgrind.
const PAUSE: Duration = Duration::from_millis(10);

/// The number of commits in one round of the commit workload.
const COMMITS: u64 = 250;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Library {
    RaftRs,
    Biglock,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Workload {
    /// One election with pre-vote per round.
    Election { nodes: usize },
    /// Commits on three nodes, with one command in flight.
    Commit,
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Workload::Election { nodes } => write!(f, "election, {nodes} nodes"),
            Workload::Commit => f.write_str("commit, 3 nodes"),
        }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) library: Library,
    pub(super) workload: Workload,
    pub(super) rounds: usize,
}

/// What a child prints, as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Report {
    /// The process's cumulative counters at the end of each interval.
    pub(super) marks: Vec<Reading>,
    /// The number of elections or commits in each round; 0 if the round's election was invalid.
    pub(super) operations: Vec<u64>,
}

/// The counts of all threads since the start of the process.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Reading {
    /// The numbers of allocations and of reallocations.
    pub(super) allocations: [f64; 2],
    /// The numbers of voluntary and of involuntary context switches.
    pub(super) context_switches: [f64; 2],
}

impl Job {
    /// The arguments with which this program runs the job.
    pub(super) fn arguments(&self) -> [String; 2] {
        [CHILD.into(), serde_json::to_string(self).expect("JSON")]
    }

    /// The job of this process, if it is a child.
    pub(super) fn from_arguments() -> Option<Job> {
        let mut arguments = std::env::args().skip(1);
        arguments.next().filter(|first| first == CHILD)?;
        serde_json::from_str(&arguments.next()?).ok()
    }

    /// Runs the rounds, and prints the report.
    pub(super) fn run(&self, scratch: &Path) {
        // Preallocate `marks`, so that recording a reading does not add to the allocation count.
        let mut report = Report {
            marks: Vec::with_capacity(3 * self.rounds),
            operations: Vec::new(),
        };
        let setup = |nodes| Setup {
            nodes,
            pre_vote: true,
            store: Store::Memory,
        };
        match (self.workload, self.library) {
            (Workload::Election { nodes }, Library::RaftRs) => {
                self.raft_rs_elections(setup(nodes), scratch, &mut report);
            }
            (Workload::Election { nodes }, Library::Biglock) => {
                self.biglock_elections(setup(nodes), scratch, &mut report);
            }
            (Workload::Commit, Library::RaftRs) => {
                self.commits(raft_rs::udp::Udp::start(), &mut report);
            }
            (Workload::Commit, Library::Biglock) => {
                self.commits(biglock::Cluster::udp(), &mut report);
            }
        }
        println!("{}", serde_json::to_string(&report).expect("JSON"));
    }

    fn raft_rs_elections(&self, setup: Setup, scratch: &Path, report: &mut Report) {
        let mut cluster = raft_rs::elections::Elections::start(setup, scratch);
        // Warm up: let each node lead once, so that its buffers are already allocated.
        for _ in 0..setup.nodes {
            cluster.elect();
        }
        for _ in 0..self.rounds {
            // Use the same long timeout as for Biglock, because valgrind and strace slow down both
            // libraries.
            let begin = report.round(|| cluster.campaign(ROUND_TIMEOUT));
            report.operations.push(begin.is_some().into());
        }
    }

    fn biglock_elections(&self, setup: Setup, scratch: &Path, report: &mut Report) {
        let warm_cluster = || {
            let mut cluster = Cluster::start(setup, scratch);
            // Warm up: let each node lead once. Errors can be ignored here. If the cluster is
            // broken, the next measured election fails too, and the loop below starts a new
            // cluster.
            let _ = (0..setup.nodes).try_for_each(|_| cluster.elect().map(drop));
            cluster
        };
        let mut cluster = warm_cluster();
        for _ in 0..self.rounds {
            let fired = report.round(|| cluster.campaign());
            let is_valid = fired.and_then(|fired| cluster.conclude(fired)).is_ok();
            report.operations.push(is_valid.into());
            if !is_valid {
                cluster = warm_cluster();
            }
        }
    }

    fn commits(&self, mut cluster: impl MeasuredCluster, report: &mut Report) {
        cluster.commit(COMMITS, 1);
        for _ in 0..self.rounds {
            report.round(|| cluster.commit(COMMITS, 1));
            report.operations.push(COMMITS);
        }
    }
}

impl Report {
    fn round<T>(&mut self, work: impl FnOnce() -> T) -> T {
        self.pause_and_mark();
        let result = work();
        self.pause_and_mark();
        self.pause_and_mark();
        result
    }

    fn pause_and_mark(&mut self) {
        pause(PAUSE);
        let usage = getrusage(UsageWho::RUSAGE_SELF).expect("the usage of this process");
        let heap = INSTRUMENTED_SYSTEM.stats();
        self.marks.push(Reading {
            allocations: [heap.allocations as f64, heap.reallocations as f64],
            context_switches: [
                usage.voluntary_context_switches() as f64,
                usage.involuntary_context_switches() as f64,
            ],
        });
    }
}
