//! A follower whose storage has no identity returns without its log.

use biglock::raft::{AppendResult, Body, Conflict, HeartbeatRound, Mismatch};
use biglock::{MemoryStorage, NodeId, Time};

use crate::harness::{Bench, append, bench, leader_of_three, matched};
use crate::log::Lines;

/// At `now`, node 2 refuses a request of the time `sent`, because its log is empty. Returns the
/// number of warnings.
fn refuse(bench: &Bench, sent: u64, now: u64) -> usize {
    let beat = HeartbeatRound {
        round: 1,
        sent: Time::from_millis(sent),
    };
    let answer = AppendResult::Conflict(Conflict {
        prev: 1,
        term: None,
        first: 1,
    });
    bench.tick(now);
    let lines = Lines::of(|| bench.deliver(2, 1, Body::AppendReply { beat, answer }));
    lines
        .iter()
        .filter(|line| line.contains("node 2 has returned without"))
        .count()
}

/// The match, the lag and the mismatch of node 2.
fn shown(bench: &Bench) -> (u64, u64, Option<Mismatch>) {
    let (status, id) = (bench.node.status(), NodeId(2));
    let follower = status.details.followers[&id];
    (
        follower.matched,
        follower.lag,
        status.mismatches.get(&id).copied(),
    )
}

#[test]
fn the_loss_is_logged_once_and_shown_until_the_log_is_back() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    assert_eq!(
        [330, 360, 390].map(|now| refuse(&bench, now, now)),
        [0, 1, 0]
    );
    assert_eq!(shown(&bench), (1, 1, Some(Mismatch::OtherLost)));
    bench.deliver(2, 1, matched(1));
    assert_eq!(shown(&bench), (1, 0, None));
}

#[test]
fn a_follower_says_that_its_leader_leaves_it_empty() {
    let follower = bench(3);
    let shown = || follower.node.status().mismatches.get(&NodeId(2)).copied();
    follower.deliver(2, 1, append(5, 1, &[], 5));
    assert_eq!(shown(), None);
    for now in (100..=3000).step_by(100) {
        follower.tick(now);
        follower.deliver(2, 1, append(5, 1, &[], 5));
    }
    assert_eq!(shown(), Some(Mismatch::ThisEmpty));
    follower.deliver(2, 1, append(0, 0, &[1], 0));
    assert_eq!(shown(), None);
}

#[test]
fn delayed_refusals_show_no_loss() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    assert_eq!([300, 330, 360].map(|now| refuse(&bench, 300, now)), [0; 3]);
    assert_eq!(shown(&bench), (1, 0, None));
}
