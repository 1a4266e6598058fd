//! Blocks a receiving thread. To its peers, the node then looks like a frozen process or a machine
//! without power: its connections stay open, but nothing reads from them.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};

#[derive(Default)]
pub(super) struct Stall {
    /// The thread that runs the check, or `None` if there is no stall.
    sender: Mutex<Option<ThreadId>>,
    ended: Condvar,
}

impl Stall {
    pub(super) fn begin(&self) {
        *self.sender() = Some(thread::current().id());
    }

    pub(super) fn end(&self) {
        *self.sender() = None;
        self.ended.notify_all();
    }

    /// Blocks until the stall ends. It never blocks the thread that began the stall, because an
    /// in-process transport may deliver messages on the sending thread.
    pub(super) fn wait(&self) {
        let own = thread::current().id();
        let blocks = |sender: &mut Option<ThreadId>| sender.is_some_and(|sender| sender != own);
        drop(self.ended.wait_while(self.sender(), blocks));
    }

    fn sender(&self) -> MutexGuard<'_, Option<ThreadId>> {
        self.sender.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
