//! The operating system of the clients: their threads, sockets and clock.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::future::{pending, poll_fn};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use biglock::{Clock, Time};
use biglock_udp::internals::{
    Batch, CLIENT_RECEIVE_BUFFER, ClientDatagrams, ClientSystem, Datagrams, HostLookups,
    LaneSocket, Received, ReceivedBatch,
};
use biglock_udp::{Client, ClientConfig, NodeAddress};
use fastrand::Rng;

use crate::host::{Parcel, Socket};
use crate::locked;
use crate::tasks::{self, NewTask};

/// A handle with which a scenario and its tasks start clients and further tasks, and wait.
#[derive(Clone)]
pub struct System {
    clock: Clock,
    tables: Arc<Mutex<Tables>>,
    resources: Arc<Mutex<Resources>>,
}

thread_local! {
    /// The process that clients see themselves in. A test changes it to imitate a fork.
    pub static PROCESS_ID: Cell<u32> = const { Cell::new(1) };
}

/// What the clients can use, and what they have used.
#[derive(Default)]
pub struct Resources {
    /// All sockets that were ever opened.
    pub sockets: Vec<Arc<Socket>>,
    /// The limit on their number.
    pub max_sockets: Option<usize>,
    /// The number of jobs that the clients have started on threads of their own.
    pub jobs: usize,
    /// What every host name resolves to, without a delay. If it is `None`, lookups fail.
    pub resolves_to: Option<SocketAddr>,
    /// The number of lookups.
    pub dns_queries: usize,
    /// How long the thread that begins a lookup is held up, as on a busy machine.
    pub dns_stall: Duration,
}

struct Tables {
    new_tasks: Vec<NewTask>,
    ports: BTreeMap<SocketAddr, Arc<Port>>,
    lookups: VecDeque<NodeAddress>,
    random: Rng,
}

/// The socket of one lane.
struct Port {
    socket: Arc<Socket>,
    /// The addresses from which the socket has got "port unreachable".
    closed: Mutex<VecDeque<SocketAddr>>,
    reader: Mutex<Option<Waker>>,
}

/// A lane's handle to its socket.
struct OpenPort(System, Arc<Port>);

impl System {
    pub(crate) fn new(clock: Clock, seed: u64) -> System {
        let tables = Arc::new(Mutex::new(Tables {
            new_tasks: Vec::new(),
            ports: BTreeMap::new(),
            lookups: VecDeque::new(),
            random: Rng::with_seed(seed),
        }));
        System {
            clock,
            tables,
            resources: Arc::default(),
        }
    }

    /// What the clients can use, and what they have used.
    pub fn resources(&self) -> MutexGuard<'_, Resources> {
        locked(&self.resources)
    }

    /// The virtual time.
    pub fn now(&self) -> Time {
        self.clock.now()
    }

    /// Starts a task. It may block in the methods of this type, and on a client's socket.
    pub fn spawn(&self, body: impl FnOnce() + Send + 'static) {
        self.add_task(Box::new(body), false);
    }

    fn add_task(&self, body: Box<dyn FnOnce() + Send>, is_dispatcher: bool) {
        locked(&self.tables).new_tasks.push(NewTask {
            body,
            is_dispatcher,
        });
    }

    /// Lets the calling task await `future`. Drops it if it has not ended by the time `until`.
    pub fn wait<F: Future>(&self, until: Time, future: F) -> Option<F::Output> {
        let (mut future, waker) = (pin!(future), tasks::waker());
        loop {
            match future.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(output) => return Some(output),
                Poll::Pending if until <= self.now() => return None,
                Poll::Pending => tasks::park(until),
            }
        }
    }

    /// Suspends the calling task for this time.
    pub fn sleep(&self, time: Duration) {
        self.wait(self.now() + time, pending::<()>());
    }

    /// Creates a client on the host `ip` that has no threads, for one blocking call at a time.
    pub fn threadless_client(&self, config: ClientConfig, ip: IpAddr) -> Client {
        let (system, has_offload) = (self.clone(), config.offload);
        let surroundings = ClientSystem {
            open_socket: Box::new(move || system.open_socket(ip, has_offload)),
            lookups: Box::new(self.clone()),
            clock: self.clock.clone(),
            process_id: || PROCESS_ID.get(),
        };
        Client::over(config, surroundings).expect("the configuration is valid")
    }

    /// Creates a client on the host `ip`, whose threads are tasks. Use the `_async` form of its
    /// commands and reads, because the blocking form can wait for another thread.
    pub fn client(&self, config: ClientConfig, ip: IpAddr) -> Client {
        let client = self.threadless_client(config, ip);
        let (system, threads) = (self.clone(), client.manual_threads());
        let dispatch = move || {
            loop {
                match threads.take_job() {
                    Ok(job) => {
                        system.resources().jobs += 1;
                        system.spawn(move || job.run());
                    }
                    Err(due) => tasks::park(due),
                }
            }
        };
        self.add_task(Box::new(dispatch), true);
        client
    }

    fn open_socket(&self, ip: IpAddr, has_offload: bool) -> io::Result<LaneSocket> {
        let Resources {
            sockets,
            max_sockets,
            ..
        } = &mut *self.resources();
        if max_sockets.is_some_and(|limit| sockets.len() >= limit) {
            return Err(io::Error::other("too many open files"));
        }
        let port = Arc::new(Port {
            socket: Arc::new(Socket::new(has_offload)),
            closed: Mutex::default(),
            reader: Mutex::default(),
        });
        let tables = &mut *locked(&self.tables);
        sockets.push(port.socket.clone());
        let local = SocketAddr::new(ip, sockets.len() as u16);
        tables.ports.insert(local, port.clone());
        Ok(LaneSocket {
            socket: Box::new(OpenPort(self.clone(), port)),
            local,
            seed: tables.random.u64(..),
            salt: tables.random.u128(..),
        })
    }

    pub(crate) fn take_new_tasks(&self) -> Vec<NewTask> {
        std::mem::take(&mut locked(&self.tables).new_tasks)
    }

    /// Takes what each socket has sent, and forgets the sockets that are closed.
    pub(crate) fn take_sent(&self) -> Vec<(SocketAddr, Parcel)> {
        let mut sent = Vec::new();
        locked(&self.tables).ports.retain(|&from, port| {
            sent.extend(port.socket.take_sent().into_iter().map(|it| (from, it)));
            Arc::strong_count(port) > 1
        });
        sent
    }

    /// Puts `parcel` into the client's socket at the address `to`, if there is one.
    pub(crate) fn deliver(&self, to: SocketAddr, parcel: Parcel) {
        self.signal(to, |port| port.socket.arrive(parcel));
    }

    /// Tells that socket that nothing listens at the address `closed`.
    pub(crate) fn report_closed_port(&self, to: SocketAddr, closed: SocketAddr) {
        self.signal(to, |port| locked(&port.closed).push_back(closed));
    }

    fn signal(&self, to: SocketAddr, change: impl FnOnce(&Port)) {
        if let Some(port) = locked(&self.tables).ports.get(&to) {
            change(port);
            locked(&port.reader).iter().for_each(Waker::wake_by_ref);
        }
    }
}

