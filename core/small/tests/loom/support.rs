//! What the models share, and what they need from the program that runs them.

mod callers;
mod cluster;
mod network;
mod node;
mod properties;
mod threads;
mod watch;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use biglock_lock::Step;
use biglock_raft::{Message, NodeId, Raft};
use biglock_small::State;

pub(crate) use self::callers::Callers;
pub use self::cluster::{AT_REST, NO_SEARCH, SAMPLED};
pub(crate) use self::cluster::{Cluster, MAX_THREADS, NODE_THREADS};
pub(crate) use self::network::{Link, Network};
pub(crate) use self::node::Node;
pub use self::properties::{OUTCOMES, View};
pub use self::watch::POLLS;
pub(crate) use self::watch::SLEEPER;

/// A program for loom.
pub struct Model {
    /// What it shows, as a sentence.
    pub property: &'static str,
    /// What some execution should reach. Otherwise the model has not tested its property.
    pub goals: &'static [&'static str],
    /// The number of nodes.
    pub(crate) size: u64,
    /// Runs in the main thread, whose name is "client". All nodes begin as plain followers.
    pub(crate) body: fn(&mut Cluster),
}

impl Model {
    /// Runs one execution. Loom must not explore yet.
    pub fn execute(&self, checker: Arc<dyn Checker>) {
        let mut cluster = Cluster::new(self.size, checker);
        (self.body)(&mut cluster);
        cluster.shut_down();
    }
}

/// The program that runs a model: `verdict/` for these tests, or `cargo verify`.
pub trait Checker: Send + Sync {
    /// Returns a number below `options`. Each combination of choices gets a search of its own.
    fn choose(&self, options: usize) -> usize;
    /// This execution has reached a goal.
    fn reached(&self, goal: &'static str);
    /// A part of this execution runs in one order only. `limit` states which.
    fn leaves_out(&self, limit: &'static str);
    /// This scenario does not run, because loom has no room for all threads of its nodes.
    fn lacks_threads(&self);
    /// Receives each event before the properties judge it.
    fn record(&self, thread: &'static str, event: Event<'_>);
}

/// What a thread does.
pub enum Event<'a> {
    /// It makes a step in a critical section of a whole node.
    Section {
        /// The node.
        node: NodeId,
        /// The name of the section.
        section: &'static str,
        /// The step.
        step: Step,
        /// The state, if the step shows it.
        state: Option<&'a State>,
    },
    /// It sends a message of a whole node.
    Sends(&'a Message),
    /// It waits for a datagram.
    AwaitsDatagram {
        /// Whether it keeps the lock of its node meanwhile.
        holds_lock: bool,
    },
    /// It receives a datagram, with the message if there is one.
    Receives(Option<&'a Message>),
    /// It creates or changes a plain node, which sends these messages.
    Plain(&'a Raft, &'a [Message]),
    /// It describes the scenario.
    Note(&'static str),
    /// It stalls before its next critical section, while the scenario continues.
    Stalls,
    /// It ends.
    Ends,
}

/// Loom does not see these locks. It runs one thread at a time, and no switch happens inside them.
pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
