//! The calls of a node for async code, with an executor.

#[allow(dead_code, reason = "its `main` serves more requests")]
#[path = "../../examples/async_tokio.rs"]
mod example;

use biglock_doubles::watchdog;

#[test]
fn many_requests_at_once_are_served_by_two_threads() {
    let servers = example::start().expect("the nodes start");
    for at in 0..servers.len() {
        let name = format!("node {}", at + 1);
        watchdog::watch(&name, &servers, move |servers| servers[at].node.threads());
    }
    let served = example::serve(servers, 300);
    assert_eq!(served.expect("every reply is correct"), 300);
}
