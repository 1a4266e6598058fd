//! When a leader reports a follower as stalled, with short and long timeouts.

use std::time::Duration;

use biglock_doubles::cluster::{Cluster, protected};

use crate::node::DiskStatus;
use crate::node::observe::disk::DiskEvent::{FollowerRecovered, FollowerStalls};
use crate::node::observe::disk::{DiskEvent, DiskProblems};
use crate::raft::NodeId;

const THIRD: NodeId = NodeId(3);

/// Pairs of a maximum election timeout and a heartbeat interval, in milliseconds.
const TIMEOUTS: [(u64, u64); 6] = [
    (40, 10),
    (300, 30),
    (4000, 30),
    (4000, 1000),
    (20_000, 100),
    (20_000, 5000),
];

/// A cluster of three, with the diagnostics of its leader.
struct Run {
    cluster: Cluster,
    leader: u64,
    problems: DiskProblems,
    heartbeat: Duration,
}

impl Run {
    fn new((timeout_ms, heartbeat_ms): (u64, u64)) -> Run {
        let heartbeat = Duration::from_millis(heartbeat_ms);
        let mut cluster = Cluster::with(3, |settings| {
            protected(settings);
            settings.election_timeout_max = Duration::from_millis(timeout_ms);
            settings.election_timeout_min = settings.election_timeout_max / 2;
            settings.heartbeat = heartbeat;
        });
        cluster.elect(1);
        Run {
            cluster,
            leader: 1,
            problems: DiskProblems::default(),
            heartbeat,
        }
    }

    /// Runs for `seconds` plus three heartbeats, without the nodes in `down`. Returns the leader's
    /// events. The check runs far more often than on a real node, to catch brief false alarms.
    fn pass(&mut self, seconds: u64, down: &[u64]) -> Vec<DiskEvent> {
        let end = self.cluster.now + Duration::from_secs(seconds) + self.heartbeat * 3;
        let mut events = Vec::new();
        while self.cluster.now < end {
            let step = Duration::from_millis(5);
            self.cluster.run(step / 2, self.cluster.now + step, down);
            let raft = self.cluster.raft(self.leader);
            self.problems.check_followers(raft, self.cluster.now);
            self.problems.take_events(raft, &mut events);
        }
        assert_eq!(self.cluster.leader(self.leader), Some(self.leader));
        events
    }

    fn stalled(&self) -> Vec<NodeId> {
        let raft = self.cluster.raft(self.leader);
        let status = self.problems.add_to(DiskStatus::default(), raft);
        Vec::from_iter(status.stalled_followers)
    }
}

#[test]
fn a_stopped_follower_is_not_reported() {
    for timeouts in TIMEOUTS {
        let mut run = Run::new(timeouts);
        run.cluster.propose(1, b"x");
        assert_eq!(run.pass(30, &[3]), [], "{timeouts:?}");
        assert_eq!(run.stalled(), []);
    }
}

/// The follower replies before it has written anything.
#[test]
fn a_follower_that_returns_is_not_reported() {
    for timeouts in TIMEOUTS {
        let mut run = Run::new(timeouts);
        run.cluster.propose(1, b"x");
        assert_eq!(run.pass(4, &[3]), [], "{timeouts:?}");
        run.cluster.restart(3);
        assert_eq!(run.pass(4, &[]), [], "{timeouts:?}");
    }
}

#[test]
fn a_stopped_leader_is_not_reported_by_its_successor() {
    for timeouts in TIMEOUTS {
        let mut run = Run::new(timeouts);
        let begun = (run.cluster).with_raft(1, |raft, at| raft.transfer(at, NodeId(2)));
        begun.unwrap();
        let soon = run.cluster.now + Duration::from_millis(1);
        run.cluster.run(Duration::ZERO, soon, &[1]);
        run.leader = 2;
        assert_eq!(run.pass(30, &[1]), [], "{timeouts:?}");
    }
}

#[test]
fn a_hung_follower_is_reported_while_it_replies() {
    for timeouts in TIMEOUTS {
        let mut run = Run::new(timeouts);
        run.cluster.stuck = Some(3);
        run.cluster.propose(1, b"x");
        for _ in 0..2 {
            assert_eq!(run.pass(3, &[]), [FollowerStalls(THIRD)], "{timeouts:?}");
            assert_eq!((run.pass(30, &[]), run.stalled()), (vec![], vec![THIRD]));
            assert_eq!((run.pass(1, &[3]), run.stalled()), (vec![], vec![]));
        }
        run.cluster.release(3);
        assert_eq!(run.pass(1, &[]), [FollowerRecovered(THIRD)], "{timeouts:?}");
        assert_eq!(run.stalled(), []);
    }
}
