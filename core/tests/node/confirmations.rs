//! Confirmations of the leadership.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use biglock::raft::{AppendResult, Body};
use biglock::{ConfirmError, MemoryStorage, NodeId, Stopped, Term};

use crate::harness::{
    Bench, Keeper, Release, TIMEOUT, append, begin, bench, bench_with, ends, heartbeat,
    leader_of_three, matched,
};

fn poll<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    Pin::new(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// The reply to the latest message that the leader has sent, from a log that ends at `index`.
fn latest_reply(bench: &Bench, index: u64) -> Body {
    let rounds = bench.sent.try_iter().filter_map(|sent| match sent.body {
        Body::AppendEntries { beat, .. } => Some(beat),
        _ => None,
    });
    let beat = rounds.max().expect("a round has begun");
    let answer = AppendResult::Matched(index);
    Body::AppendReply { beat, answer }
}

#[test]
fn only_a_round_that_begins_after_the_call_confirms_it() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let mut first = bench.node.confirm_leadership_async().started();
    let reply = latest_reply(&bench, 1);
    let mut second = bench.node.confirm_leadership_async().started();
    assert!(poll(&mut first).is_pending());
    bench.deliver(2, 1, reply.clone());
    assert!(matches!(poll(&mut first), Poll::Ready(Ok(Term(1)))));
    bench.deliver(3, 1, reply);
    assert!(poll(&mut second).is_pending());
    bench.deliver(3, 1, latest_reply(&bench, 1));
    assert!(matches!(poll(&mut second), Poll::Ready(Ok(Term(1)))));
    assert_eq!(bench.node.status().last_log.index, 1, "nothing is written");
}

#[test]
fn a_follower_names_the_leader() {
    let bench = bench(3);
    bench.deliver(2, 1, heartbeat());
    let refused = bench.node.confirm_leadership().unwrap_err();
    let leader = Some(NodeId(2));
    assert!(matches!(refused, ConfirmError::NotLeader { leader: it } if it == leader));
}

#[test]
fn a_deposed_leader_passes_a_read_barrier_but_is_not_confirmed() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    assert!(bench.node.is_leader());
    let mut confirmation = bench.node.confirm_leadership_async().started();
    let node = bench.node.clone();
    let barrier = begin("a read barrier", move || node.read_barrier());
    bench.until_left("read");
    bench.deliver(3, 2, append(1, 1, &[2], 2));
    let failed = poll(&mut confirmation);
    assert!(matches!(
        failed,
        Poll::Ready(Err(ConfirmError::Unconfirmed))
    ));
    bench.tick(340);
    let read = loop {
        if let Body::ReadIndex { read } = bench.next_sent().body {
            break read;
        }
    };
    let index = Some(2);
    bench.deliver(3, 2, Body::ReadIndexReply { read, index });
    barrier.result().expect("the next leader answers a read");
}

#[test]
fn a_lease_confirms_nothing_and_serves_reads_again_afterwards() {
    let bench = bench_with(3, MemoryStorage::new(), |config| {
        config.pre_vote = false;
        config.lease = Some(Duration::from_millis(100));
    });
    bench.elect();
    for id in [2, 3] {
        bench.deliver(id, 1, matched(1));
    }
    let mut confirmation = bench.node.confirm_leadership_async().started();
    bench.deliver(2, 1, latest_reply(&bench, 1));
    assert!(matches!(poll(&mut confirmation), Poll::Ready(Ok(_))));
    let is_leased = || poll(&mut bench.node.read_barrier_async().started()).is_ready();
    assert!(is_leased());
    let mut confirmation = bench.node.confirm_leadership_async().started();
    assert!(poll(&mut confirmation).is_pending());
    bench.deliver(3, 1, latest_reply(&bench, 1));
    assert!(matches!(poll(&mut confirmation), Poll::Ready(Ok(_))));
    assert!(is_leased());
}

#[test]
fn a_confirmation_waits_for_the_state_machine() {
    let (keeper, kept, applying, go) = Keeper::blocking();
    let bench = leader_of_three(MemoryStorage::new(), keeper);
    let proposal = bench.node.propose("step 1").unwrap();
    bench.deliver(2, 1, matched(proposal.index()));
    applying.recv_timeout(TIMEOUT).unwrap();
    let mut confirmation = bench.node.confirm_leadership_async().started();
    bench.deliver(2, 1, latest_reply(&bench, 2));
    assert!(poll(&mut confirmation).is_pending());
    go.send(Release::Done);
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let token = ends("a confirmation", || runtime.unwrap().block_on(confirmation));
    assert_eq!((token.unwrap(), kept.all().len()), (Term(1), 1));
}

#[test]
fn a_confirmation_ends_without_a_majority() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let node = bench.node.clone();
    let call = begin("a confirmation", move || node.confirm_leadership());
    bench.until_left("confirm the leadership");
    bench.tick(1300);
    assert!(matches!(call.result(), Err(ConfirmError::Unconfirmed)));
    assert!(bench.node.is_leader(), "it has no check-quorum");
}

#[test]
fn confirmations_are_limited_and_end_with_the_node() {
    let bench = bench_with(3, MemoryStorage::new(), |config| {
        config.pre_vote = false;
        config.max_pending_reads = 1;
    });
    bench.elect();
    let mut waiting = bench.node.confirm_leadership_async().started();
    let second = bench.node.confirm_leadership();
    assert!(matches!(second, Err(ConfirmError::Busy)));
    drop(bench);
    let ended = poll(&mut waiting);
    assert!(matches!(
        ended,
        Poll::Ready(Err(ConfirmError::Stopped(Stopped::Shutdown)))
    ));
}
