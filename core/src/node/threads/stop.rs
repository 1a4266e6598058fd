//! A guard for the code that a node calls without the lock.

use super::{NodeThreads, Stopped};
use crate::Outside;

/// Stops the node if the storage, the transport or the state machine panics. The thread is lost
/// then, perhaps together with the storage. Without this, the node would seem to run and do
/// nothing.
pub(super) struct StopOnPanic<'a> {
    node: &'a NodeThreads,
    thread: &'static str,
}

impl StopOnPanic<'_> {
    pub(super) fn of<'a>(node: &'a NodeThreads, outside: &Outside) -> StopOnPanic<'a> {
        let thread = outside.thread();
        StopOnPanic { node, thread }
    }
}

impl Drop for StopOnPanic<'_> {
    fn drop(&mut self) {
        // The permission of the thread is borrowed by the code that panicked. No lock is held here.
        let mut outside = Outside::caller();
        let thread = self.thread;
        self.node.stop(&mut outside, Stopped::Panicked { thread });
    }
}
