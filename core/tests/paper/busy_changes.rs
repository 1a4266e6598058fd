//! Membership changes under load: with a full backlog, and with many entries in flight.

use std::collections::VecDeque;
use std::time::Duration;

use biglock::raft::{Change, ChangeRefused, Position, ProposalRefused, StepContext};
use biglock::{Message, NodeId, Time};
use biglock_doubles::cluster::{Cluster, command};

use crate::section_6_membership::{add, change, cluster_with, settle, try_change};

const BUSY: ChangeRefused = ChangeRefused::Proposal(ProposalRefused::Busy);

/// Voters 1 and 2, and learner 3. The disk of node 2 hangs, and leader 1 accepts no more commands.
fn full_backlog() -> Cluster {
    let mut cluster = cluster_with(2, 2, |settings| settings.max_unapplied = 1000);
    cluster.elect(1);
    change(&mut cluster, 1, &add(3));
    settle(&mut cluster, 1);
    cluster.stuck = Some(2);
    let mut propose = || cluster.with_raft(1, |raft, at| raft.propose(at, command(b"")));
    let refusal = (0..1000).find_map(|_| propose().err());
    assert_eq!(refusal, Some(ProposalRefused::Busy));
    settle(&mut cluster, 1);
    cluster
}

fn force(cluster: &mut Cluster, change: &Change) -> Result<Position, ChangeRefused> {
    cluster.with_raft(1, |raft, at| raft.force_change(at, change))
}

#[test]
fn a_full_backlog_rejects_only_additions_and_promotions() {
    for remedy in [Change::Remove(NodeId(2)), Change::Demote(NodeId(2))] {
        for is_forced in [false, true] {
            let mut cluster = full_backlog();
            let mut refusal = |change: &Change| {
                if is_forced {
                    force(&mut cluster, change).err()
                } else {
                    try_change(&mut cluster, 1, change).err()
                }
            };
            assert_eq!(refusal(&add(4)), Some(BUSY));
            assert_eq!(refusal(&Change::Promote(NodeId(3))), Some(BUSY));
            assert_eq!(refusal(&remedy), None, "{remedy:?}, forced: {is_forced}");
            let next = cluster.propose(1, b"next");
            assert_eq!(cluster.commit(1), next.index);
        }
    }
}

#[test]
fn a_full_backlog_admits_a_move_but_no_second_change() {
    let mut cluster = full_backlog();
    let moved = cluster.with_raft(1, |raft, at| raft.move_member(at, NodeId(2), "there"));
    let moved = moved.unwrap();
    let second = force(&mut cluster, &Change::Remove(NodeId(3)));
    assert_eq!(second, Err(ChangeRefused::Pending));
    cluster.release(2);
    settle(&mut cluster, 1);
    assert_eq!(cluster.commit(1), moved.index);
}

const LEARNER: NodeId = NodeId(3);

#[derive(Clone, Copy, Debug)]
struct Load {
    voters: u64,
    commands_per_ms: u64,
    voter_rtt_ms: u64,
    learner_rtt_ms: u64,
}

fn loads() -> Vec<Load> {
    let mut loads = Vec::new();
    for (voters, voter_rtt_ms) in [(1, 0), (2, 2), (2, 60)] {
        for learner_rtt_ms in [2, 60] {
            loads.extend([10, 20, 50].map(|commands_per_ms| Load {
                voters,
                commands_per_ms,
                voter_rtt_ms,
                learner_rtt_ms,
            }));
        }
    }
    loads
}

/// A cluster with a learner, whose leader receives commands at a constant rate.
struct BusyCluster {
    cluster: Cluster,
    load: Load,
    /// The messages between the leader and nodes 2 and 3, with their arrival times.
    links: [VecDeque<(Time, Message)>; 2],
}

impl BusyCluster {
    fn start(load: Load) -> BusyCluster {
        let mut cluster = cluster_with(load.voters, 3 - load.voters, |_| {});
        cluster.elect(1);
        change(&mut cluster, 1, &add(LEARNER.0));
        settle(&mut cluster, 1);
        let mut busy = BusyCluster {
            cluster,
            load,
            links: Default::default(),
        };
        busy.run(100);
        busy
    }

