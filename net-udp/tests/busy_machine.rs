//! A machine that has more to do than it can. Followers miss heartbeats there, and ask whether the
//! process of their leader has ended. It has not, so no answer may ever replace the leader.

mod common;

use std::hint;
use std::mem::DropGuard;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use biglock::{Clock, Config, Leadership, MemoryStorage, Node, NodeId, ProposeError, Time};
use biglock_doubles::watchdog::start_node;
use biglock_udp::UdpTransport;
use common::{LONG_TIMEOUT, addresses, loopback, udp_config};

const NODES: u64 = 3;
const COMMANDS: usize = 5000;
/// After so many, the test ends even if no follower has missed a heartbeat.
const MAX_COMMANDS: usize = 10 * COMMANDS;
const IN_FLIGHT: usize = 16;
/// The number of missed heartbeats after which the terms are counted.
const QUESTIONS: u64 = 200;

/// Commits about as many commands as are in flight. Fewer if the leader changes meanwhile.
fn commit_some(nodes: &[Node]) -> usize {
    let led = nodes[0]
        .wait_for_leader(LONG_TIMEOUT)
        .expect("a leader in time");
    let leader = led.leader.expect("it is known");
    let leader = &nodes[leader.0 as usize - 1];
    let propose = |_| leader.propose(b"x".as_slice());
    let proposals: Result<Vec<_>, ProposeError> = (0..IN_FLIGHT).map(propose).collect();
    let proposals = proposals.unwrap_or_default().into_iter();
    proposals
        .filter_map(|proposal| proposal.wait().ok())
        .count()
}

/// Starts a cluster, with these changes to the default configuration of each node.
fn start(change: fn(&mut Config)) -> (Vec<Node>, Vec<UdpTransport>) {
    let bind = |id| {
        let config = udp_config(NodeId(id), 1, loopback());
        assert!(config.check_processes, "the default");
        UdpTransport::bind(config).expect("a socket")
    };
    let bound: Vec<UdpTransport> = (1..=NODES).map(bind).collect();
    let peers = addresses(&bound);
    let transports = bound.into_iter().map(|node| node.with_peers(peers.clone()));
    let transports: Vec<UdpTransport> = transports.collect();
    let start = |(id, transport): (u64, &UdpTransport)| {
        let mut config = Config::new(id, 1..=NODES);
        change(&mut config);
        start_node(config, MemoryStorage::new(), transport.clone(), ()).expect("it starts")
    };
    let nodes: Vec<Node> = (1..).zip(&transports).map(start).collect();
    (nodes, transports)
}

/// How often followers have asked. Each question is a status request, and there are no others here.
fn questions(transports: &[UdpTransport]) -> u64 {
    let counters = transports.iter().map(UdpTransport::counters);
    counters.map(|counters| counters.status_requests).sum()
}

/// Runs `work` while every core is busy, with more threads than cores.
fn under_load(work: impl FnOnce()) {
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = DropGuard::new(&over, |over| over.store(true, Ordering::Relaxed));
        let cores = thread::available_parallelism().map_or(2, usize::from);
        for _ in 0..cores * 2 {
            let spin = || {
                while !over.load(Ordering::Relaxed) {
                    hint::spin_loop()
                }
            };
            thread::Builder::new()
                .spawn_scoped(scope, spin)
                .expect("a thread");
        }
        work();
        drop(load);
    });
}

/// Heartbeats are due more often than a busy machine can send them, and no election timeout ends
/// during the test. So only the fast failover could begin a term.
#[test]
fn missed_heartbeats_begin_no_term() {
    let (nodes, transports) = start(|config| {
        config.heartbeat_interval = Duration::from_micros(200);
        config.check_quorum = false;
        if config.id != NodeId(1) {
            config.election_timeout_min = 10 * LONG_TIMEOUT;
            config.election_timeout_max = 20 * LONG_TIMEOUT;
        }
    });
    let leadership = |node: &Node| {
        node.wait_for_leader(LONG_TIMEOUT)
            .expect("a leader in time")
    };
    let before: Vec<Leadership> = nodes.iter().map(leadership).collect();
    let enough = questions(&transports) + QUESTIONS;
    let pre_votes = || -> u64 {
        let followers = nodes[1..].iter();
        followers.map(|node| node.metrics().pre_votes_started).sum()
    };
    under_load(|| {
        let clock = Clock::monotonic();
        let is_undecided = || questions(&transports) < enough && pre_votes() == 0;
        while is_undecided() && clock.now() < Time::ZERO + LONG_TIMEOUT {
            commit_some(&nodes);
        }
    });

    let after: Vec<Leadership> = nodes.iter().map(Node::leadership).collect();
    assert_eq!(after, before, "the terms and leaders of all nodes");
    assert_eq!(pre_votes(), 0, "the pre-votes of the followers");
    assert!(questions(&transports) >= enough, "heartbeats were missed");
}

#[test]
fn a_living_leader_is_never_taken_for_ended() {
    let (nodes, transports) = start(|_| {});
    under_load(|| {
        let mut committed = 0;
        while committed < COMMANDS || (committed < MAX_COMMANDS && questions(&transports) == 0) {
            committed += commit_some(&nodes);
        }
    });

    // The leader may have changed, because all its heartbeats were late. That is no mistake.
    for (id, node) in (1..).zip(&nodes) {
        let metrics = node.metrics();
        assert_eq!(
            metrics.leader_ends_reported, 0,
            "node {id} was notified that its leader has ended, and lost {} leaders",
            metrics.leaders_lost
        );
    }
    for node in nodes {
        node.shutdown().expect("it stops in order");
    }
}
