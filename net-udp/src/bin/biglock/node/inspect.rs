//! Diagnosis of a node that makes no progress: thread states on SIGQUIT, and the deadlock detector.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use biglock::Node;
use biglock_udp::UdpTransport;
use tracing::Level;

use crate::logging::stderr::print_stderr;

/// How long to wait for the node's lock before reporting the status as unknown.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Prints diagnostics about the node when the process receives SIGQUIT.
#[derive(Default)]
pub struct Inspector {
    /// The helper thread that reads the node's status. It may still be blocked on the node's lock.
    asking: Option<JoinHandle<()>>,
}

impl Inspector {
    /// Prints what each thread is waiting for, which works even if the node's lock is stuck. Also
    /// prints the node's status if the lock can be acquired in time.
    pub fn inspect(&mut self, node: &Arc<Node>, transport: &UdpTransport) {
        print_stderr(Level::WARN, format_args!("the node's threads:"));
        for doing in node.threads() {
            print_stderr(
                Level::WARN,
                format_args!("  {:<10} {}", doing.thread, doing.activity),
            );
        }
        match self.status(node) {
            Some(status) => print_stderr(Level::WARN, format_args!("status: {status}")),
            None => print_stderr(
                Level::WARN,
                format_args!(
                    "status: unknown, because the lock was not available within {TIMEOUT:?}; \
                 see `holds the lock` above"
                ),
            ),
        }
        print_stderr(
            Level::WARN,
            format_args!("datagrams: {}", transport.counters()),
        );
    }

    /// Reads the node's status on a helper thread, so that a stuck lock cannot block the caller.
    /// Returns `None` on timeout, or if the previous helper thread is still blocked.
    fn status(&mut self, node: &Arc<Node>) -> Option<String> {
        if self
            .asking
            .as_ref()
            .is_some_and(|thread| !thread.is_finished())
        {
            return None;
        }
        let (answer, answered) = crossbeam_channel::bounded(1);
        let node = node.clone();
        let thread = thread::Builder::new()
            .name("inspector".into())
            .spawn(move || {
                let _ = answer.send(node.status().to_string());
            });
        self.asking = thread.ok();
        let status = answered.recv_timeout(TIMEOUT).ok()?;
        self.finish();
        Some(status)
    }

    /// Waits for the thread that reads the status, if there is one, so that it no longer holds a
    /// handle to the node.
    pub fn finish(&mut self) {
        if let Some(thread) = self.asking.take() {
            let _ = thread.join();
        }
    }
}

/// Checks once a second for threads that wait for each other's locks, and prints them.
#[cfg(feature = "deadlock-detection")]
pub fn watch_for_deadlocks() -> anyhow::Result<()> {
    use anyhow::Context;
    thread::Builder::new()
        .name("deadlocks".into())
        .spawn(|| {
            for _ in crossbeam_channel::tick(Duration::from_secs(1)) {
                for cycle in biglock::lock::find_deadlocks() {
                    print_stderr(
                        Level::ERROR,
                        format_args!("deadlock: these threads wait for each other\n{cycle}"),
                    );
                }
            }
        })
        .context("cannot start a thread for the deadlock detector")?;
    Ok(())
}

/// Fails with instructions for building the binary with the deadlock detector.
#[cfg(not(feature = "deadlock-detection"))]
pub fn watch_for_deadlocks() -> anyhow::Result<()> {
    anyhow::bail!(
        "--deadlock-detection: this build has no deadlock detector, because it slows down every \
         lock: rebuild with `cargo build -p biglock-udp --features deadlock-detection`"
    )
}

#[cfg(all(test, feature = "deadlock-detection"))]
mod tests;