    fn run(&mut self, millis: u64) {
        let (cluster, load) = (&mut self.cluster, self.load);
        for _ in 0..millis {
            cluster.pass(Duration::from_millis(1));
            cluster.with_raft(1, |raft, at| {
                for _ in 0..load.commands_per_ms {
                    raft.push(at, command(b"")).unwrap();
                }
                raft.send_entries();
                if raft.heartbeat_due() <= Some(at.now) {
                    raft.heartbeat(at);
                }
            });
            for link in &mut self.links {
                while link.front().is_some_and(|(due, _)| *due <= cluster.now) {
                    cluster.arrive(link.pop_front().unwrap().1);
                }
            }
            for message in cluster.wire.drain(..) {
                let peer = message.from.max(message.to);
                let link = usize::from(peer == LEARNER);
                let rtt = Duration::from_millis([load.voter_rtt_ms, load.learner_rtt_ms][link]);
                if !cluster.cut.contains(&peer.0) {
                    self.links[link].push_back((cluster.now + rtt / 2, message));
                }
            }
        }
    }

    /// Whether a caller of `Node::change_members` would stop waiting for the learner.
    fn is_ready(&self) -> bool {
        self.cluster.raft(1).learners_led()[&LEARNER]
    }

    fn lag(&self) -> u64 {
        self.cluster.raft(1).followers(self.cluster.now)[&LEARNER].lag
    }

    fn would_promote(&self) -> bool {
        let (now, random) = (self.cluster.now, 0);
        let mut leader = self.cluster.raft(1).clone();
        let promoted =
            leader.change_members(StepContext { now, random }, &Change::Promote(LEARNER));
        promoted.is_ok()
    }

    fn promote(&mut self) -> Result<Position, ChangeRefused> {
        try_change(&mut self.cluster, 1, &Change::Promote(LEARNER))
    }
}

#[test]
fn a_learner_that_lacks_only_entries_in_flight_is_promoted() {
    for load in loads() {
        let mut busy = BusyCluster::start(load);
        // A caller's wait may end at any moment of a round trip.
        let rejections = (0..load.learner_rtt_ms).filter(|_| {
            busy.run(1);
            !busy.would_promote()
        });
        let rejections = rejections.count() as u64;
        // At this load, flow control holds back over 1,000 entries for a part of each round trip.
        let is_throttled = (load.commands_per_ms, load.learner_rtt_ms) == (50, 60);
        let allowed = u64::from(is_throttled) * load.learner_rtt_ms / 2;
        assert!(rejections <= allowed, "{load:?}: {rejections}");
    }
}

/// This also holds while the commit index stands still because node 2 is cut off.
#[test]
fn a_failed_learner_is_rejected_one_round_trip_after_it_lacks_1000_entries() {
    for load in loads() {
        for (hung, cut) in [(Some(3), None), (Some(3), Some(2)), (None, Some(3))] {
            let mut busy = BusyCluster::start(load);
            (busy.cluster.stuck, busy.cluster.cut) = (hung, Vec::from_iter(cut));
            // The last acknowledgements arrive.
            busy.run(load.learner_rtt_ms / 2);
            let limit = 1000 + load.learner_rtt_ms * load.commands_per_ms;
            let missing = (limit + 1).saturating_sub(busy.lag());
            busy.run(missing.div_ceil(load.commands_per_ms));
            let refusal = ChangeRefused::CatchingUp {
                entries: busy.lag(),
            };
            assert_eq!(
                (busy.is_ready(), busy.promote()),
                (false, Err(refusal)),
                "{load:?}, hung: {hung:?}, cut off: {cut:?}"
            );
        }
    }
}

/// A single voter whose steady load has just ended with a burst of 2,000 commands.
fn after_burst(commands_per_ms: u64, learner_rtt_ms: u64) -> BusyCluster {
    let mut busy = BusyCluster::start(Load {
        voters: 1,
        commands_per_ms,
        voter_rtt_ms: 0,
        learner_rtt_ms,
    });
    busy.load.commands_per_ms = 2000;
    busy.run(1);
    busy.load.commands_per_ms = 0;
    busy
}

/// If the wait ended at once, the promotion could be rejected a moment later.
#[test]
fn after_a_burst_the_caller_waits_for_the_reply_of_the_learner() {
    let mut busy = after_burst(0, 2);
    assert!(!busy.is_ready());
    busy.run(4);
    assert!(busy.is_ready());
}

/// The reply to an earlier command arrives while the burst is still in flight.
#[test]
fn a_caller_waits_for_a_learner_that_is_slow_to_write_a_burst() {
    let mut busy = after_burst(1, 4);
    busy.cluster.stuck = Some(3);
    for _ in 0..20 {
        assert!(!busy.is_ready());
        busy.run(1);
    }
    busy.cluster.release(3);
    busy.run(20);
    assert!(busy.is_ready() && busy.would_promote());
}
