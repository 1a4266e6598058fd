//! A node and its UDP transport without threads. The site runs each thread's loop iterations.

use std::mem::take;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::lock::{Observer, Step};
use biglock::node::{NodeState, NodeThreads};
use biglock::raft::Raft;
use biglock::{
    Bytes, Config, Inbox, Node, Outside, StartError, StateMachine, Stopped, Storage, Time,
};
use biglock_doubles::HookedTransport;
use biglock_doubles::iterations::{Due, Loops, THREADS};
use biglock_udp::UdpConfig;

use crate::host::{Host, Parcel};
use crate::locked;
use crate::probes::Probes;
use crate::tasks::{NewTask, Tasks};

/// A node that runs this many loop iterations without time passing is considered stuck.
const MAX_ITERATIONS: usize = 2000;

/// A real receiver's wait for a datagram ends after this time.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

type Reader = Box<dyn Fn(&[u8]) -> Bytes + Send + Sync>;

/// The parts of a node. The site supplies the clock and the random numbers.
pub struct Setup {
    /// The settings of the node.
    pub node: Config,
    /// The settings of its transport.
    pub udp: UdpConfig,
    /// Its storage.
    pub storage: Box<dyn Storage>,
    /// Its state machine.
    pub machine: Box<dyn StateMachine>,
    /// Serves the clients' reads.
    pub reader: Reader,
    /// Can alter the transport as the node sees it, for example to drop some kinds of message.
    pub hooks: Box<dyn FnOnce(HookedTransport) -> HookedTransport>,
}

/// Whether a machine works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Its threads run.
    Runs,
    /// The process has exited, so senders are told that its port is closed.
    Killed,
    /// It runs no thread, and its datagrams are lost without a report.
    Silent,
    /// The process is stopped, but its kernel queues datagrams and accepts connections.
    Paused,
}

/// A host with one node.
pub struct Machine {
    /// Its transport.
    pub host: Host,
    /// How long each of the node's [`THREADS`] takes to begin an iteration, which stands in for the
    /// time that the iteration takes. Default: no time.
    pub delays: [Duration; 6],
    /// Whether those delays only apply to a thread that was idle, and so add a fixed latency.
    pub delays_only_when_idle: bool,
    /// How long a datagram waits for the receiver, which meanwhile collects others.
    pub receiver_delay: Duration,
    /// Whether the state machine and the reader may [sleep](crate::System::sleep).
    pub may_block: bool,
    /// The CPU time that a datagram from this address costs, and one to it. The machine has one
    /// core, so it does nothing else meanwhile.
    pub costs: Option<fn(SocketAddr) -> [Duration; 2]>,
    pub(crate) state: State,
    /// The next time at which a thread of the node or its transport has work.
    due: Time,
    /// The cost of the datagrams that have arrived since the latest work.
    arrival_costs: Duration,
    /// When the CPU has finished that work, and the datagrams that leave then.
    busy_until: Time,
    unsent: Vec<Parcel>,
    /// The apply thread's iteration, while it sleeps.
    blocked: Tasks,
    node: Arc<NodeThreads>,
    watch: Arc<Watch>,
    loops: Loops,
    /// When each thread that has work begins it.
    starts: [Option<Time>; 6],
    /// When the receiver runs its next iteration.
    next_read: Time,
}

/// What the node's latest critical section has left: when its threads have work, whether it leads,
/// and why it has stopped.
#[derive(Default)]
struct Watch(Mutex<(Due, bool, Option<Stopped>)>);

impl Observer<NodeState> for Watch {
    fn observe(&self, _: &'static str, _: &'static str, step: Step, state: Option<&NodeState>) {
        if let (Step::Left(_), Some(state)) = (step, state) {
            let leads = state.raft.role().leading().is_some();
            *locked(&self.0) = (Due::of(state), leads, state.stopped().cloned());
        }
    }
}

impl Machine {
    pub(crate) fn start(
        mut setup: Setup,
        probes: Probes,
        seed: u64,
    ) -> Result<Machine, StartError> {
        let (clock, watch) = (setup.node.clock.clone(), Arc::<Watch>::default());
        // A client with the same seed must not draw the same ID for its process.
        let mut random = fastrand::Rng::with_seed(!seed);
        let (udp, socket) = Host::bind(setup.udp, clock.clone(), probes, random.u64(..));
        let udp = udp.with_reader(setup.reader);
        let transport = (setup.hooks)(HookedTransport::new(udp.clone()));
        setup.node.seed = Some(seed);
        let (storage, machine, observer) = (setup.storage, setup.machine, watch.clone());
        let node = Node::assemble(setup.node, storage, transport, machine, Some(observer))?;
        // A node takes this number from the operating system, even if it has a seed.
        (node.monitor()).enter(&mut Outside::caller(), "seed the read IDs", |state| {
            state.raft.number_reads_from(random.u64(..));
        });
        Ok(Machine {
            host: Host::start(udp, socket, Inbox::new(node.clone())),
            delays: Default::default(),
            receiver_delay: Duration::ZERO,
            delays_only_when_idle: false,
            may_block: false,
            costs: None,
            state: State::Runs,
            arrival_costs: Duration::ZERO,
            busy_until: Time::ZERO,
            unsent: Vec::new(),
            blocked: Tasks::default(),
            due: clock.now(),
            node,
            watch,
            loops: Loops::default(),
            starts: Default::default(),
            next_read: clock.now() + READ_TIMEOUT,
        })
    }

