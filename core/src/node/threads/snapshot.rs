//! The snapshot thread. It runs only if the storage has a [`SnapshotStore`](crate::SnapshotStore).

use std::io::{self, Write};

use super::stop::StopOnPanic;
use super::{NodeThreads, WaitOrStop};
use crate::lock::WaitState;
use crate::node::work::snapshot_data::stored_length;
use crate::node::{Stopped, WaiterKind};
use crate::{Outside, StorageError};

/// The snapshot thread checks whether the node has stopped each time it has written this many
/// bytes.
const MAX_UNCHECKED_BYTES: usize = 4 << 20;

impl NodeThreads {
    /// The **snapshot thread**: writes the state captured by `StateMachine::freeze` to a snapshot
    /// file. Returns when the node stops.
    #[doc(hidden)]
    pub fn snapshot_loop(&self, outside: &mut Outside) {
        self.run_loop(outside, |outside| self.snapshot_iteration(outside));
    }

    /// One iteration of the snapshot thread: waits for a frozen state, and writes it.
    ///
    /// # Errors
    /// If the node stopped.
    #[doc(hidden)]
    pub fn snapshot_iteration(&self, outside: &mut Outside) -> Result<(), Stopped> {
        let monitor = &self.monitor;
        let (frozen, is_repair, current) =
            monitor.enter(outside, "take a frozen state", |section| {
                section.wait_or_stop(WaiterKind::Snapshot, "a frozen state", |state, _| {
                    WaitState::ready_if(state.has_frozen(), None)
                })?;
                let current = section.raft.snapshot().map(|snapshot| snapshot.last);
                Ok((section.take_frozen(), section.is_repairing(), current))
            })?;
        let (Some(mut frozen), Some(store)) = (frozen, self.snapshot_store()) else {
            return Ok(());
        };
        let guard = StopOnPanic::of(self, outside);
        let head = frozen.head.clone();
        let mut written = store.save(&head, &mut |output| {
            frozen.write_to(&mut UntilStopped {
                output,
                node: self,
                outside,
                unchecked: 0,
            })
        });
        if is_repair {
            // Whatever has deleted the other files may have deleted this one too. Recording a
            // missing snapshot in the log would stop the node.
            written = written.and_then(|length| store.open(head.last).map(|_| length));
            // The node survives this failure, so no restart will delete what it has left behind.
            // A save that ran out of space has left nothing, and the current snapshot's own file
            // may have been put back meanwhile.
            let is_kept = |why: &StorageError| why.lacks_space() && current == Some(head.last);
            if written.as_ref().is_err_and(|why| !is_kept(why)) {
                store.discard_unrecorded(head.last);
            }
        }
        let written = written.map(|length| (length, stored_length(&*store, head.last, length)));
        let (written, failure) = (written.map_err(|why| frozen.explain(why)), frozen.failure());
        // Freeing a large state is slow, so do it here, where it delays no other thread.
        drop(frozen);
        guard.disarm();
        self.run_section(outside, "finish a snapshot", |state, now| {
            if let Some(failure) = failure {
                return state.fail_snapshot(now, failure);
            }
            let written = written
                .map(|(length, stored)| state.choose_snapshot_length(head.last, length, stored));
            state.finish_snapshot(now, head, written);
        });
        Ok(())
    }
}

/// A writer that fails once the node has stopped, to abort a snapshot in progress. A stopped node
/// would never record the snapshot in its log, so finishing it would be wasted work.
struct UntilStopped<'a> {
    output: &'a mut dyn Write,
    node: &'a NodeThreads,
    outside: &'a mut Outside,
    /// The number of bytes written since the last check that the node is still running.
    unchecked: usize,
}

impl Write for UntilStopped<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.unchecked >= MAX_UNCHECKED_BYTES {
            self.unchecked = 0;
            let monitor = &self.node.monitor;
            monitor
                .enter(self.outside, "continue a snapshot", |state| {
                    state.check_running()
                })
                .map_err(|_| io::Error::other("the node has stopped"))?;
        }
        let written = self.output.write(data)?;
        self.unchecked += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
