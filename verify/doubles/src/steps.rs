//! Tracks what each thread of a node is doing, and which threads are idle.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::ptr;
use std::sync::{Arc, Condvar, Mutex, Weak};
use std::thread::{self, ThreadId};
use std::time::Duration;

use biglock::Node;
use biglock::lock::{Activity, Observer, Step};
use biglock::node::NodeState;

/// The names of the threads that every node runs. A node that stores snapshots in files also runs
/// those in `FILE_THREADS`.
const THREADS: [&str; 4] = ["election", "leader", "disk", "apply"];
const FILE_THREADS: [&str; 2] = ["snapshot", "transfer"];

/// The `Steps` of every observed node, keyed by the memory address of the node's shared internals.
static OBSERVERS: Mutex<Vec<(usize, Weak<Steps>)>> = Mutex::new(Vec::new());

thread_local! {
    /// The current thread's name and the node that owns it. Set when the thread is first observed,
    /// and only if it is one of a node's own threads.
    static OWN: OnceCell<OwnThread> = const { OnceCell::new() };
}

/// The latest activity of each thread of one node.
#[derive(Default)]
pub(crate) struct Steps {
    threads: Mutex<Threads>,
    one_rests: Condvar,
}

#[derive(Default)]
struct Threads {
    /// The latest step of each thread that has entered the monitor.
    latest: Vec<(ThreadId, &'static str, Activity)>,
    /// The idle threads: those that are asleep with no wake-up pending, are blocked at a gate, or
    /// have exited. `Activity` is not enough to tell, because a woken thread still appears to be
    /// waiting until the OS schedules it.
    resting: BTreeSet<&'static str>,
    has_files: bool,
}

impl Threads {
    /// The node's own threads that are not idle, including those that have not started yet.
    fn busy(&self) -> impl Iterator<Item = &'static str> {
        let further = FILE_THREADS.into_iter().filter(|_| self.has_files);
        let all = THREADS.into_iter().chain(further);
        all.filter(|thread| !self.resting.contains(thread))
    }
}

/// Reports the steps of a node to its [`Steps`].
pub(crate) struct NodeObserver(pub(crate) Arc<Steps>);

impl Steps {
    /// Lets [`Steps::of`] find this observer.
    pub(crate) fn register(self: &Arc<Steps>, node: &Node) {
        let mut all = OBSERVERS.lock().unwrap();
        all.retain(|(_, steps)| steps.strong_count() > 0);
        all.push((address(node), Arc::downgrade(self)));
    }

    /// The observer of this node, if it has one.
    pub(crate) fn of(node: &Node) -> Option<Arc<Steps>> {
        let all = OBSERVERS.lock().unwrap();
        let mut found = all.iter().rev().filter(|(at, _)| *at == address(node));
        found.find_map(|(_, steps)| steps.upgrade())
    }

    /// Returns the same information as [`Node::threads`], but without access to the `Node`, which
    /// the test owns and may be dropping.
    pub(crate) fn activities(&self) -> Vec<(&'static str, Activity)> {
        let all = &self.threads.lock().unwrap().latest;
        all.iter().map(|&(_, name, does)| (name, does)).collect()
    }

    /// Waits up to `limit` for all of the node's threads to be idle. Returns those still busy.
    pub(crate) fn await_rest(&self, limit: Duration) -> Vec<&'static str> {
        let is_busy = |threads: &mut Threads| threads.busy().next().is_some();
        let threads = self.threads.lock().unwrap();
        let waited = self.one_rests.wait_timeout_while(threads, limit, is_busy);
        waited.unwrap().0.busy().collect()
    }

    fn set_resting(&self, thread: &'static str, rests: bool) {
        let resting = &mut self.threads.lock().unwrap().resting;
        if rests {
            resting.insert(thread);
            self.one_rests.notify_all();
        } else {
            resting.remove(thread);
        }
    }
}

fn address(node: &Node) -> usize {
    ptr::from_ref(node.internals()).addr()
}

impl Observer<NodeState> for NodeObserver {
    fn observe(
        &self,
        thread: &'static str,
        section: &'static str,
        step: Step,
        state: Option<&NodeState>,
    ) {
        let steps = &self.0;
        if THREADS.contains(&thread) || FILE_THREADS.contains(&thread) {
            // A thread belongs to the first node that observes it. With `LocalNetwork::direct`, it
            // later also takes the locks of other nodes to deliver messages.
            let own = || OwnThread(Arc::downgrade(steps), thread);
            OWN.with(|cell| _ = cell.get_or_init(own));
        }
        let activity = match step {
            Step::Wants => Activity::WantsLock(section),
            Step::Waits(what) => Activity::WaitsFor(what),
            Step::Left(_) => Activity::OutsideAfter(section),
            _ => Activity::Inside(section),
        };
        let latest = (thread::current().id(), thread, activity);
        let mut threads = steps.threads.lock().unwrap();
        threads.has_files |= state.is_some_and(|state| state.raft.stores_snapshots());
        match threads.latest.iter_mut().find(|known| known.0 == latest.0) {
            Some(known) => *known = latest,
            None => threads.latest.push(latest),
        }
        drop(threads);
        // A thread reports the threads that it wakes before it reports its own wait. So the node
        // never appears idle while work is passing from one thread to another.
        match step {
            Step::Waits(_) => steps.set_resting(thread, true),
            Step::Wakes(woken) => steps.set_resting(woken, false),
            Step::Woke => steps.set_resting(thread, false),
            _ => {}
        }
    }
}

/// A thread-local guard with the thread's node and name. It marks the thread as idle on exit.
struct OwnThread(Weak<Steps>, &'static str);

impl Drop for OwnThread {
    fn drop(&mut self) {
        if let Some(steps) = self.0.upgrade() {
            steps.set_resting(self.1, true);
        }
    }
}

/// A guard that marks one of a node's threads as idle while the thread is blocked at a gate.
pub(crate) struct Hold(Arc<Steps>, &'static str);

impl Hold {
    /// Marks the current thread as idle. Returns `None` if it does not belong to an observed node.
    pub(crate) fn of_this_thread() -> Option<Hold> {
        OWN.with(|cell| {
            let OwnThread(steps, thread) = cell.get()?;
            let steps = steps.upgrade()?;
            steps.set_resting(thread, true);
            Some(Hold(steps, thread))
        })
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.set_resting(self.1, false);
    }
}
