//! Clusters of real nodes with all their threads, in which the benchmark triggers each election.
//!
//! Every node has its own manual clock, and the benchmark starts an election by advancing the
//! candidate's clock to its election deadline. The clocks of the other nodes stand still, so no
//! other timeout, heartbeat or retransmission can interfere. No real timer is involved: advancing
//! the clock wakes the candidate's election thread through a condition variable.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use biglock::raft::{Raft, majority};
use biglock::{Clock, Node, Outside, Time};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::election::progress::{Progress, ProgressObserver};
use crate::election::{BASELINE_TIMEOUT, Election, ROUND_TIMEOUT, Rejected};
use crate::support::nodes::{Store, config, store, transports};
use crate::support::stopwatch::{Moment, SILENCE, now, pause};

/// How long to wait for the leader to step down after its manual clock was advanced. If it is still
/// leader by then, the benchmark advances the clock again.
const LATE: Duration = Duration::from_millis(100);

/// Before an election, the candidate's manual clock is set to `election deadline - LAST_STEP`. The
/// benchmark then starts the election by advancing the clock by `LAST_STEP`.
const LAST_STEP: Duration = Duration::from_nanos(1);

/// The configuration of a cluster.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Setup {
    /// Number of nodes.
    pub nodes: usize,
    /// Whether pre-vote is on.
    pub pre_vote: bool,
    /// The storage.
    pub store: Store,
}

impl Setup {
    /// Request rounds of an election: one, or two with pre-vote.
    pub fn rounds(&self) -> usize {
        1 + usize::from(self.pre_vote)
    }

    /// The number of messages in one election. Each voting round, and the new leader's first
    /// AppendEntries, takes one request and one reply per peer.
    fn messages(&self) -> usize {
        2 * (self.nodes - 1) * (self.rounds() + 1)
    }
}

/// A cluster of real nodes.
pub struct Cluster {
    setup: Setup,
    nodes: Vec<Node>,
    progress: Arc<Progress>,
    outside: Outside,
    term: u64,
    leader: Option<usize>,
    _dir: TempDir,
}

impl Cluster {
    /// Starts the nodes, with their files in a new directory under `scratch`.
    pub fn start(setup: Setup, scratch: &Path) -> Cluster {
        let dir = TempDir::new_in(scratch).expect("a temporary directory");
        let progress = Arc::new(Progress::new(setup.nodes));
        let nodes = transports(setup.nodes)
            .into_iter()
            .enumerate()
            .map(|(node, transport)| {
                let observer = ProgressObserver {
                    node,
                    progress: progress.clone(),
                };
                let mut config = config(node, setup.nodes);
                config.pre_vote = setup.pre_vote;
                // Turn off ordered succession (followers campaign in ID order), because its backoff
                // would lengthen the election timeouts. Followers treat an election as failed until
                // they learn that the winner has committed an entry. Here they would never learn
                // that, because each leader is replaced before its next heartbeat.
                config.ordered_succession = false;
                config.clock = Clock::manual();
                let storage = store(setup.store, dir.path(), node);
                Node::start_observed(config, storage, transport, (), Some(Arc::new(observer)))
                    .expect("the node starts")
            })
            .collect();
        let mut cluster = Cluster {
            setup,
            nodes,
            progress,
            outside: Outside::claim("bench"),
            term: 0,
            leader: None,
            _dir: dir,
        };
        cluster.settle();
        // Run a warm-up election, and ignore its result: it may be invalid just because some
        // threads are still starting. A persistent error will show up in the next election.
        let _ = cluster.elect();
        cluster
    }

    /// Runs one election and prepares the cluster for the next.
    ///
    /// # Errors
    /// If the election was not valid. This cluster can't be used any more then.
    pub fn elect(&mut self) -> Result<Election, Rejected> {
        let fired = self.campaign()?;
        self.conclude(fired)
    }

    /// The first half of [`elect`](Cluster::elect): fires the candidate's election timeout, and
    /// waits until all messages of the election are handled. Returns the time at which the timeout
    /// fired.
    ///
    /// # Errors
    /// If a message was lost. This cluster can't be used any more then.
    pub fn campaign(&mut self) -> Result<Moment, Rejected> {
        let messages = self.setup.messages();
        self.progress.expect(messages);
        let monitor = self.nodes[self.candidate()].internals().monitor();
        let deadline = monitor.clock().now() + LAST_STEP;

        let fired = now();
        monitor.tick(&mut self.outside, deadline);
        while self.progress.handled() < messages {
            if now().since(fired) > ROUND_TIMEOUT {
                return Err(self.rejected("a message was lost"));
            }
            thread::park_timeout(ROUND_TIMEOUT);
        }
        Ok(fired)
    }

