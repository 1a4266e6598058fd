//! The disk thread, which writes log entries so that other threads do not wait for an fsync.

use super::{NodeThreads, WaitOrStop};
use crate::Outside;
use crate::lock::WaitState;
use crate::node::{Stopped, WaiterKind};

impl NodeThreads {
    /// The **disk thread**: writes everything that is not yet durable in one batch. Entries that
    /// arrive during a write share the next fsync (group commit). Returns when the node stops.
    #[doc(hidden)]
    pub fn disk_loop(&self, outside: &mut Outside) {
        self.run_loop(outside, |outside| self.disk_iteration(outside));
    }

    /// One iteration of the disk thread: waits until there is something to write, and writes until
    /// nothing is left.
    ///
    /// # Errors
    /// If the node stopped.
    #[doc(hidden)]
    pub fn disk_iteration(&self, outside: &mut Outside) -> Result<(), Stopped> {
        let monitor = &self.monitor;
        let work = monitor.enter(outside, "take what to write", |section| {
            section.wait_or_stop(WaiterKind::Disk, "something to write", |state, _| {
                WaitState::ready_if(state.has_write(), None)
            })?;
            let now = section.now();
            Ok(section.take_disk_work(now))
        })?;
        self.run_effects(outside, work);
        Ok(())
    }
}
