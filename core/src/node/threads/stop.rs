//! How the threads of a node stop: on request, and after a panic.

use super::NodeThreads;
use crate::Outside;
use crate::node::{Completion, Stopped};

impl NodeThreads {
    /// Stops the node: every loop returns, every wait ends, and every message is ignored. Returns
    /// the earlier reason if the node had already stopped.
    pub fn stop(&self, outside: &mut Outside, why: Stopped) -> Option<Stopped> {
        let (before, work) = self.monitor.enter(outside, "stop", |section| {
            let before = section.stopped().cloned();
            section.stop(why);
            (before, section.take_messages())
        });
        Completion::respond_all(work.told, outside);
        work.events.log(outside, self.id);
        before
    }

    /// Answers the callers that still wait, because the node has stopped. Normally the thread that
    /// stops the node does this. After a panic in a section no thread may be left for it, so every
    /// thread does it when it ends.
    pub(super) fn release_callers(&self, outside: &mut Outside, why: &Stopped) {
        if let Stopped::Broken { .. } = why {
            let monitor = &self.monitor;
            let work = monitor.enter(outside, "let callers go", |section| section.take_messages());
            self.run_effects(outside, work);
        }
    }
}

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

    /// The guarded code has returned.
    pub(super) fn disarm(self) {
        std::mem::forget(self);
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
