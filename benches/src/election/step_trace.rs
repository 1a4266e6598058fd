//! Records every step of every thread with its time.
//!
//! Recording costs time, so the `elections` benchmark does not use it.

use std::sync::{Arc, Mutex, PoisonError};

use biglock::lock::{Observer, Step};
use biglock::node::NodeState;
use biglock::raft::RoleKind;
use biglock::{
    Batch, Inbox, LogReader, Members, Message, Outside, SnapshotStore, Storage, StorageError,
    Stored, Transport, TransportError,
};

use crate::election::progress::ProgressObserver;
use crate::support::stopwatch::{Moment, now};

/// One step.
#[derive(Clone, Debug)]
pub struct TracedStep {
    /// The time of the step.
    pub at: Moment,
    /// The index of the node.
    pub node: usize,
    /// The kind of step.
    pub event: Event,
}

/// The kind of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A thread requests the lock for the critical section of this name.
    Wants(&'static str),
    /// A thread acquired the lock for this section, at its start or after a wait inside it.
    Has(&'static str),
    /// A thread leaves this section, with the node in this state.
    Left(&'static str, Standing),
    /// Messages are passed to the transport. This is the kind of the first.
    Sends(&'static str),
    /// A write begins.
    Writes,
    /// A write is durable.
    Written,
}

/// The part of a node's state that an election changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The role.
    pub role: RoleKind,
    /// The nodes that granted their vote, one bit each.
    pub granted: u64,
    /// Whether the node knows a leader.
    pub led: bool,
}

/// The steps of all nodes of a cluster.
#[derive(Clone, Default)]
pub struct Trace(Arc<Mutex<Vec<TracedStep>>>);

impl Trace {
    /// Removes and returns the recorded steps, ordered by time.
    pub fn take(&self) -> Vec<TracedStep> {
        let mut steps = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        steps.sort_by_key(|step| step.at);
        steps
    }

    /// Wraps an observer, transport or storage of this node so that its steps are recorded.
    pub fn on<T>(&self, node: usize, inner: T) -> Traced<T> {
        let trace = self.clone();
        Traced { inner, node, trace }
    }

    fn record(&self, node: usize, event: Event) {
        let at = now();
        let mut steps = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        steps.push(TracedStep { at, node, event });
    }
}

/// An observer, transport or storage whose steps are recorded.
pub struct Traced<T> {
    inner: T,
    node: usize,
    trace: Trace,
}

impl<T> Traced<T> {
    fn record(&self, event: Event) {
        self.trace.record(self.node, event);
    }
}

impl Observer<NodeState> for Traced<ProgressObserver> {
    fn observe(
        &self,
        thread: &'static str,
        section: &'static str,
        step: Step,
        state: Option<&NodeState>,
    ) {
        match (step, state) {
            (Step::Wants, _) => self.record(Event::Wants(section)),
            (Step::Entered | Step::Woke, _) => self.record(Event::Has(section)),
            (Step::Left(_), Some(state)) => self.record(Event::Left(section, Standing::of(state))),
            _ => {}
        }
        self.inner.observe(thread, section, step, state);
    }
}

impl Standing {
    fn of(state: &NodeState) -> Standing {
        let raft = &state.raft;
        let granted = raft.role().tally().map(|tally| &tally.granted);
        Standing {
            role: raft.role().kind(),
            granted: granted
                .into_iter()
                .flatten()
                .fold(0, |bits, id| bits | 1 << (id.0 - 1)),
            led: raft.leader().is_some(),
        }
    }
}

impl Transport for Traced<Arc<dyn Transport>> {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        self.inner.start(inbox)
    }

    fn send(&self, outside: &Outside, messages: &[Message]) {
        if let Some(first) = messages.first() {
            self.record(Event::Sends(first.body.name()));
        }
        self.inner.send(outside, messages);
    }

    fn max_payload(&self) -> usize {
        self.inner.max_payload()
    }

    fn members_changed(&self, outside: &Outside, members: &Members) {
        self.inner.members_changed(outside, members);
    }

    fn stop(&self, outside: &Outside) {
        self.inner.stop(outside);
    }
}

impl Storage for Traced<Box<dyn Storage>> {
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError> {
        self.inner.load(outside)
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        self.record(Event::Writes);
        let result = self.inner.write(outside, batch);
        self.record(Event::Written);
        result
    }

    fn is_instant(&self) -> bool {
        self.inner.is_instant()
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        self.inner.snapshot_store()
    }

    fn log_reader(&mut self) -> Option<Arc<dyn LogReader>> {
        self.inner.log_reader()
    }
}
