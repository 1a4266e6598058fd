//! The fake sockets and the fake DNS resolver of a client that has several threads.
//!
//! A send runs the [node](super::node) on the sending thread, and queues the reply in the socket.
//! Loom may switch threads just before that, which stands for a request that is still in flight.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use biglock::lock::{Monitor, sync};
use biglock::{Clock, Outside, Time};
use biglock_udp::NodeAddress;
use biglock_udp::codec::{self, AnyAsk, ClientReply, ClientRequest, SAFE_DATAGRAM};
use biglock_udp::internals::{
    ClientDatagrams, ClientLockState, ClientSystem, Datagrams, HostLookups, LaneSocket, Received,
};
use loom::thread::{self, Thread};

use super::node::{self, Node, commands_of};
use crate::harness::conflicts::Conflict;
use crate::harness::{Run, locked};
use crate::models::udp::network::CLIENT;
use crate::models::udp::process::{CLUSTER, RECEIVE_BUFFER, address};
use crate::places::assert_unlocked;

/// When the timeout of an impatient call ends, if the call began at time zero.
pub(super) const DEADLINE: Time = Time::from_millis(1000);

/// A client that waits this often for a reply that does not come is considered stuck.
const MAX_WAITS: u32 = 20;

/// What happens to each request with a certain command, until [`DEADLINE`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The network holds the request back, and delivers it right after this other command has run.
    HeldUntil(u8),
    ReplyLost,
    /// The send panics.
    Panic,
}

#[derive(Default)]
pub(super) struct Network {
    /// Socket `n` reaches node `n`, or the last node if there are fewer. Each node belongs to a
    /// different cluster, but all have the same address.
    pub(super) nodes: Vec<Node>,
    /// The datagrams that are waiting in each socket.
    pub(super) sockets: Vec<VecDeque<Vec<u8>>>,
    pub(super) fault: Option<(u8, Fault)>,
    held: Vec<ClientRequest<AnyAsk>>,
    /// The commands that have left the client.
    pub(super) sent: BTreeSet<u8>,
    pub(super) lookups: u32,
    waits: u32,
    /// The socket of the listener for watches.
    listener: Option<usize>,
    pub(super) monitor: Weak<Monitor<ClientLockState>>,
}

pub(super) struct FakeSystem {
    run: Arc<Run>,
    pub(super) clock: Clock,
    network: Mutex<Network>,
    /// Makes loom try each order of the requests and the changes of the clock.
    order: Conflict,
    /// The listener sleeps on these until a datagram arrives. Its waits time out only once the flag
    /// is set, because it would otherwise loop for ever.
    listener_times_out: sync::Mutex<bool>,
    listener_woken: sync::Condvar,
    /// Raised when the client drops its system. Each of its threads has left its loop by then.
    pub(super) released: Signal,
}

impl FakeSystem {
    pub(super) fn new(run: Arc<Run>) -> Arc<FakeSystem> {
        let mut network = Network::default();
        network.nodes.push(Node::new(10));
        Arc::new(FakeSystem {
            run,
            clock: Clock::manual(),
            network: Mutex::new(network),
            order: Conflict::default(),
            listener_times_out: sync::Mutex::new(false),
            listener_woken: sync::Condvar::new(),
            released: Signal::default(),
        })
    }

