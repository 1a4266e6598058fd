//! A single-threaded relay that forwards every datagram between the test's hosts. It drops and
//! delays datagrams in user space, so it needs no kernel module and works the same on every
//! machine.
//!
//! At the far end of each host's veth pair, the relay binds one socket to each peer's address. For
//! example, at host A's veth pair, the socket with B's address receives A's datagrams for B, and
//! delivers B's datagrams to A.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::io::ErrorKind;
use std::net::{SocketAddr, SocketAddrV4, UdpSocket};
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::Context;
use biglock::{Clock, Time};
use biglock_launcher::Namespace;
use crossbeam_channel::{Receiver, Sender, TryRecvError};
use fastrand::Rng;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::host::{HostId, NODE_PORT};
use super::links::Links;

/// How often the relay thread checks for new hosts and for shutdown.
const LONGEST_WAIT: Duration = Duration::from_millis(20);

/// How long the relay keeps an idle socket that is bound to a client's address.
const IDLE: Duration = Duration::from_secs(20);

/// A handle to the relay thread. Dropping it stops the thread.
pub struct Wire {
    hosts: Option<Sender<(HostId, Namespace)>>,
    thread: Option<JoinHandle<()>>,
}

/// A relay socket at one host's veth pair, bound to the address of a remote peer.
struct Port {
    socket: UdpSocket,
    used: Time,
}

/// Identifies a `Port` by the host that it serves and the remote address that it is bound to.
type PortId = (HostId, SocketAddrV4);

/// A datagram in transit. Datagrams are ordered by arrival time.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Datagram {
    arrives: Time,
    number: u64,
    from: SocketAddrV4,
    to: SocketAddrV4,
    content: Arc<[u8]>,
}

struct Carrier {
    links: Arc<Mutex<Links>>,
    rng: Rng,
    clock: Clock,
    cables: BTreeMap<HostId, Namespace>,
    ports: BTreeMap<PortId, Port>,
    on_the_way: BinaryHeap<Reverse<Datagram>>,
    datagrams: u64,
    buffer: Vec<u8>,
}

impl Wire {
    /// Starts the thread. There are no hosts yet.
    pub fn start(links: Arc<Mutex<Links>>, seed: u64) -> anyhow::Result<Wire> {
        let (hosts, added) = crossbeam_channel::unbounded();
        let mut carrier = Carrier {
            links,
            rng: Rng::with_seed(seed),
            clock: Clock::monotonic(),
            cables: BTreeMap::new(),
            ports: BTreeMap::new(),
            on_the_way: BinaryHeap::new(),
            datagrams: 0,
            buffer: vec![0; 1 << 16],
        };
        let thread = thread::Builder::new()
            .name("wire".into())
            .spawn(move || {
                if let Err(error) = carrier.run(&added) {
                    eprintln!("the wire failed: {error:#}");
                }
            })
            .context("cannot start a thread for the network")?;
        Ok(Wire {
            hosts: Some(hosts),
            thread: Some(thread),
        })
    }

