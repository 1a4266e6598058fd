//! Stops the node, and tracks the cleanup that follows in a shutdown.
//!
//! The cleanup joins the threads, saves the data of lost files, and closes the storage. The process
//! must not exit before that, so callers that wait for the node's end are held until it is done.

use super::NodeState;
use crate::node::{Completion, Stopped};

/// The progress of the cleanup, which only the first call of `Node::shutdown` runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cleanup {
    NotBegun,
    Running,
    Done,
}

impl NodeState {
    /// The reason why the node stopped, if it has.
    pub fn stopped(&self) -> Option<&Stopped> {
        self.stopped.as_ref()
    }

    pub(in crate::node) fn check_running(&self) -> Result<(), Stopped> {
        self.stopped.clone().map_or(Ok(()), Err)
    }

    /// Stops the node and fails all waiting callers, except those that wait for a running cleanup.
    /// If the node had already stopped, the original reason is kept.
    #[cold]
    pub fn stop(&mut self, why: Stopped) {
        let why = self.stopped.get_or_insert(why).clone();
        self.pending.stop(&why);
        for caller in self.watches.take_all(self.cleanup) {
            let stopped = Err(why.clone());
            self.pending.add_result(Completion::Seen(caller, stopped));
        }
    }

    /// Returns true if the caller is the first, and so must clean up and call `end_cleanup`.
    pub(in crate::node) fn begin_cleanup(&mut self) -> bool {
        let is_first = self.cleanup == Cleanup::NotBegun;
        if is_first {
            self.cleanup = Cleanup::Running;
        }
        is_first
    }

    /// Releases the callers that wait for the cleanup. If it has failed, `why` is its error, which
    /// becomes the reason for the stop unless the node had failed before.
    pub(in crate::node) fn end_cleanup(&mut self, why: Stopped) {
        self.cleanup = Cleanup::Done;
        self.stopped.take_if(|why| matches!(why, Stopped::Shutdown));
        self.stop(why);
    }
}