    /// Lets a model use the network. Loom then tries that before and after each request.
    pub(super) fn network(&self) -> MutexGuard<'_, Network> {
        if self.run.is_racing() {
            self.order.touch();
        }
        self.unordered()
    }

    /// For the fakes in this file, which order their own steps.
    fn unordered(&self) -> MutexGuard<'_, Network> {
        locked(&self.network)
    }

    pub(super) fn for_client(self: &Arc<Self>) -> ClientSystem {
        let loan = Loan(self.clone());
        ClientSystem {
            open_socket: Box::new(move || Ok(loan.open_socket())),
            lookups: Box::new(Resolver {
                system: AssertUnwindSafe(self.clone()),
                name: AssertUnwindSafe(sync::Mutex::new(None)),
                begun: AssertUnwindSafe(sync::Condvar::new()),
            }),
            clock: self.clock.clone(),
            process_id: || 1,
        }
    }

    /// Advances the clock, and wakes the client's threads that are due.
    pub(super) fn tick(&self, to: Time) {
        let monitor = self
            .unordered()
            .monitor
            .upgrade()
            .expect("the client exists");
        monitor.tick(&mut Outside::claim("time"), to);
        // A lane reads the clock without the client's lock.
        self.order.touch();
    }

    /// Changes every answer of the node, and calls `on_notice` if the node then sends a notice.
    pub(super) fn change_answers(&self, on_notice: impl FnOnce()) {
        self.order.begin_step();
        let notice = self.unordered().nodes[0].change_answers();
        // Lock even without a notice, so that the harness sees when this step has run.
        let _lock = self.listener_times_out.lock();
        let Some(notice) = notice else { return };
        let socket = self
            .unordered()
            .listener
            .expect("the listener has a socket");
        self.unordered().send(socket, &notice);
        self.listener_woken.notify_all();
        on_notice();
    }

    /// Lets the listener's wait time out, so that it can notice that the client has closed.
    pub(super) fn time_out_listener(&self) {
        let mut times_out = self.listener_times_out.lock();
        *times_out = true;
        self.listener_woken.notify_all();
    }
}

/// Lets one thread sleep until an event. It takes no loom lock, so it adds no interleavings.
#[derive(Default)]
pub(super) struct Signal(Mutex<(bool, Option<Thread>)>);

impl Signal {
    pub(super) fn raise(&self) {
        let (_, sleeper) = std::mem::replace(&mut *locked(&self.0), (true, None));
        sleeper.inspect(Thread::unpark);
    }

    /// If the event never happens, loom reports a deadlock.
    pub(super) fn wait(&self) {
        if !locked(&self.0).0 {
            locked(&self.0).1 = Some(thread::current());
            thread::park();
        }
    }
}

/// The client's reference to the system. It lives as long as any clone, future or thread does.
struct Loan(Arc<FakeSystem>);

impl Loan {
    fn open_socket(&self) -> LaneSocket {
        assert_unlocked("opens a socket");
        let sockets = &mut self.0.unordered().sockets;
        sockets.push(VecDeque::new());
        LaneSocket {
            socket: Box::new(Socket(AssertUnwindSafe(self.0.clone()), sockets.len() - 1)),
            local: address(CLIENT),
            seed: sockets.len() as u64,
            salt: 0,
        }
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.0.released.raise();
    }
}

impl Network {
    fn deliver(&mut self, socket: usize, request: ClientRequest<AnyAsk>, fault: Option<Fault>) {
        self.sent.extend(commands_of(&request.ask));
        if let Some(Fault::HeldUntil(_)) = fault {
            return self.held.push(request);
        }
        if let AnyAsk::Listen { .. } = request.ask {
            self.listener = Some(socket);
        }
        let node = socket.min(self.nodes.len() - 1);
        let reply = self.nodes[node].serve(request);
        if fault.is_none() {
            self.send(socket, &reply);
        }
        let node = &mut self.nodes[node];
        if let Some((_, Fault::HeldUntil(later))) = self.fault
            && node.log.contains(&later)
        {
            self.held.drain(..).for_each(|late| drop(node.serve(late)));
        }
    }

    fn send(&mut self, socket: usize, reply: &ClientReply) {
        let buffer = &mut [0; SAFE_DATAGRAM];
        let reply = codec::encode_client_reply(buffer, CLUSTER, node::ID, reply);
        self.sockets[socket].push_back(reply.expect("it fits").into());
    }
}

struct Socket(AssertUnwindSafe<Arc<FakeSystem>>, usize);

