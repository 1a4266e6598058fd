//! Runs the teaching node from `core/small`, unchanged, in the election benchmark of
//! `biglock-benches`.

use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use biglock::lock::{Monitor, Observer, Step};
use biglock::raft::{Raft, StepContext};
use biglock::{Clock, NodeId, Outside, Stored, Time};
use biglock_benches::election::cluster::{Cluster, Member, Setup};
use biglock_benches::election::progress::{Progress, ProgressObserver};
use biglock_small::{Error, SmallNode, State, Udp};

use super::bare_socket::bind;

/// Starts a cluster of `SmallNode`s. They always keep their state in memory and use UDP, whichever
/// storage and transport `setup` names.
pub fn cluster(setup: Setup) -> Cluster<Running> {
    let progress = Arc::new(Progress::new(setup.nodes));
    let (sockets, addresses) = bind(setup.nodes);
    let start = |(node, socket)| {
        let progress = progress.clone();
        let observer = Arc::new(SmallObserver(ProgressObserver { node, progress }));
        let state = state(NodeId(node as u64 + 1), setup);
        Running::start(SmallNode {
            monitor: Monitor::with_clock(state, Clock::manual()).observed_by(observer),
            socket: Box::new(Udp(socket, addresses.clone())),
        })
    };
    let nodes = sockets.into_iter().enumerate().map(start).collect();
    Cluster::of(nodes, setup, progress)
}

/// The initial state of a `SmallNode`, with pre-vote enabled or disabled according to `setup`.
fn state(id: NodeId, setup: Setup) -> State {
    let mut state = State::new(id, setup.nodes as u64);
    let mut settings = state.raft.settings().clone();
    settings.pre_vote = setup.pre_vote;
    let (now, random) = (Time::ZERO, id.0);
    state.raft = Raft::new(StepContext { now, random }, settings, Stored::default());
    state
}

/// A small node and its two threads.
pub struct Running {
    node: Arc<SmallNode>,
    threads: Vec<JoinHandle<Result<(), Error>>>,
}

impl Running {
    fn start(node: SmallNode) -> Running {
        let node = Arc::new(node);
        let spawn = |name: &'static str, run: fn(&SmallNode, &mut Outside) -> Result<(), Error>| {
            let (node, thread) = (node.clone(), Builder::new().name(name.into()));
            let thread = thread.spawn(move || run(&node, &mut Outside::claim(name)));
            thread.expect("a thread")
        };
        let threads = vec![
            spawn("timer", SmallNode::run_timer),
            spawn("receiver", SmallNode::run_receiver),
        ];
        Running { node, threads }
    }
}

impl Member for Running {
    type State = State;

    fn monitor(&self) -> &Monitor<State> {
        &self.node.monitor
    }

    fn raft(state: &State) -> &Raft {
        &state.raft
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.node.stop(&mut Outside::claim("bench"));
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

struct SmallObserver(ProgressObserver);

impl Observer<State> for SmallObserver {
    fn observe(&self, _: &'static str, section: &'static str, step: Step, state: Option<&State>) {
        if let (Step::Left(_), Some(state)) = (step, state) {
            let has_handled_message = section == "handle a datagram";
            self.0.section_ends(&state.raft, has_handled_message);
        }
    }
}