    /// Whether the machine works.
    pub fn state(&self) -> State {
        self.state
    }

    /// The node. Use only methods that do not wait.
    pub fn node(&mut self) -> &NodeThreads {
        self.due = Time::ZERO;
        &self.node
    }

    /// Looks at the node's protocol state.
    pub fn raft<R>(&self, look: impl FnOnce(&Raft) -> R) -> R {
        (self.node.monitor()).enter(&mut Outside::caller(), "look", |state| look(&state.raft))
    }

    /// Starts a campaign now, as the election thread does at its deadline.
    pub fn campaign(&mut self) {
        let (node, outside) = (self.node(), &mut Outside::caller());
        self.loops.ballot = node.run_section(outside, "campaign", |it, now| Some(it.campaign(now)));
    }

    /// Whether the node runs, and considers itself the leader.
    pub fn leads(&self) -> bool {
        self.state == State::Runs && locked(&self.watch.0).1
    }

    /// Why the node has stopped itself, if it has.
    pub fn stopped(&self) -> Option<Stopped> {
        locked(&self.watch.0).2.clone()
    }

    pub(crate) fn arrive(&mut self, now: Time, parcel: Parcel) {
        self.arrival_costs += self.cost(&parcel, 0);
        self.host.socket.arrive(parcel);
        self.next_read = self.next_read.min(now + self.receiver_delay);
        self.due = self.due.min(self.next_read);
    }

    fn cost(&self, (other, batch): &Parcel, direction: usize) -> Duration {
        let each = self.costs.map(|costs| costs(*other)[direction]);
        each.unwrap_or_default() * batch.len() as u32
    }

    /// When to call [`work`](Machine::work).
    pub(crate) fn due(&self) -> Time {
        let due = self.unsent.first().map_or(self.due, |_| Time::ZERO);
        due.max(self.busy_until)
    }

    /// Does the work that is due, and returns the datagrams that leave now.
    pub(crate) fn work(&mut self, now: Time) -> Vec<Parcel> {
        if self.unsent.is_empty() {
            self.run_threads(now);
            self.unsent = self.host.socket.take_sent();
            let sends: Duration = self.unsent.iter().map(|it| self.cost(it, 1)).sum();
            self.busy_until = now + sends + take(&mut self.arrival_costs);
        }
        if now < self.busy_until {
            return Vec::new();
        }
        take(&mut self.unsent)
    }

    /// Runs all iterations of the node and its transport that are due at `now`.
    fn run_threads(&mut self, now: Time) {
        if self.next_read <= now {
            self.next_read = now + READ_TIMEOUT;
            while self.host.run_receiver() {
                if self.costs.is_some() {
                    // The iteration takes time, in which further datagrams can arrive.
                    self.next_read = now + Duration::from_nanos(1);
                    break;
                }
            }
        }
        for _ in 0..MAX_ITERATIONS {
            self.blocked.run(now);
            let (start, thread) = self.next_iteration(now);
            if start <= now {
                self.starts[thread] = self.delays_only_when_idle.then_some(now);
                let node = self.node.clone();
                match THREADS[thread] {
                    "apply" if self.may_block => self.blocked.add(NewTask {
                        body: Box::new(move || apply_iteration(&node)),
                        is_dispatcher: false,
                    }),
                    "apply" => apply_iteration(&node),
                    name => self.loops.run_once(name, &node),
                }
                continue;
            }
            // The failure detector can give the node more work.
            let transport = self.host.run_sender(now);
            let threads = self.next_iteration(now).0.min(self.blocked.due());
            self.due = transport.min(threads).min(self.next_read);
            if now < self.due {
                return;
            }
        }
        panic!("a node still has work after {MAX_ITERATIONS} iterations at the same instant");
    }

    /// When the next thread begins an iteration, and its position in [`THREADS`].
    fn next_iteration(&mut self, now: Time) -> (Time, usize) {
        let times = self.loops.times_with_checks(locked(&self.watch.0).0);
        let mut first = (Time::NEVER, 0);
        for (thread, due) in times.into_iter().enumerate() {
            let due = due.filter(|_| THREADS[thread] != "apply" || self.blocked.is_empty());
            let (due, start) = (due.unwrap_or(Time::NEVER), &mut self.starts[thread]);
            *start = (due <= now).then(|| start.unwrap_or(now + self.delays[thread]));
            first = first.min((start.unwrap_or(due), thread));
        }
        first
    }
}

fn apply_iteration(node: &NodeThreads) {
    Loops::default().run_once("apply", node);
    // A real thread does this before it sleeps. Otherwise it would seem to hang.
    let (monitor, outside) = (node.monitor(), &mut Outside::caller());
    monitor.enter(outside, "end an iteration", |state| {
        state.end_apply_iteration()
    });
}

impl Drop for Machine {
    /// The callbacks of waiting requests refer to the node, which would otherwise leak.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.node.stop(&mut Outside::caller(), Stopped::Shutdown);
        }
    }
}
