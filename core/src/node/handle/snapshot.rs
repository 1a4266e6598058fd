//! Taking a snapshot at the user's request, rather than when the log has grown large.

use super::Node;
use super::operation::Operation;
use crate::node::{NodeThreads, Responder, SnapshotTaken, Stopped};
use crate::{Outside, Position};

impl Node {
    /// Takes a snapshot of the state machine now, regardless of
    /// [`Config::snapshot_after_bytes`](crate::Config::snapshot_after_bytes), and compacts the log.
    /// Returns the last entry that the snapshot contains, once the snapshot is durable.
    ///
    /// If nothing was applied since the latest snapshot, returns that snapshot's position. A
    /// [joining](crate::Config::joining) node that does not know the members of its cluster yet
    /// takes no snapshot. If the disk hangs, so does this call.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use biglock::{kv::{Command, KvStore}, *};
    /// # let (network, store) = (LocalNetwork::new(), KvStore::new());
    /// # let (config, storage) = (Config::new(1, [1]), MemoryStorage::new());
    /// # let node = Node::start(config, storage, network.transport(1), store.clone())?;
    /// # node.wait_for_leader(Duration::from_secs(10))?;
    /// node.propose(Command::put("fruit", "apple"))?.wait()?;
    /// let last = node.snapshot()?;
    /// assert_eq!(node.status().last_snapshot, last);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// If the node stops. If the snapshot runs out of disk space, or a typed state does not survive
    /// encoding, the error is [`Stopped::SnapshotAbandoned`] and the node keeps running. It waits
    /// at least one election timeout before another attempt.
    pub fn snapshot(&self) -> Result<Position, Stopped> {
        let mut outside = Outside::caller();
        self.shared.begin_snapshot(&mut outside).wait(&outside)
    }
}

impl NodeThreads {
    /// Requests a snapshot.
    ///
    /// # Errors
    /// If the node has stopped. In that case, `caller` receives nothing.
    pub fn snapshot(
        &self,
        outside: &mut Outside,
        caller: Responder<SnapshotTaken>,
    ) -> Result<(), Stopped> {
        self.run_section(outside, "ask for a snapshot", |state, _| {
            state.want_snapshot(caller)
        })
    }

    pub(crate) fn begin_snapshot(
        &self,
        outside: &mut Outside,
    ) -> Operation<SnapshotTaken, SnapshotTaken> {
        let (caller, receiver) = Responder::promise();
        let begun = self.snapshot(outside, caller).map(|()| receiver);
        Operation::new(begun, |taken| taken.unwrap_or(Err(Stopped::Shutdown)))
    }
}
