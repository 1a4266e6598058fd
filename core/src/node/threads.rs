//! **Outside the lock**: the threads of a node. All loops have the same form: take the lock, wait
//! for work, take the work, release the lock, do the work, and report the result with the lock
//! held.

mod apply;
mod disk;
mod effects;
mod election;
mod leader;
mod receive;
mod snapshot;
mod stop;
pub(super) mod transfer;

use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use super::wiring::TransportWatch;
use super::{NodeState, Stopped, WaiterKind, Work};
use crate::lock::sync::Mutex;
use crate::lock::{Monitor, Section, WaitState, opaque_debug};
use crate::{LogReader, NodeId, Outside, SnapshotStore, ThreadActivity, Time, Transport};

/// Everything that a node's threads share. A transport that also serves clients gets it from
/// [`Inbox::node`](crate::Inbox::node), and uses it to submit client requests without blocking.
///
/// Each thread's loop is a hidden method of this type, and [`Node::start`](crate::Node::start)
/// merely spawns those loops. A model check that runs them therefore tests the production code.
pub struct NodeThreads {
    pub(super) id: NodeId,
    pub(super) monitor: Monitor<NodeState>,
    /// Owns the transport, the store and the reader until the shutdown. Handles and futures may
    /// keep this value for longer.
    owned: std::sync::Mutex<Vec<Box<dyn Send>>>,
    transport: Weak<dyn Transport>,
    /// The number of the last change of the members that the transport received. Locked while the
    /// transport is called; no thread needs it for anything else.
    members_reported: Mutex<u64>,
    /// The store for snapshots, if the storage has one.
    snapshots: Option<Weak<dyn SnapshotStore>>,
    /// The reader for entries that are no longer in memory, if the storage has one.
    log_reader: Option<Weak<dyn LogReader>>,
    pub(super) transport_watch: TransportWatch,
    /// The longest election timeout, for the warnings of a transport.
    pub(super) election_timeout: Option<Duration>,
}

opaque_debug!(NodeThreads);

impl NodeThreads {
    /// The shared state of a node whose threads do not run yet.
    #[doc(hidden)]
    pub fn new(
        monitor: Monitor<NodeState>,
        id: NodeId,
        transport: Arc<dyn Transport>,
    ) -> NodeThreads {
        NodeThreads {
            id,
            monitor,
            transport: Arc::downgrade(&transport),
            owned: std::sync::Mutex::new(vec![Box::new(transport)]),
            members_reported: Mutex::new(0),
            snapshots: None,
            log_reader: None,
            transport_watch: TransportWatch::default(),
            election_timeout: None,
        }
    }

    /// Uses this store for snapshots. The raft state must use it, too.
    #[doc(hidden)]
    pub fn with_snapshot_store(mut self, store: Arc<dyn SnapshotStore>) -> NodeThreads {
        self.snapshots = Some(Arc::downgrade(&store));
        self.owned().push(Box::new(store));
        self
    }

    /// Uses this reader for entries that are no longer in memory. The raft state must use it, too.
    #[doc(hidden)]
    pub fn with_log_reader(mut self, reader: Arc<dyn LogReader>) -> NodeThreads {
        self.log_reader = Some(Arc::downgrade(&reader));
        self.owned().push(Box::new(reader));
        self
    }

    pub(super) fn owned(&self) -> std::sync::MutexGuard<'_, Vec<Box<dyn Send>>> {
        self.owned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls the transport, unless the node is shut down.
    pub(super) fn with_transport<R>(&self, call: impl FnOnce(&dyn Transport) -> R) -> Option<R> {
        self.transport.upgrade().map(|transport| call(&*transport))
    }

    pub(crate) fn snapshot_store(&self) -> Option<Arc<dyn SnapshotStore>> {
        self.snapshots.as_ref()?.upgrade()
    }

    /// The node's lock and condition variables. Use it to advance a [manual
    /// clock](crate::Clock::manual), or for model checking.
    pub fn monitor(&self) -> &Monitor<NodeState> {
        &self.monitor
    }

    /// The activity of each thread.
    pub fn threads(&self) -> Vec<ThreadActivity> {
        self.monitor.threads()
    }

    /// Runs `turn` until the node stops.
    fn run_loop(
        &self,
        outside: &mut Outside,
        mut turn: impl FnMut(&mut Outside) -> Result<(), Stopped>,
    ) {
        loop {
            if let Err(why) = turn(outside) {
                return self.release_callers(outside, &why);
            }
        }
    }

    /// Runs a critical section that does not wait, and then its work without the lock. `body`
    /// receives the time of the section.
    #[track_caller]
    pub(super) fn run_section<R>(
        &self,
        outside: &mut Outside,
        name: &'static str,
        body: impl FnOnce(&mut Section<'_, NodeState>, Time) -> R,
    ) -> R {
        let mut work = Work::default();
        let result = self.monitor.enter(outside, name, |section| {
            let result = body(section, section.now());
            section.take_work_into(&mut work);
            result
        });
        self.run_effects_with(outside, &mut work, &mut |_| ());
        result
    }
}

/// The wait of a node's threads.
trait WaitOrStop {
    /// Waits until `predicate` is ready or the node stops.
    fn wait_or_stop(
        &mut self,
        waiter: WaiterKind,
        what: &'static str,
        predicate: impl Fn(&NodeState, Time) -> WaitState<()> + Clone + Send + Sync + 'static,
    ) -> Result<(), Stopped>;
}

impl WaitOrStop for Section<'_, NodeState> {
    #[track_caller]
    fn wait_or_stop(
        &mut self,
        waiter: WaiterKind,
        what: &'static str,
        predicate: impl Fn(&NodeState, Time) -> WaitState<()> + Clone + Send + Sync + 'static,
    ) -> Result<(), Stopped> {
        self.wait_checked(waiter, what, move |state, now| match state.stopped() {
            Some(why) => WaitState::Ready(Err(why.clone())),
            None => match predicate(state, now) {
                WaitState::Ready(()) => WaitState::Ready(Ok(())),
                WaitState::NotBefore(time) => WaitState::NotBefore(time),
            },
        })
    }
}