    /// Connects a host with all others.
    pub fn connect(&self, id: HostId, cable: Namespace) {
        if let Some(hosts) = &self.hosts {
            let _ = hosts.send((id, cable));
        }
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.hosts = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Carrier {
    fn run(&mut self, added: &Receiver<(HostId, Namespace)>) -> anyhow::Result<()> {
        loop {
            match added.try_recv() {
                Ok((id, cable)) => self.connect(id, cable)?,
                Err(TryRecvError::Disconnected) => return Ok(()),
                Err(TryRecvError::Empty) => {}
            }
            let ready = self.wait()?;
            self.collect(&ready);
            self.deliver()?;
        }
    }

    /// Adds a host to the relay. For each existing host, opens two sockets, so that the nodes on
    /// the two hosts can send to each other.
    fn connect(&mut self, id: HostId, cable: Namespace) -> anyhow::Result<()> {
        let others: Vec<HostId> = self.cables.keys().copied().collect();
        self.cables.insert(id, cable);
        for other in others {
            self.open((id, other.node()))?;
            self.open((other, id.node()))?;
        }
        Ok(())
    }

    fn open(&mut self, id: PortId) -> anyhow::Result<()> {
        let (host, remote) = id;
        if self.ports.contains_key(&id) {
            return Ok(());
        }
        let cable = self.cables.get(&host).context("no such host")?;
        let socket = cable.visit(|| UdpSocket::bind(remote))?;
        // The address is unavailable while the remote host is switched off, which is not an error.
        if matches!(&socket, Err(error) if error.kind() == ErrorKind::AddrNotAvailable) {
            return Ok(());
        }
        let socket = socket.with_context(|| format!("cannot stand for {remote} at {host:?}"))?;
        socket.set_nonblocking(true)?;
        let used = self.clock.now();
        self.ports.insert(id, Port { socket, used });
        Ok(())
    }

    /// Waits until a socket is readable or a delayed datagram is due for delivery. Returns the
    /// ports whose sockets are readable.
    fn wait(&mut self) -> anyhow::Result<Vec<PortId>> {
        let now = self.clock.now();
        let due = self.on_the_way.peek();
        let wait = due.map_or(LONGEST_WAIT, |Reverse(next)| next.arrives.since(now));
        let wait = Timespec::try_from(wait.min(LONGEST_WAIT)).context("a short time")?;
        let ports = self.ports.values();
        let mut sockets: Vec<PollFd<'_>> = ports
            .map(|port| PollFd::from_borrowed_fd(port.socket.as_fd(), PollFlags::IN))
            .collect();
        match poll(&mut sockets, Some(&wait)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let ready = sockets.iter().zip(self.ports.keys());
        let ready = ready.filter(|(socket, _)| !socket.revents().is_empty());
        Ok(ready.map(|(_, id)| *id).collect())
    }

    /// Reads the datagrams from the `ready` ports, applies the link faults, and schedules the
    /// deliveries.
    fn collect(&mut self, ready: &[PortId]) {
        let now = self.clock.now();
        for id @ (_, to) in ready {
            let Some(port) = self.ports.get_mut(id) else {
                continue;
            };
            while let Ok((length, from)) = port.socket.recv_from(&mut self.buffer) {
                let SocketAddr::V4(from) = from else { continue };
                port.used = now;
                let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
                let link = (HostId::of(from), HostId::of(*to));
                let Some(leaves) = links.enqueue(now, link, length) else {
                    continue;
                };
                let copies = links.copies(link.0, link.1, &mut self.rng);
                drop(links);
                let content: Arc<[u8]> = self.buffer[..length].into();
                for delay in copies {
                    self.datagrams += 1;
                    self.on_the_way.push(Reverse(Datagram {
                        arrives: leaves + delay,
                        number: self.datagrams,
                        from,
                        to: *to,
                        content: content.clone(),
                    }));
                }
            }
        }
        let is_used =
            |id: &PortId, port: &mut Port| id.1.port() == NODE_PORT || now.since(port.used) < IDLE;
        self.ports.retain(is_used);
    }

    /// Delivers the datagrams that are due.
    fn deliver(&mut self) -> anyhow::Result<()> {
        let now = self.clock.now();
        while let Some(Reverse(next)) = self.on_the_way.peek()
            && next.arrives <= now
        {
            let Some(Reverse(datagram)) = self.on_the_way.pop() else {
                break;
            };
            let (host, from) = (HostId::of(datagram.to), datagram.from);
            if !self.cables.contains_key(&host) {
                continue;
            }
            self.open((host, from))?;
            if let Some(port) = self.ports.get_mut(&(host, from)) {
                port.used = now;
                // A full buffer loses the datagram, as on a real network.
                let _ = port.socket.send_to(&datagram.content, datagram.to);
            }
        }
        Ok(())
    }
}
