//! The calls of a node for async code, with an executor.

#[allow(dead_code, reason = "its `main` serves more requests")]
#[path = "../../examples/async_tokio.rs"]
mod example;

use biglock::ReadError;
use biglock_doubles::watchdog;

/// The example runs on the clock of the machine, so a read fails if its node gets no processor for
/// a second. Only that is a reason to begin again. `clusters.rs` has the same calls with clocks
/// that stand still, where no read may fail.
#[test]
fn many_requests_at_once_are_served_by_two_threads() {
    for _ in 0..10 {
        let servers = example::start().expect("the nodes start");
        for at in 0..servers.len() {
            let name = format!("node {}", at + 1);
            watchdog::watch(&name, &servers, move |servers| servers[at].node.threads());
        }
        match example::serve(servers, 300) {
            Err(why) if matches!(why.downcast_ref(), Some(ReadError::NoLeader)) => {}
            served => return assert_eq!(served.expect("every reply is correct"), 300),
        }
    }
    panic!("a read has timed out in each attempt");
}