    /// The second half of `elect`: prepares the cluster for the next election, checks that the
    /// finished election was valid, and returns its latency.
    ///
    /// # Errors
    /// As [`elect`](Cluster::elect).
    pub fn conclude(&mut self, fired: Moment) -> Result<Election, Rejected> {
        let (nodes, candidate, term) = (self.setup.nodes, self.candidate(), self.term + 1);
        self.term = term;
        self.leader = Some(candidate);
        self.settle();
        if self.progress.handled() != self.setup.messages() {
            return Err(self.rejected("there was more than one campaign"));
        }
        let mut knew = Vec::with_capacity(nodes);
        for node in 0..nodes {
            let Some(moment) = self.progress.knew(node, term) else {
                return Err(self.rejected("a node missed the leader of this term"));
            };
            knew.push(moment);
        }
        let leader = knew[candidate].since(fired);
        knew.sort_unstable();
        let majority = knew[majority(nodes) - 1].since(fired);
        Ok(Election { leader, majority })
    }

    fn rejected(&mut self, why: &str) -> Rejected {
        let status =
            |raft: &Raft, _| format!("{}: {:?} in {}", raft.id(), raft.role().kind(), raft.term());
        let all = (0..self.nodes.len()).map(|node| self.read(node, status));
        let status: Vec<String> = all.collect();
        let (handled, messages) = (self.progress.handled(), self.setup.messages());
        let status = status.join("; ");
        Rejected(format!("{why}: {handled} of {messages} messages; {status}"))
    }

    /// Puts the nodes in the state they would have after a leader failure, then pauses for
    /// [`SILENCE`].
    ///
    /// Afterwards, no follower has heard from the leader for the minimum election timeout. The old
    /// leader has stepped down because no majority replied, so it votes like any other node.
    fn settle(&mut self) {
        for index in 0..self.nodes.len() {
            if self.leader == Some(index) {
                self.end_leadership(index);
            }
            // Advance every clock, including the old leader's, by the minimum election timeout. A
            // voter picks a new random election deadline when it grants its vote. If its clock had
            // stood still, that deadline could be earlier than the previous one, which would wake
            // its election thread during the measurement.
            self.pass(index, shortest());
        }
        self.approach_deadline();
        pause(SILENCE);
    }

    /// The index of the next candidate.
    fn candidate(&self) -> usize {
        self.leader
            .map_or(0, |leader| (leader + 1) % self.nodes.len())
    }

    /// Advances the candidate's clock to just before its election deadline. Any earlier timers then
    /// fire before the measured election, as they would with a real clock.
    fn approach_deadline(&mut self) {
        let candidate = self.candidate();
        let left = self.read(candidate, |raft, now| {
            let deadline = raft.election_deadline();
            deadline.map_or(Duration::ZERO, |deadline| deadline.since(now))
        });
        self.pass(candidate, left.saturating_sub(LAST_STEP));
    }

    /// Advances the leader's clock until the leader steps down for lack of replies.
    fn end_leadership(&mut self, leader: usize) {
        let leads = |raft: &Raft, _| raft.role().leading().is_some();
        let begin = now();
        while self.read(leader, leads) {
            let is_late = now().since(begin) > BASELINE_TIMEOUT;
            assert!(!is_late, "the leader does not step down");
            self.pass(leader, longest());
            let passed = now();
            // Wait a limited time for the leader to step down. On a busy machine, a follower's
            // reply may arrive after the clock has advanced, so the leader believes that it still
            // has a quorum. The outer loop then advances the clock again.
            while self.read(leader, leads) && now().since(passed) < LATE {
                pause(SILENCE / 10);
            }
        }
    }

    fn read<T>(&mut self, node: usize, read: impl FnOnce(&Raft, Time) -> T) -> T {
        let monitor = self.nodes[node].internals().monitor();
        monitor.enter(&mut self.outside, "read the state", |section| {
            read(&section.raft, section.now())
        })
    }

    fn pass(&mut self, node: usize, time: Duration) {
        let monitor = self.nodes[node].internals().monitor();
        monitor.tick(&mut self.outside, monitor.clock().now() + time);
    }
}

fn shortest() -> Duration {
    config(0, 1).election_timeout_min
}

fn longest() -> Duration {
    config(0, 1).election_timeout_max
}
