//! Clusters whose leader is stopped again and again, on the system clock with real timeouts.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use biglock::raft::majority;
use biglock::{Inbox, Leadership, Message, Node, Outside, Transport, TransportError};
use tempfile::TempDir;

use crate::election::Rejected;
use crate::election::progress::{Progress, ProgressObserver};
use crate::support::nodes::{Store, Wire, config, start, store, transports};
use crate::support::stopwatch::{Moment, keep_silent, now};

/// The configuration of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// Number of nodes.
    pub nodes: usize,
    /// Whether pre-vote is on.
    pub pre_vote: bool,
    /// The transport.
    pub wire: Wire,
    /// The storage.
    pub store: Store,
    /// The shortest election timeout.
    pub min: Duration,
    /// The longest election timeout.
    pub max: Duration,
    /// The heartbeat interval.
    pub heartbeat: Duration,
}

/// One replacement of a stopped leader.
#[derive(Clone, Copy, Debug)]
pub struct Failover {
    /// From the moment at which the leader stops sending until a majority, counting the next
    /// leader, knows the next leader.
    pub took: Duration,
    /// The number of terms used: more than one after a split vote.
    pub terms: u64,
}

/// A running cluster.
pub struct FailoverCluster {
    setup: Setup,
    nodes: Vec<Node>,
    gates: Vec<Arc<AtomicBool>>,
    progress: Arc<Progress>,
    random: fastrand::Rng,
    _folder: TempDir,
}

/// The search for a leader fails after this many of the longest election timeouts, plus [`STALL`].
const TIMEOUTS: u32 = 50;
/// An allowance for a machine that stalls.
const STALL: Duration = Duration::from_secs(5);

impl FailoverCluster {
    /// Starts the nodes, with their files in a new folder under `scratch`.
    ///
    /// # Panics
    /// If a node does not start.
    pub fn start(setup: Setup, scratch: &Path) -> FailoverCluster {
        let folder = TempDir::new_in(scratch).expect("a temporary folder");
        let progress = Arc::new(Progress::new(setup.nodes));
        let gates: Vec<_> = (0..setup.nodes).map(|_| Arc::default()).collect();
        let nodes = transports(setup.wire, setup.nodes)
            .into_iter()
            .zip(&gates)
            .enumerate()
            .map(|(node, (inner, gate))| {
                let mut config = config(node, setup.nodes);
                config.pre_vote = setup.pre_vote;
                config.election_timeout_min = setup.min;
                config.election_timeout_max = setup.max;
                config.heartbeat_interval = setup.heartbeat;
                let storage = store(setup.store, folder.path(), node);
                let shut = Arc::clone(gate);
                let progress = progress.clone();
                start(
                    config,
                    storage,
                    Arc::new(Gate { inner, shut }),
                    Arc::new(ProgressObserver { node, progress }),
                )
            })
            .collect();
        FailoverCluster {
            setup,
            nodes,
            gates,
            progress,
            random: fastrand::Rng::with_seed(1),
            _folder: folder,
        }
    }

    /// Silences the leader at a random moment between two heartbeats, until there is a new one.
    ///
    /// # Errors
    /// If the leader changed before it was silenced.
    ///
    /// # Panics
    /// If no leader is elected.
    pub fn stop_leader(&mut self) -> Result<Failover, Rejected> {
        let seen = self.agreement();
        let heartbeat = self.setup.heartbeat;
        keep_silent(heartbeat * 2 + heartbeat.mul_f64(self.random.f64()));
        if self.agreement() != seen {
            return Err(Rejected("the leader changed before it was stopped".into()));
        }
        let (old, before) = (leader(seen), seen.term.0);
        let stopped = now();
        self.gates[old].store(true, Ordering::SeqCst);
        let knew = self.successor(old, before);
        self.gates[old].store(false, Ordering::SeqCst);
        let (term, moment) = knew;
        Ok(Failover {
            took: moment.since(stopped),
            terms: term - before,
        })
    }

    /// Waits until all nodes agree on a leader.
    fn agreement(&self) -> Leadership {
        let begin = now();
        loop {
            let seen: Vec<Leadership> = self.nodes.iter().map(Node::leadership).collect();
            let latest = seen
                .iter()
                .max_by_key(|seen| seen.term)
                .copied()
                .unwrap_or_default();
            let behind = seen
                .iter()
                .position(|&seen| seen != latest || seen.leader.is_none());
            let Some(behind) = behind else { return latest };
            self.wait(behind, seen[behind], begin);
        }
    }

    /// Waits until all survivors know the leader of the same term after `before`. Returns that
    /// term, and when a majority knew its leader.
    fn successor(&self, old: usize, before: u64) -> (u64, Moment) {
        let begin = now();
        let survivors: Vec<usize> = (0..self.nodes.len()).filter(|&node| node != old).collect();
        loop {
            let terms = || {
                survivors
                    .iter()
                    .map(|&node| self.progress.latest_term(node))
            };
            let term = terms().max().unwrap_or_default();
            let behind = survivors
                .iter()
                .find(|&&node| self.progress.latest_term(node) < term.max(before + 1));
            if let Some(&behind) = behind {
                self.wait(behind, self.nodes[behind].leadership(), begin);
                continue;
            }
            let knew = survivors.iter().map(|&node| self.progress.knew(node, term));
            if let Some(mut knew) = knew.collect::<Option<Vec<Moment>>>() {
                knew.sort_unstable();
                return (term, knew[majority(self.nodes.len()) - 1]);
            }
        }
    }

    /// Waits for a change of the node's leader, at most one heartbeat: `seen` may be outdated.
    fn wait(&self, node: usize, seen: Leadership, begin: Moment) {
        let _ = self.nodes[node].wait_for_change(seen, Some(self.setup.heartbeat));
        assert!(
            now().since(begin) < self.setup.max * TIMEOUTS + STALL,
            "no leader is elected"
        );
    }
}

fn leader(leadership: Leadership) -> usize {
    let id = leadership.leader.expect("a known leader").0;
    usize::try_from(id - 1).expect("a small cluster")
}

/// A transport that can stop sending, which the other nodes take for a failed node.
///
/// It still receives, so a silenced leader becomes a follower of the next one.
struct Gate {
    inner: Arc<dyn Transport>,
    shut: Arc<AtomicBool>,
}

impl Transport for Gate {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        self.inner.start(inbox)
    }

    fn send(&self, outside: &Outside, messages: &[Message]) {
        if !self.shut.load(Ordering::SeqCst) {
            self.inner.send(outside, messages);
        }
    }

    fn max_payload(&self) -> usize {
        self.inner.max_payload()
    }

    fn stop(&self, outside: &Outside) {
        self.inner.stop(outside);
    }
}
