//! Tracks whether the current thread is running code on behalf of a node, such as a callback.
//!
//! A shutdown joins the threads of the node and of its transport. User code on those threads must
//! therefore not wait for the end of a shutdown. The node cannot tell which threads belong to a
//! transport, so it marks each thread for as long as it may call user code.

use std::cell::Cell;

crate::lock::sync::thread_local! {
    #[allow(clippy::missing_const_for_thread_local, reason = "loom's macro has no such form")]
    static IS_IN_NODE: Cell<bool> = Cell::new(false);
}

/// Marks the current thread until this value is dropped.
pub(in crate::node) struct InNode {
    was_marked: bool,
}

impl InNode {
    pub(in crate::node) fn enter() -> InNode {
        let was_marked = IS_IN_NODE.with(|mark| mark.replace(true));
        InNode { was_marked }
    }

    /// Whether some node has called the code that is now running on this thread.
    pub(in crate::node) fn is_current_thread() -> bool {
        IS_IN_NODE.with(Cell::get)
    }
}

impl Drop for InNode {
    fn drop(&mut self) {
        IS_IN_NODE.with(|mark| mark.set(self.was_marked));
    }
}
