//! One execution: its nodes, its threads, and the part of it that loom searches.

use std::cell::OnceCell;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};

use biglock_lock::{Clock, Outside, sync};
use biglock_raft::NodeId;
use biglock_small::{Error, SmallNode, State};

use super::network::FakeSocket;
use super::threads::Activity;
use super::watch::{GATE, Watch};
use super::{Checker, Event, Network, Node, locked};

/// The limit of a model that searches one phase.
pub const AT_REST: &str =
    "the search of small nodes covers one phase of a scenario, and stops when all threads sleep";
/// The limit of a model that runs a fixed list of scenarios.
pub const NO_SEARCH: &str =
    "the threads of a small node run in one order, until all sleep after each event";
/// The limit of a model that runs random scenarios.
pub const SAMPLED: &str =
    "a fixed sample of random scenarios runs on a small node, each on one schedule";

/// Loom has room for this many threads besides the main one.
pub(crate) const MAX_THREADS: usize = 4;

/// The number of threads of a whole node.
pub(crate) const NODE_THREADS: usize = SmallNode::THREADS.len();

/// The names of the threads of the second whole node.
static SECOND_NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let threads = SmallNode::THREADS.iter();
    threads.map(|(name, _)| format!("{name} 2")).collect()
});

pub(crate) struct Cluster {
    size: u64,
    pub(super) watch: Arc<Watch>,
    /// Created on first use, so that a scenario can choose the size of its cluster.
    network: OnceCell<Arc<Mutex<Network>>>,
    nodes: Vec<Node>,
    has_searched: bool,
    is_sample: bool,
}

impl Cluster {
    pub(super) fn new(size: u64, checker: Arc<dyn Checker>) -> Cluster {
        // Each execution must draw the same timeouts. Its threads share one generator.
        fastrand::seed(0);
        let watch = Arc::new(Watch::new(checker));
        Cluster {
            size,
            watch,
            network: OnceCell::new(),
            nodes: Vec::new(),
            has_searched: false,
            is_sample: false,
        }
    }

    /// Returns one of the options. Each gets a search of its own.
    pub(crate) fn choose<T: Copy>(&self, options: &[T]) -> T {
        options[self.watch.checker.choose(options.len())]
    }

    /// Returns the number of one of `count` random scenarios. The verdict calls them a sample.
    pub(crate) fn choose_sample(&mut self, count: usize) -> usize {
        self.is_sample = true;
        self.watch.checker.choose(count)
    }

    /// Overrides the model's number of nodes. Call this before anything uses the network.
    pub(crate) fn resize(&mut self, size: u64) {
        assert!(self.network.get().is_none(), "the nodes already exist");
        self.size = size;
    }

    /// Adds a line to the report of a failure.
    pub(crate) fn note(&self, text: &'static str) {
        self.watch.record(Event::Note(text));
    }

