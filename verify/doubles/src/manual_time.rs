//! Advances the manual clock of a node without racing against the node's threads.
//!
//! If the clock jumps while a thread is writing or applying, the node considers that work hung. If
//! it jumps before the work has begun, the work gets a later deadline than the test expects. So the
//! clock advances only while the node *rests*: each of its threads is asleep with no wake-up
//! pending, is blocked at a [gate](crate::gate), or has exited.
//!
//! This works only for nodes started through the [watchdog](crate::watchdog::start_node), which
//! observes their threads. For any other node, such as one that the test steps by hand, these
//! functions do not wait. They do not wait for the node's callers either, so a test must make sure
//! that a call on another thread has begun before it advances the clock.

use std::time::Duration;

use biglock::{Node, Outside, Time};

use crate::steps::Steps;

/// How long to wait for a node to become idle. A thread that is busy for longer is considered hung.
const LIMIT: Duration = Duration::from_secs(60);

/// Waits until the node is idle, sets its clock to `millis` milliseconds after the start, and waits
/// until it has finished all the work that became due.
///
/// # Panics
/// As [`settle`].
pub fn tick(node: &Node, millis: u64) {
    settle(node);
    let monitor = node.internals().monitor();
    monitor.tick(&mut Outside::claim("time"), Time::from_millis(millis));
    settle(node);
}

/// Waits until all of the node's threads are idle. A message in transit may still wake them later.
///
/// # Panics
/// If a thread is still busy after 60 seconds. A thread that the test has blocked counts as busy,
/// unless it waits at a `Gate` (this crate's primitive for pausing a thread).
pub fn settle(node: &Node) {
    let busy = Steps::of(node).map_or(Vec::new(), |steps| steps.await_rest(LIMIT));
    assert!(
        busy.is_empty(),
        "the threads {busy:?} do not rest: if the test blocks them, it must use a gate"
    );
}

/// Waits until all nodes of a cluster are idle, and every message sent has been handled.
///
/// # Panics
/// In the same cases as [`settle`]. Also panics if any message has been lost since the nodes
/// started, because the counts of sent and received messages then never match.
pub fn settle_cluster<'a>(nodes: impl IntoIterator<Item = &'a Node>) {
    let nodes = Vec::from_iter(nodes);
    let pause = Duration::from_millis(1);
    for _ in 0..LIMIT.as_millis() / pause.as_millis() {
        // Read the received counts first and the sent counts last. If the totals are then equal, no
        // message was in transit during the checks in between.
        let received = nodes.iter().map(|node| node.metrics().messages_received);
        let received: u64 = received.sum();
        // A transport's receiving thread may still be writing the term and vote, and `settle` does
        // not track that thread. Replies count as sent only after the write, so also require that
        // each node's state is durable.
        let is_written = nodes.iter().all(|node| is_durable(node));
        nodes.iter().for_each(|node| settle(node));
        let sent = nodes.iter().map(|node| node.metrics().messages_sent);
        if is_written && received == sent.sum::<u64>() {
            return;
        }
        // Poll, because a transport's threads do not signal when they are done.
        std::thread::park_timeout(pause);
    }
    panic!("the cluster does not rest: a message is lost, or a write does not end");
}

fn is_durable(node: &Node) -> bool {
    let (monitor, outside) = (node.internals().monitor(), &mut Outside::caller());
    monitor.enter(outside, "inspect", |state| state.raft.is_durable())
}
