//! A client on real sockets whose clock stands still, and whose datagrams a test can see and drop.
//! It repeats a poll only if the test advances the clock, so any other poll proves a notice.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use biglock::{Clock, Outside};
use biglock_udp::codec::{self, AnyAsk, CallOutcome, Notice, Outcome};
use biglock_udp::internals::{
    CLIENT_RECEIVE_BUFFER, ClientDatagrams, ClientSystem, Datagrams, HostLookups, LaneSocket,
    Received,
};
use biglock_udp::{Client, ClientConfig, KvClient, NodeAddress};

use crate::cluster::CLUSTER;
use crate::common::{TIMEOUT, loopback};
use crate::fake_node::request;

#[derive(Default)]
pub struct Traffic {
    /// The polls that have left, and those that the node has called unchanged.
    pub polls: usize,
    pub unchanged: usize,
    /// The plain reads that have left.
    pub reads: usize,
    /// The notices that name a query, including the dropped ones.
    pub notices: usize,
    pub drops_notices: bool,
    pub duplicates_notices: bool,
    /// Replies to polls wait until this is false again.
    pub holds_replies: bool,
    /// A change gives every socket a new port, as if a NAT had lost its mappings.
    pub mapping: u32,
    /// The client and the number of each latest request of these kinds.
    latest_poll: (u64, u32),
    latest_listen: (u64, u32),
    /// All requests for the members, which a slow node could still be working on.
    member_requests: Vec<(u64, u32)>,
}

#[derive(Default)]
pub struct Tap {
    traffic: Mutex<Traffic>,
    changed: Condvar,
}

impl Tap {
    pub fn client(config: ClientConfig) -> (Arc<Tap>, KvClient) {
        let tap = Arc::new(Tap::default());
        let shared = tap.clone();
        let open_socket = move || {
            let socket = Socket {
                tap: shared.clone(),
                port: Mutex::new((0, UdpSocket::bind(loopback())?)),
                duplicate: Mutex::new(None),
            };
            Ok(LaneSocket {
                socket: Box::new(socket),
                local: loopback(),
                seed: fastrand::u64(..),
                salt: fastrand::u128(..),
            })
        };
        let system = ClientSystem {
            open_socket: Box::new(open_socket),
            lookups: Box::new(NoLookups),
            clock: Clock::manual(),
            process_id: || 1,
        };
        (tap, Client::over(config, system).unwrap().into())
    }

    pub fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.traffic.lock().unwrap()
    }

    pub fn change(&self, change: impl FnOnce(&mut Traffic)) {
        change(&mut self.traffic());
        self.changed.notify_all();
    }

    #[track_caller]
    pub fn wait_until(&self, holds: impl Fn(&Traffic) -> bool) {
        let waited = (self.changed).wait_timeout_while(self.traffic(), TIMEOUT, |it| !holds(it));
        let has_timed_out = waited.unwrap().1.timed_out();
        assert!(!has_timed_out, "the expected traffic does not come");
    }

    /// Records a received datagram. Returns how many copies of it reach the client.
    fn on_received(&self, datagram: &[u8]) -> usize {
        let mut traffic = self.traffic();
        let Ok((_, reply)) = codec::decode_client_reply(datagram, CLUSTER) else {
            return 1;
        };
        let (Outcome::Value(value), id) = (&reply.outcome, (reply.client, reply.xid as u32)) else {
            return 1;
        };
        self.changed.notify_all();
        if id == traffic.latest_poll {
            let outcomes: Vec<CallOutcome> = biglock::codec::decode(value).unwrap();
            let unchanged = outcomes.iter().filter(|it| **it == CallOutcome::Unchanged);
            traffic.unchanged += unchanged.count();
            drop(self.changed.wait_while(traffic, |it| it.holds_replies));
        } else if id == traffic.latest_listen
            && let Ok(Notice::Changed(queries)) = biglock::codec::decode(value)
            && !queries.is_empty()
        {
            traffic.notices += 1;
            let copies = 1 + usize::from(traffic.duplicates_notices);
            return if traffic.drops_notices { 0 } else { copies };
        }
        1
    }

    /// Records a datagram to send. Returns false if the node would ignore it.
    fn on_sent(&self, datagram: &[u8]) -> bool {
        let (Some(request), traffic) = (request(datagram), &mut *self.traffic()) else {
            return true;
        };
        let id = (request.client, request.xid as u32);
        match request.ask {
            AnyAsk::Watches { polls, .. } => {
                (traffic.polls, traffic.latest_poll) = (traffic.polls + polls.len(), id);
            }
            AnyAsk::Members => traffic.member_requests.push(id),
            // A node ignores a request while one with the same ID is pending.
            AnyAsk::Listen { .. } if traffic.member_requests.contains(&id) => return false,
            AnyAsk::Listen { .. } => traffic.latest_listen = id,
            AnyAsk::Read(_) => traffic.reads += 1,
            _ => {}
        }
        self.changed.notify_all();
        true
    }
}

/// Advances the clock of a tapped client.
pub fn pass(client: &KvClient, time: Duration) {
    let monitor = client.client().monitor();
    monitor.tick(&mut Outside::caller(), monitor.clock().now() + time);
}

struct Socket {
    tap: Arc<Tap>,
    /// The socket, and the mapping for which it was opened.
    port: Mutex<(u32, UdpSocket)>,
    duplicate: Mutex<Option<(Vec<u8>, SocketAddr)>>,
}

impl Socket {
    fn port(&self) -> MutexGuard<'_, (u32, UdpSocket)> {
        let (mapping, mut port) = (self.tap.traffic().mapping, self.port.lock().unwrap());
        if port.0 != mapping {
            *port = (mapping, UdpSocket::bind(loopback()).unwrap());
        }
        port
    }
}

impl Datagrams for Socket {
    fn send(&self, bytes: &[u8], to: SocketAddr, _: Option<IpAddr>) -> io::Result<()> {
        if self.tap.on_sent(bytes) {
            self.port().1.send_to(bytes, to)?;
        }
        Ok(())
    }

    fn receive(&self, _: &mut [u8], _: bool) -> io::Result<Received> {
        panic!("the client waits without a timeout");
    }

    fn receive_now(&self, _: &mut [u8]) -> Option<Received> {
        None
    }

    fn receive_buffer(&self) -> usize {
        CLIENT_RECEIVE_BUFFER / 8
    }
}

impl ClientDatagrams for Socket {
    fn receive_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<Received> {
        if let Some((datagram, from)) = self.duplicate.lock().unwrap().take() {
            buffer[..datagram.len()].copy_from_slice(&datagram);
            return Ok((datagram.len(), from, None));
        }
        let (length, from) = {
            let (_, socket) = &*self.port();
            socket.set_read_timeout(Some(wait))?;
            socket.recv_from(buffer)?
        };
        match self.tap.on_received(&buffer[..length]) {
            0 => return Err(io::ErrorKind::TimedOut.into()),
            1 => {}
            _ => *self.duplicate.lock().unwrap() = Some((buffer[..length].into(), from)),
        }
        Ok((length, from, None))
    }

    fn next_closed_port(&self) -> Option<SocketAddr> {
        None
    }
}

struct NoLookups;

impl HostLookups for NoLookups {
    fn begin(&self, name: &NodeAddress) {
        panic!("the client looks up {name}");
    }

    fn next(&self, _: Duration) -> Option<(NodeAddress, io::Result<Vec<SocketAddr>>)> {
        None
    }
}
