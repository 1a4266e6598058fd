//! Tracks an election's progress by observing the nodes' critical sections. It records when each
//! node learns of the new leader, and how many messages have been handled.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread::Thread;

use biglock::lock::{Observer, Step};
use biglock::node::NodeState;

use crate::support::stopwatch::{Moment, now};

/// The progress of an election, shared by the observers of all nodes in a cluster.
pub struct Progress {
    nodes: Vec<Known>,
    handled: AtomicUsize,
    /// The benchmark thread (`waiter`) is unparked when `handled` reaches this number of messages.
    last: AtomicUsize,
    waiter: Thread,
}

/// Records when a node last learned of a new leader (`at`), and that leader's term.
#[derive(Default)]
struct Known {
    term: AtomicU64,
    at: AtomicU64,
}

impl Progress {
    /// Creates a tracker for a cluster of the given size. The tracker unparks the calling thread
    /// once the nodes have handled the number of messages passed to [`expect`](Progress::expect).
    pub fn new(nodes: usize) -> Progress {
        Progress {
            nodes: (0..nodes).map(|_| Known::default()).collect(),
            handled: AtomicUsize::new(0),
            last: AtomicUsize::new(usize::MAX),
            waiter: std::thread::current(),
        }
    }

    /// Resets the message count. The waiting thread is unparked once `last` messages are handled.
    pub fn expect(&self, last: usize) {
        self.last.store(last, Ordering::Relaxed);
        self.handled.store(0, Ordering::Release);
    }

    /// The number of messages handled since [`expect`](Progress::expect).
    pub fn handled(&self) -> usize {
        self.handled.load(Ordering::Acquire)
    }

    /// The time at which `node` learned who leads `term`. Returns `None` if the node has not
    /// learned that yet, or already knows the leader of a later term.
    pub fn knew(&self, node: usize, term: u64) -> Option<Moment> {
        let known = &self.nodes[node];
        (known.term.load(Ordering::Acquire) == term)
            .then(|| Moment(known.at.load(Ordering::Relaxed)))
    }
}

/// Observes one node's critical sections, and reports them to the cluster's `Progress`.
pub struct ProgressObserver {
    /// The index of the node.
    pub node: usize,
    /// The progress tracker that all nodes of the cluster share.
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
        let (Step::Left(_), Some(NodeState { raft, .. })) = (step, state) else {
            return;
        };
        let progress = &*self.progress;
        let known = &progress.nodes[self.node];
        let term = raft.term().0;
        // The node's lock is held, so there is no other writer.
        if raft.leader().is_some() && known.term.load(Ordering::Relaxed) < term {
            known.at.store(now().0, Ordering::Relaxed);
            known.term.store(term, Ordering::Release);
        }
        if section == "handle a message"
            && progress.handled.fetch_add(1, Ordering::AcqRel) + 1
                == progress.last.load(Ordering::Relaxed)
        {
            progress.waiter.unpark();
        }
    }
}