    pub(crate) fn network(&self) -> MutexGuard<'_, Network> {
        locked(self.shared_network())
    }

    fn shared_network(&self) -> &Arc<Mutex<Network>> {
        let create = || Arc::new(Mutex::new(Network::new(self.size, self.watch.clone())));
        self.network.get_or_init(create)
    }

    /// Whether loom has no room for so many threads. Then the model must return, and the verdict
    /// says that it has not run.
    pub(crate) fn lacks_threads(&self, threads: usize) -> bool {
        if threads > MAX_THREADS {
            self.watch.checker.lacks_threads();
        }
        threads > MAX_THREADS
    }

    /// The positions in `SmallNode::THREADS` of the threads that a whole node gets.
    pub(crate) fn threads(has_timer: bool) -> impl Iterator<Item = usize> {
        (0..NODE_THREADS).filter(move |&at| has_timer || SmallNode::THREADS[at].0 != "timer")
    }

    /// Makes a plain node whole, with all its threads.
    pub(crate) fn start(&mut self, id: u64) -> Node {
        self.start_threads(id, true)
    }

    /// The same where no timeout passes. The timer would only wake and sleep, in many orders.
    pub(crate) fn start_without_timer(&mut self, id: u64) -> Node {
        self.start_threads(id, false)
    }

    fn start_threads(&mut self, id: u64, has_timer: bool) -> Node {
        let is_first = self.nodes.is_empty();
        let node = self.create(id);
        for position in Cluster::threads(has_timer) {
            let (name, run) = SmallNode::THREADS[position];
            let name = if is_first {
                name
            } else {
                &SECOND_NAMES[position]
            };
            self.spawn_loop(name, &node, run);
        }
        node
    }

    fn create(&mut self, id: u64) -> Node {
        let id = NodeId(id);
        let (network, watch) = (self.shared_network().clone(), self.watch.clone());
        let (raft, now) = self.network().make_whole(id);
        let mut state = State::new(id, self.size);
        state.raft = raft;
        let clock = Clock::manual();
        let observer = watch.add(&state, clock.clone());
        let mut node = SmallNode::new(state, clock, Box::new(FakeSocket { id, network, watch }));
        node.monitor.tick(&mut Outside::claim(GATE), now);
        node.monitor = node.monitor.observed_by(observer);
        let node = Node::new(id, node, self.watch.clone());
        self.nodes.push(node.clone());
        node
    }

    fn spawn_loop(
        &self,
        name: &'static str,
        node: &Node,
        run: fn(&SmallNode, &mut Outside) -> Result<(), Error>,
    ) {
        let node = node.clone();
        self.spawn(name, move || {
            let result = run(node.inner(), &mut Outside::claim(name));
            let is_right = node.view().is_stopped;
            assert!(is_right, "{name} returns {result:?}, but its node runs");
        });
    }

    /// Adds a thread, which runs from the next `settle` or `search` on.
    pub(crate) fn spawn<T>(&self, name: &'static str, body: impl FnOnce() -> T + Send + 'static) {
        let watch = self.watch.clone();
        watch.threads.add(name);
        let spawned = sync::spawn(name, move || {
            watch.threads.starts(name);
            body();
            watch.record(Event::Ends);
            watch.rests(name, Activity::HasEnded);
        });
        spawned.expect("loom has room for the thread");
    }

    /// Runs the threads until all sleep: in one order, unless this ends a `search`.
    pub(crate) fn settle(&self) {
        let threads = &self.watch.threads;
        self.watch.prepare_rest(threads.current());
        threads.await_rest();
        // Any work that is left may belong to the stalled thread.
        if threads.any_stalls() {
            return;
        }
        for node in self.nodes.iter().filter(|node| !node.view().is_stopped) {
            let (monitor, outside) = (&node.inner().monitor, &mut Outside::claim(GATE));
            monitor.enter(outside, GATE, |state| {
                node.judge(|it| it.at_rest_with(&state.raft));
            });
            // This wakes the threads that wait for a time which has come already.
            monitor.tick(outside, monitor.clock().now());
            assert!(
                !threads.any_runs(),
                "a thread spins: the time that its wait returns has passed"
            );
        }
    }

    /// From now on, a thread stalls before a critical section if `rule` returns true for its name.
    /// The scenario continues without that thread, as if the operating system had preempted it.
    pub(crate) fn stall_if(&self, rule: impl FnMut(&'static str) -> bool + Send + 'static) {
        *locked(&self.watch.stall_rule) = Some(Box::new(rule));
    }

    pub(crate) fn has_stalled_threads(&self) -> bool {
        self.watch.threads.any_stalls()
    }

    /// Asks `resumes` once for each stalled thread whether it continues, and then settles.
    pub(crate) fn resume_if(&self, mut resumes: impl FnMut() -> bool) {
        self.watch.threads.resume(Activity::Stalls, |_| resumes());
        self.settle();
    }

    /// Removes the rule of `stall_if`, resumes all stalled threads, and settles.
    pub(crate) fn end_stalls(&self) {
        *locked(&self.watch.stall_rule) = None;
        self.resume_if(|| true);
    }

    /// Runs `client` and the other threads in every interleaving, until all sleep or have ended.
    pub(crate) fn search(&mut self, client: impl FnOnce()) {
        self.has_searched = true;
        self.line_up(&self.nodes);
        sync::explore();
        client();
        self.settle();
        if self.unfinished().is_some() {
            self.watch.checker.leaves_out(AT_REST);
        }
    }

    /// Holds all locks while each thread runs to its first one. Otherwise loom would also search
    /// the orders in which the threads start.
    fn line_up(&self, nodes: &[Node]) {
        if let [node, others @ ..] = nodes {
            let outside = &mut Outside::claim(GATE);
            let monitor = &node.inner().monitor;
            monitor.enter(outside, GATE, |_| self.line_up(others));
        } else if self.watch.threads.any_runs() {
            // If no other thread can run, loom keeps the mark of a yield, and then omits orders.
            loom::thread::yield_now();
        }
    }

    /// Takes the lines that are left, and stops the nodes.
    pub(super) fn shut_down(&self) {
        if self.is_sample {
            self.watch.checker.leaves_out(SAMPLED);
        } else if !self.has_searched && !self.nodes.is_empty() {
            self.watch.checker.leaves_out(NO_SEARCH);
        }
        for node in self.nodes.iter().filter(|node| !node.view().is_stopped) {
            for _ in 0..node.judge(|it| it.calls.lines_left()) {
                node.next_line().expect("the node runs");
            }
            node.stop();
        }
        self.settle();
        if let Some(thread) = self.unfinished() {
            panic!("`stop` must end every thread, but {thread} still waits");
        }
    }

    fn unfinished(&self) -> Option<&'static str> {
        let threads = &self.watch.threads;
        threads.find(|activity| activity != Activity::HasEnded)
    }
}
