//! [`Node`], the handle to a running node. This code runs on the caller's thread, **outside the
//! lock**.
//!
//! Each file covers one topic, such as proposals or reads. It has the `Node` methods for that
//! topic, and the [`NodeThreads`] methods that run their critical sections.

// These modules are not sorted, because rustdoc lists `Node`'s methods in the same order.
pub(super) mod start;

pub(super) mod proposal;

mod read;

pub(super) mod last_repair;
mod leadership;
mod members;
mod reports;
mod shutdown;
mod snapshot;

pub(super) mod futures;
mod operation;
mod unchecked;
pub(super) mod unpolled;

use std::ops::DerefMut;
use std::sync::Arc;

use super::NodeThreads;
use crate::lock::opaque_debug;
use crate::lock::sync::{JoinHandle, JoinHandles};

/// A running node of a cluster.
///
/// All methods can be called from any thread. Most blocking methods have an async counterpart whose
/// name ends in `_async`. Dropping the handle shuts the node down.
pub struct Node {
    shared: Arc<NodeThreads>,
    /// The node's threads that have not been joined yet. The mutex is only held to add or remove a
    /// handle, never while joining.
    joinable: JoinHandles,
    /// False if a model check runs the node's threads. A shutdown then only stops the node.
    owns_threads: bool,
}

opaque_debug!(Node);

impl Node {
    fn joinable(&self) -> impl DerefMut<Target = Vec<JoinHandle>> {
        self.joinable.lock()
    }
}