impl Datagrams for Socket {
    fn send(&self, bytes: &[u8], to: SocketAddr, _: Option<IpAddr>) -> io::Result<()> {
        assert_unlocked("sends");
        assert_eq!(to, address(node::ID.0), "a request goes astray");
        let request = codec::decode_client_request(bytes, CLUSTER);
        let request = request.ok().flatten().expect("a client sends requests");
        // The other requests neither read nor change the node's state.
        let is_ordered = match &request.ask {
            AnyAsk::Session(_) | AnyAsk::Commands { .. } | AnyAsk::Read(_) => true,
            AnyAsk::Watches { .. } | AnyAsk::Listen { .. } => true,
            AnyAsk::Reads(queries) => !queries.is_empty(),
            _ => false,
        };
        if is_ordered {
            self.0.order.begin_step();
        }
        let mut network = self.0.unordered();
        let fault = network.fault.filter(|(command, _)| {
            self.0.clock.now() < DEADLINE && commands_of(&request.ask).contains(command)
        });
        let fault = fault.map(|(_, fault)| fault);
        if fault == Some(Fault::Panic) {
            drop(network);
            // `resume_unwind` does not run the panic hook, which would fail the model.
            resume_unwind(Box::new("on purpose"));
        }
        network.deliver(self.1, request, fault);
        Ok(())
    }

    fn receive(&self, _: &mut [u8], _: bool) -> io::Result<Received> {
        panic!("the client waits without a timeout");
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        let datagram = self.0.unordered().sockets[self.1].pop_front()?;
        buffer[..datagram.len()].copy_from_slice(&datagram);
        Some((datagram.len(), address(node::ID.0), None))
    }

    fn receive_buffer(&self) -> usize {
        RECEIVE_BUFFER
    }
}

impl ClientDatagrams for Socket {
    /// If the socket is empty, no reply will come. The thread then sleeps until [`DEADLINE`] at
    /// least, because each retry before that would multiply the executions.
    fn receive_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<Received> {
        assert_unlocked("receives");
        if self.0.unordered().listener == Some(self.1) {
            let mut times_out = self.0.listener_times_out.lock();
            while !*times_out && self.0.unordered().sockets[self.1].is_empty() {
                self.0.listener_woken.wait(&mut times_out, None);
            }
            return (self.receive_now(buffer)).ok_or(io::ErrorKind::TimedOut.into());
        }
        self.receive_now(buffer).ok_or_else(|| {
            self.0.unordered().waits += 1;
            assert!(self.0.unordered().waits < MAX_WAITS, "a call does not end");
            self.0.tick(DEADLINE.max(self.0.clock.now() + wait));
            io::ErrorKind::TimedOut.into()
        })
    }

    fn next_closed_port(&self) -> Option<SocketAddr> {
        None
    }
}

/// A resolver whose lookup ends only when a thread waits for it.
struct Resolver {
    system: AssertUnwindSafe<Arc<FakeSystem>>,
    /// The name of the running lookup.
    name: AssertUnwindSafe<sync::Mutex<Option<NodeAddress>>>,
    begun: AssertUnwindSafe<sync::Condvar>,
}

impl HostLookups for Resolver {
    fn begin(&self, name: &NodeAddress) {
        assert_unlocked("resolves a host name");
        self.system.unordered().lookups += 1;
        let mut running = self.name.lock();
        *running = Some(name.clone());
        self.begun.notify_all();
    }

    /// The wait has no timeout, so it is a deadlock to wait for a result that another lane took.
    fn next(&self, wait: Duration) -> Option<(NodeAddress, io::Result<Vec<SocketAddr>>)> {
        assert_unlocked("waits for a lookup");
        let mut running = (!wait.is_zero()).then(|| self.name.lock())?;
        while running.is_none() {
            self.begun.wait(&mut running, None);
        }
        Some((running.take()?, Ok(vec![address(node::ID.0)])))
    }
}
