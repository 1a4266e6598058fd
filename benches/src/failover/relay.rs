//! A UDP relay that adds delay, jitter and packet loss on loopback. It needs no privileges.
//!
//! The relay owns one *proxy* socket for each node and client, and a node advertises its proxy's
//! address as its own. When A sends a datagram to B's proxy, the relay delays it and then forwards
//! it to B from A's proxy.
//!
//! When a node's process exits, the relay closes the node's proxy socket. Senders then get a "port
//! unreachable" error directly from the operating system, without simulated delay or loss.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::sockopt::set_socket_recv_buffer_size;

use super::scenario::Network;
use crate::support::processes::spawn;
use crate::support::results::nanos;
use crate::support::stopwatch::{Moment, now};

/// The idle timeout of a client's proxy socket. The relay closes the socket once the client has
/// sent nothing for `IDLE + 4 × RTT`.
const IDLE: Duration = Duration::from_secs(2);

/// The largest UDP payload that fits into an Ethernet frame. The relay drops larger datagrams, so
/// that nodes and clients use the datagram size of a real network instead of loopback's much larger
/// size.
const MAX_DATAGRAM: usize = 1472;

/// The receive buffer size of a proxy socket. It equals that of a node's own socket, so that the
/// proxy does not drop a burst that the node could have received.
const RECEIVE_BUFFER: usize = 4 << 20;

/// The addresses of a node.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The address on which the node's process listens.
    pub listen: SocketAddr,
    /// The address to which other nodes and clients send. With a relay, this is the node's proxy.
    pub public: SocketAddr,
}

/// A handle to the relay's thread. The thread exits once this handle and every `Port` are dropped.
pub struct Relay {
    /// The control connection to the relay's thread. A command is two bytes: a node's index, then 1
    /// to open or 0 to close that node's port. The thread acknowledges with one byte.
    orders: Arc<TcpStream>,
}

/// A guard that keeps a node's public port (its proxy socket) open until the guard is dropped.
pub struct Port {
    orders: Arc<TcpStream>,
    node: u8,
}

impl Relay {
    /// Starts the relay's thread. Each node's public port stays closed until `open` is called.
    ///
    /// # Panics
    /// If the system provides no socket or thread.
    pub fn start(network: Network, routes: Vec<Route>) -> Relay {
        let (orders, received) = connected_pair().expect("a pair of sockets");
        spawn("relay", move || {
            let mut proxies = Proxies {
                network,
                routes,
                proxies: BTreeMap::new(),
                in_transit: BTreeMap::new(),
                count: 0,
                buffer: vec![0; 1 << 16],
            };
            while proxies.step(&received) {}
        });
        Relay {
            orders: Arc::new(orders),
        }
    }

    /// Opens the public port of the node with the given zero-based index.
    ///
    /// # Panics
    /// If another process has taken the port.
    pub fn open(&self, node: usize) -> Port {
        let (orders, node) = (self.orders.clone(), node as u8);
        order(&orders, node, true).expect("the relay runs");
        Port { orders, node }
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        let _ = order(&self.orders, self.node, false);
    }
}

/// Returns both ends of a loopback TCP connection, for sending commands to the relay's thread.
/// Unlike a channel, a socket can be polled together with the relay's UDP sockets.
fn connected_pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let near = TcpStream::connect(listener.local_addr()?)?;
    Ok((near, listener.accept()?.0))
}

fn order(mut orders: &TcpStream, node: u8, is_open: bool) -> io::Result<()> {
    orders.write_all(&[node, is_open.into()])?;
    orders.read_exact(&mut [0])
}

struct Proxy {
    socket: Rc<UdpSocket>,
    used: Moment,
}

struct Datagram {
    /// The sender's proxy socket. If the sender exits, this reference keeps the socket open until
    /// the datagram has been forwarded.
    from: Rc<UdpSocket>,
    to: SocketAddr,
    bytes: Vec<u8>,
}

struct Proxies {
    network: Network,
    routes: Vec<Route>,
    /// The proxy socket of each node and client, keyed by that node's or client's real address.
    proxies: BTreeMap<SocketAddr, Proxy>,
    /// The delayed datagrams, keyed by delivery time and a sequence number that breaks ties.
    in_transit: BTreeMap<(Moment, u64), Datagram>,
    count: u64,
    buffer: Vec<u8>,
}

