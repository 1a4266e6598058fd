//! Three nodes as plain values. They produce the starting state of node 1, and later its replies.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use biglock::lock::Monitor;
use biglock::raft::{Raft, StepContext};
use biglock::{Clock, Message, NodeId, Outside, Time, codec};
use biglock_models::harness::{BARRIER, BarrierLock};
use biglock_models::world::World;
use biglock_small::{Error, SmallNode, State};

use super::socket::FakeSocket;
use super::watch::Watch;

/// The interval of heartbeats and repeated requests, and the longest election timeout.
pub(super) const HEARTBEAT: Duration = Duration::from_millis(30);
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_millis(300);

/// The node that runs the threads.
pub(super) const NODE: NodeId = NodeId(1);

pub(super) struct Cluster {
    watch: Arc<Watch>,
    nodes: BTreeMap<NodeId, Raft>,
    /// The time of nodes 2 and 3. That of node 1 is zero until it starts.
    now: Time,
    /// Whether messages to node 1 go to its socket, or are handled at once.
    pub(super) uses_socket: bool,
    /// The datagrams in that socket.
    pub(super) inbox: VecDeque<Vec<u8>>,
    /// Whether node 1 starts after its election timeout.
    pub(super) has_timed_out: bool,
    /// What the others do when they have handled the first message of its threads.
    pub(super) then: Option<fn(&mut Cluster)>,
}

impl Cluster {
    /// Three followers in term 0.
    pub(super) fn new(world: &World) -> Cluster {
        // Each execution must draw the same timeouts. Its threads share one generator.
        fastrand::seed(0);
        let watch = Arc::new(Watch::new(world));
        let nodes = [1, 2, 3].map(|id| (NodeId(id), State::new(NodeId(id), 3).raft));
        nodes.iter().for_each(|(_, raft)| watch.judge(raft));
        Cluster {
            watch,
            nodes: nodes.into(),
            now: Time::ZERO,
            uses_socket: false,
            inbox: VecDeque::new(),
            has_timed_out: false,
            then: None,
        }
    }

    /// Node `id` campaigns. Its messages reach only these nodes.
    pub(super) fn campaign(&mut self, id: u64, reached: &[u64]) {
        self.now = self.now + ELECTION_TIMEOUT;
        let ballot = self.step(id, reached, |raft, at| raft.campaign(at));
        self.step(id, reached, |raft, at| raft.count_votes(at, ballot));
    }

    /// Gives node `id` an input. Delivers its messages to the `reached` nodes, and their replies.
    pub(super) fn step<T>(
        &mut self,
        id: u64,
        reached: &[u64],
        input: impl FnOnce(&mut Raft, StepContext) -> T,
    ) -> T {
        let now = if id == NODE.0 { Time::ZERO } else { self.now };
        let raft = self.nodes.get_mut(&NodeId(id)).expect("a plain node");
        let result = input(raft, StepContext { now, random: 0 });
        while let Some(write) = raft.take_write() {
            raft.written(write.id);
        }
        self.watch.judge(raft);
        for message in raft.take_messages() {
            self.watch.judge_message(&message);
            if reached.contains(&message.to.0) {
                self.deliver(message);
            }
        }
        result
    }

    pub(super) fn deliver(&mut self, message: Message) {
        let Message { from, to, .. } = message;
        if to == NODE && self.uses_socket {
            self.inbox.push_back(codec::encode(&message));
        } else {
            self.step(to.0, &[from.0], |raft, at| raft.receive(at, message));
        }
    }

    /// Gives node 1 its lock, socket and threads. `arrives` selects which of its messages do.
    pub(super) fn start(
        mut self,
        world: &World,
        arrives: impl FnMut(&Message) -> bool + Send + 'static,
    ) -> Arc<SmallNode> {
        self.uses_socket = true;
        let mut state = State::new(NODE, 3);
        state.raft = self.nodes.remove(&NODE).expect("it starts once");
        let watch = self.watch.clone();
        let monitor = Monitor::with_clock(state, Clock::manual()).observed_by(watch.clone());
        if self.has_timed_out {
            monitor.tick(&mut Outside::claim(BARRIER), Time::ZERO + ELECTION_TIMEOUT);
        }
        let socket = Box::new(FakeSocket::new(self, watch, arrives));
        let node = Arc::new(SmallNode { monitor, socket });
        world.run().register_lock(Arc::new(LockOf(node.clone())));
        let (timer, receiver) = (node.clone(), node.clone());
        world.thread("timer", move |outside| {
            assert_eq!(timer.run_timer(outside), Err(Error::Stopped));
        });
        world.thread("receiver", move |outside| {
            assert_eq!(receiver.run_receiver(outside), Err(Error::Stopped));
        });
        node
    }
}

struct LockOf(Arc<SmallNode>);

impl BarrierLock for LockOf {
    fn hold(&self, inside: Box<dyn FnOnce() + '_>) {
        self.0.monitor.hold(inside);
    }
}
