//! The interface through which the failover benchmarks control a Biglock or etcd cluster. Nodes are
//! indexed from 0.

use biglock_launcher::Process;

use super::history::{Election, Leader};

/// Writes one value, and returns whether the cluster acknowledged it.
pub(super) type Write = Box<dyn FnMut() -> bool + Send>;

pub(super) trait Cluster {
    /// Creates a client that writes values of this length.
    fn client(&self, bytes: usize) -> Result<Write, String>;

    /// Returns the leader that all nodes agree on, if any. May wait up to one heartbeat interval.
    ///
    /// If `failed` is given, that node's view is ignored, and the leader must be a different node
    /// in a later term.
    fn leader(&mut self, failed: Option<Leader>) -> Result<Option<Leader>, String>;

    /// Returns the election that replaced the `failed` leader, if the nodes have reported it. etcd
    /// nodes never report elections.
    fn election(&self, failed: Leader) -> Option<Election>;

    /// The process of a node.
    fn process(&mut self, node: usize) -> &mut Process;

    /// Stops a node's process, and starts a new process on the same data directory.
    fn restart(&mut self, node: usize) -> Result<(), String>;

    /// Performs a membership change: makes `node` a voter again if `is_member` is true, and
    /// removes it from the voters otherwise.
    fn set_member(&mut self, node: usize, is_member: bool) -> Result<(), String>;
}