impl Proxies {
    /// Runs one iteration of the relay's event loop: receives new datagrams, forwards those that
    /// are due, and handles a command from `orders`. Returns false once `orders` has been closed.
    fn step(&mut self, mut orders: &TcpStream) -> bool {
        let next = self.in_transit.keys().next();
        let wait = next.and_then(|(at, _)| Timespec::try_from(at.since(now())).ok());
        let sockets = self.proxies.values().map(|proxy| &proxy.socket);
        let mut polled: Vec<_> = sockets
            .map(|socket| PollFd::new(socket, PollFlags::IN))
            .collect();
        polled.push(PollFd::new(orders, PollFlags::IN));
        // If a signal interrupts the poll, no socket is marked ready, so the error can be ignored.
        let _ = poll(&mut polled, wait.as_ref());
        let is_ready = |polled: &PollFd<'_>| !polled.revents().is_empty();
        let has_order = polled.last().is_some_and(is_ready);
        let ready = self
            .proxies
            .keys()
            .zip(&polled)
            .filter(|(_, polled)| is_ready(polled));
        let ready: Vec<SocketAddr> = ready.map(|(to, _)| *to).collect();

        for to in ready {
            self.receive(to);
        }
        self.deliver();
        let idle = IDLE + 4 * self.network.longest_round_trip();
        let (routes, at) = (&self.routes, now());
        self.proxies
            .retain(|of, proxy| is_node(routes, *of) || at.since(proxy.used) < idle);
        if has_order {
            let mut order = [0; 2];
            if orders.read_exact(&mut order).is_err() {
                return false;
            }
            self.set_open(self.routes[usize::from(order[0])], order[1] != 0);
            return orders.write_all(&[0]).is_ok();
        }
        true
    }

    fn set_open(&mut self, route: Route, is_open: bool) {
        self.proxies.remove(&route.listen);
        if is_open {
            let is_of_other = |from: &UdpSocket| from.local_addr().ok() != Some(route.public);
            self.in_transit
                .retain(|_, datagram| is_of_other(&datagram.from));
            let proxy = Proxy::bind(route.public).expect("the public port of a node is free");
            self.proxies.insert(route.listen, proxy);
        }
    }

    /// Reads all datagrams waiting at the proxy of `to`, and either drops each one or schedules its
    /// delayed delivery.
    fn receive(&mut self, to: SocketAddr) {
        let socket = self.proxies[&to].socket.clone();
        while let Ok((length, source)) = socket.recv_from(&mut self.buffer) {
            if length <= MAX_DATAGRAM
                && fastrand::f64() >= self.network.loss
                && let Some(from) = self.proxy_of(source)
            {
                let jitter = self.network.jitter.mul_f64(fastrand::f64());
                let arrival = Moment(now().0 + nanos(self.network.round_trip / 2 + jitter));
                let bytes = self.buffer[..length].to_vec();
                self.count += 1;
                self.in_transit
                    .insert((arrival, self.count), Datagram { from, to, bytes });
            }
        }
    }

    /// Returns the proxy socket of the sender `source`, creating it if the sender is a new client.
    /// Returns `None` for a node whose port is closed.
    fn proxy_of(&mut self, source: SocketAddr) -> Option<Rc<UdpSocket>> {
        if !is_node(&self.routes, source) && !self.proxies.contains_key(&source) {
            let proxy = Proxy::bind((Ipv4Addr::LOCALHOST, 0).into())?;
            self.proxies.insert(source, proxy);
        }
        let proxy = self.proxies.get_mut(&source)?;
        proxy.used = now();
        Some(proxy.socket.clone())
    }

    fn deliver(&mut self) {
        while let Some(first) = self.in_transit.first_entry()
            && first.key().0 <= now()
        {
            let Datagram { from, to, bytes } = first.remove();
            let _ = from.send_to(&bytes, to);
        }
    }
}

impl Proxy {
    fn bind(address: SocketAddr) -> Option<Proxy> {
        let socket = UdpSocket::bind(address).ok()?;
        socket.set_nonblocking(true).ok()?;
        let _ = set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER);
        Some(Proxy {
            socket: Rc::new(socket),
            used: now(),
        })
    }
}

fn is_node(routes: &[Route], address: SocketAddr) -> bool {
    routes.iter().any(|route| route.listen == address)
}
