//! Observes from the critical sections when each node learns of the leader, and how many messages
//! were handled.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread::Thread;

use biglock::lock::{Observer, Step};
use biglock::node::NodeState;
use biglock::raft::Raft;

use crate::support::stopwatch::{Moment, now};

/// The observations of all nodes of a cluster.
pub struct Progress {
    nodes: Vec<Known>,
    handled: AtomicUsize,
    /// The thread `waiter` is woken when this many messages were handled.
    last: AtomicUsize,
    waiter: Thread,
}

/// The latest term whose leader a node knows, and when it learned of that leader.
#[derive(Default)]
struct Known {
    term: AtomicU64,
    at: AtomicU64,
}

impl Progress {
    /// For this many nodes. The calling thread is the one that [`expect`](Progress::expect) wakes.
    pub fn new(nodes: usize) -> Progress {
        Progress {
            nodes: (0..nodes).map(|_| Known::default()).collect(),
            handled: AtomicUsize::new(0),
            last: AtomicUsize::new(usize::MAX),
            waiter: std::thread::current(),
        }
    }

    /// Restarts the count of messages, and wakes the waiting thread when `last` were handled.
    pub fn expect(&self, last: usize) {
        self.last.store(last, Ordering::Relaxed);
        self.handled.store(0, Ordering::Release);
    }

    /// The number of messages handled since [`expect`](Progress::expect).
    pub fn handled(&self) -> usize {
        self.handled.load(Ordering::Acquire)
    }

    /// When `node` learned of the leader of `term`. `None` unless `term` is the latest term whose
    /// leader it knows.
    pub fn knew(&self, node: usize, term: u64) -> Option<Moment> {
        let known = &self.nodes[node];
        (known.term.load(Ordering::Acquire) == term)
            .then(|| Moment(known.at.load(Ordering::Relaxed)))
    }

    /// The latest term whose leader `node` knows.
    pub fn latest_term(&self, node: usize) -> u64 {
        self.nodes[node].term.load(Ordering::Acquire)
    }
}

/// The observer of one node.
pub struct ProgressObserver {
    /// The index of the node.
    pub node: usize,
    /// The observations of its cluster.
    pub progress: Arc<Progress>,
}

impl Observer<NodeState> for ProgressObserver {
    fn observe(
        &self,
        _: &'static str,
        section: &'static str,
        step: Step,
        state: Option<&NodeState>,
    ) {
        if let (Step::Left(_), Some(state)) = (step, state) {
            self.section_ends(&state.raft, section == "handle a message");
        }
    }
}

impl ProgressObserver {
    /// Records the end of a section of this node. Call it with the node's lock held.
    pub fn section_ends(&self, raft: &Raft, has_handled_message: bool) {
        let progress = &*self.progress;
        let known = &progress.nodes[self.node];
        let term = raft.term().0;
        // The node's lock is held, so there is no other writer.
        if raft.leader().is_some() && known.term.load(Ordering::Relaxed) < term {
            known.at.store(now().0, Ordering::Relaxed);
            known.term.store(term, Ordering::Release);
        }
        if has_handled_message
            && progress.handled.fetch_add(1, Ordering::AcqRel) + 1
                == progress.last.load(Ordering::Relaxed)
        {
            progress.waiter.unpark();
        }
    }
}
