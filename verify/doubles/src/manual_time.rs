//! Moves the manual clock of a node that has real threads.
//!
//! If the clock jumps while a thread writes or applies, the node takes that work for hung. If it
//! jumps before a thread has begun, the work gets a later deadline. So the clock moves only while
//! the node *rests*: each of its threads sleeps and was not woken, is held at a
//! [gate](crate::gate), or has ended.
//!
//! Only the [watchdog](crate::watchdog::start_node) observes the threads of a node. For any other
//! node, such as one whose turns the test takes, nothing here waits. Callers are no threads of the
//! node: a test must see that a call in another thread has begun before it moves the clock.

use std::time::Duration;

use biglock::{Node, Outside, Time};

use crate::steps::Steps;

/// Only a thread that hangs is busy for this long.
const LIMIT: Duration = Duration::from_secs(60);

/// Lets the node finish its work, sets its clock to `millis` after the start, and lets it do all
/// that is due then.
///
/// # Panics
/// As [`settle`].
pub fn tick(node: &Node, millis: u64) {
    settle(node);
    let monitor = node.internals().monitor();
    monitor.tick(&mut Outside::claim("time"), Time::from_millis(millis));
    settle(node);
}

/// Waits until the node rests. A message that is on its way may give it new work.
///
/// # Panics
/// If a thread stays busy, or blocks elsewhere than at a gate.
pub fn settle(node: &Node) {
    let busy = Steps::of(node).map_or(Vec::new(), |steps| steps.await_rest(LIMIT));
    assert!(
        busy.is_empty(),
        "the threads {busy:?} do not rest: if the test blocks them, it must use a gate"
    );
}

/// Waits until all nodes of a cluster rest, and have handled each message that they have sent.
///
/// # Panics
/// As [`settle`], and if a message was lost since the nodes started.
pub fn settle_cluster<'a>(nodes: impl IntoIterator<Item = &'a Node>) {
    let nodes = Vec::from_iter(nodes);
    let pause = Duration::from_millis(1);
    for _ in 0..LIMIT.as_millis() / pause.as_millis() {
        // In this order: if the sums are equal, no message was on its way during the other steps.
        let received = nodes.iter().map(|node| node.metrics().messages_received);
        let received: u64 = received.sum();
        // A receiver writes term and vote itself, and its replies count as sent only afterwards.
        let is_written = nodes.iter().all(|node| is_durable(node));
        nodes.iter().for_each(|node| settle(node));
        let sent = nodes.iter().map(|node| node.metrics().messages_sent);
        if is_written && received == sent.sum::<u64>() {
            return;
        }
        // The threads of a transport report no event.
        std::thread::park_timeout(pause);
    }
    panic!("the cluster does not rest: a message is lost, or a write does not end");
}

fn is_durable(node: &Node) -> bool {
    let (monitor, outside) = (node.internals().monitor(), &mut Outside::caller());
    monitor.enter(outside, "inspect", |state| state.raft.is_durable())
}
