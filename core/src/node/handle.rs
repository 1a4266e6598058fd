//! **Outside the lock**, in the threads of the user: [`Node`], the handle of a running node.
//!
//! Each file has the methods of `Node` for one topic, and the methods of [`NodeThreads`] that enter
//! the critical sections for them.

// rustdoc lists the methods in this order.
pub(super) mod start;

pub(super) mod proposal;

mod read;

mod leadership;
mod members;
mod reports;
mod shutdown;
mod snapshot;

mod futures;
mod operation;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::NodeThreads;
use crate::lock::opaque_debug;
use crate::lock::sync::JoinHandle;

/// A running node of a cluster.
///
/// All methods can be called from any thread. Blocking methods have an async counterpart whose name
/// ends in `_async`. Dropping the handle shuts the node down.
pub struct Node {
    shared: Arc<NodeThreads>,
    /// The threads that are not yet joined. Locked only to add or remove one.
    joinable: Mutex<Vec<JoinHandle>>,
}

opaque_debug!(Node);

impl Node {
    fn joinable(&self) -> MutexGuard<'_, Vec<JoinHandle>> {
        self.joinable.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