impl Datagrams for OpenPort {
    fn send(&self, bytes: &[u8], to: SocketAddr, own: Option<IpAddr>) -> io::Result<()> {
        self.1.socket.send(bytes, to, own)
    }

    fn send_batch(&self, batch: Batch<'_>, to: SocketAddr, own: Option<IpAddr>) -> io::Result<()> {
        self.1.socket.send_batch(batch, to, own)
    }

    fn receive(&self, _: &mut [u8], _: bool) -> io::Result<Received> {
        panic!("the client waits without a timeout");
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        self.1.socket.receive_now(buffer)
    }

    fn receive_batch_now(&self, buffer: &mut [u8]) -> Option<ReceivedBatch> {
        self.1.socket.receive_batch_now(buffer)
    }

    fn is_congested(&self) -> bool {
        self.1.socket.is_congested()
    }

    fn receive_buffer(&self) -> usize {
        // Linux doubles it.
        2 * CLIENT_RECEIVE_BUFFER
    }
}

impl ClientDatagrams for OpenPort {
    fn receive_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<Received> {
        Ok(self.receive_batch_within(buffer, wait)?.0)
    }

    fn receive_batch_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<ReceivedBatch> {
        let OpenPort(system, port) = self;
        locked(&port.socket.faults).on_receive()?;
        let arrival = poll_fn(|context| {
            if !locked(&port.closed).is_empty() {
                return Poll::Ready(Err(ErrorKind::ConnectionRefused.into()));
            }
            *locked(&port.reader) = Some(context.waker().clone());
            (self.receive_batch_now(buffer)).map_or(Poll::Pending, |it| Poll::Ready(Ok(it)))
        });
        let received = system.wait(system.now() + wait, arrival);
        *locked(&port.reader) = None;
        received.unwrap_or(Err(ErrorKind::TimedOut.into()))
    }

    fn next_closed_port(&self) -> Option<SocketAddr> {
        locked(&self.1.closed).pop_front()
    }
}

/// A client also waits here when it pauses.
impl HostLookups for System {
    fn begin(&self, name: &NodeAddress) {
        locked(&self.tables).lookups.push_back(name.clone());
        self.resources().dns_queries += 1;
        let stall = self.resources().dns_stall;
        self.sleep(stall);
    }

    fn next(&self, wait: Duration) -> Option<(NodeAddress, io::Result<Vec<SocketAddr>>)> {
        if locked(&self.tables).lookups.is_empty() {
            self.sleep(wait);
        }
        let found = self.resources().resolves_to.map(|address| vec![address]);
        let found = found.ok_or_else(|| io::Error::other("the name server is down"));
        Some((locked(&self.tables).lookups.pop_front()?, found))
    }
}
