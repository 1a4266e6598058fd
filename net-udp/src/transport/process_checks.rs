//! Finds out whether the process of another node has ended.
//!
//! If no process listens on a port, its machine refuses the datagrams to it with an ICMP message.
//! The system reports that to a socket that is connected to this port. The socket of the node is
//! connected to none, so each question has a socket of its own.
//!
//! The datagram is a status request, which the nodes of every release answer. A supervisor may have
//! restarted the node before the question arrives. The answer shows that: the new process has never
//! won an election. If there is no answer, the machine may be down or a firewall in between. Then
//! nothing is known.
//!
//! Linux sends one ICMP message a second to another machine, after the first six, and clients on
//! that machine use them up. It does not limit the refusals of TCP. So while the leader runs, this
//! node asks for its [TCP port](crate::socket::probe_port) and tries it. If that works, later
//! checks in the same term begin there.

use std::cell::Cell;
use std::fmt;
use std::io::ErrorKind::ConnectionRefused;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use biglock::lock::WaitState;
use biglock::{Inbox, Outside, Term, Time};

use crate::authentication::Keys;
use crate::client::QueryError;
use crate::link::Link;
use crate::link::system::System;
use crate::locked_state::WaiterKind;
use crate::socket::any_address;

/// How often a node tries the TCP port of a leader, and the time between two attempts.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);

/// The TCP port of a leader. Another process has another one, so it is valid for one term.
#[derive(Clone, Copy)]
pub(super) struct KnownPort {
    leader: (SocketAddr, Term),
    /// `None` until a connection has succeeded.
    port: Option<SocketAddr>,
    attempts: u32,
    next_attempt: Option<Time>,
}

/// The thread "process checks".
pub struct ProcessChecks {
    pub(super) link: Arc<Link>,
    pub(super) inbox: Inbox,
    pub(super) known: Cell<Option<KnownPort>>,
}

impl ProcessChecks {
    /// Waits for a question, and answers it. Returns false when the transport stops.
    pub fn turn(&self, outside: &mut Outside) -> bool {
        let link = &*self.link;
        let attempt = self.known.get().and_then(|known| known.next_attempt);
        let asked = link.enter(outside, "take a process to check", |state| {
            let what = "a process to check";
            state.wait_checked(WaiterKind::ProcessChecks, what, move |state, now| {
                let is_due = attempt.is_some_and(|attempt| attempt <= now);
                match state.stopping || state.process_check.is_some() || is_due {
                    true => WaitState::Ready(()),
                    false => WaitState::NotBefore(attempt),
                }
            });
            let asked = state.process_check.take();
            (!state.stopping).then_some(asked)
        });
        let Some(asked) = asked else {
            return false;
        };
        let Some((address, check)) = asked else {
            self.try_port();
            return true;
        };
        let leader = (address, self.inbox.status(outside).term);
        match self.check(leader) {
            Ok(true) => self.inbox.process_ended(outside, check),
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(node = link.id.0, %address, %error, "cannot check a process");
            }
        }
        true
    }

    /// Whether the leader of this term has ended.
    fn check(&self, leader: (SocketAddr, Term)) -> Result<bool, QueryError> {
        let (link, address) = (&*self.link, leader.0);
        let (system, keys) = (&*link.system, link.keys.as_ref());
        let known = self.known.get().filter(|known| known.leader == leader);
        if let Some(port) = known.and_then(|known| known.port)
            && let Err(error) = system.connect((source(link.local, address), port))
            && error.kind() == ConnectionRefused
        {
            return Ok(true);
        }
        // This question also makes the leader close the connection.
        let has_ended = has_ended(system, link.local, address, link.cluster, keys)?;
        if has_ended == Some(true) {
            self.known.set(None);
        } else if known.is_none() && !address.ip().is_loopback() {
            self.known.set(Some(KnownPort {
                leader,
                port: None,
                attempts: 0,
                next_attempt: Some(link.now() + PAUSE),
            }));
            if has_ended.is_some() {
                self.try_port();
            }
        }
        Ok(has_ended == Some(true))
    }

    /// Asks the latest leader for its TCP port, and connects to it.
    fn try_port(&self) {
        let Some(mut known) = self.known.get() else {
            return;
        };
        let (link, address) = (&*self.link, known.leader.0);
        let (from, keys) = (source(link.local, address), link.keys.as_ref());
        let named = link.system.probe_port((from, address), link.cluster, keys);
        if let Ok(Some(port)) = named {
            let port = with_port(address, port);
            known.port = link.system.connect((from, port)).ok().map(|()| port);
        }
        known.attempts += 1;
        let is_open = known.port.is_none() && !matches!(named, Ok(None));
        known.next_attempt = (is_open && known.attempts < ATTEMPTS).then(|| link.now() + PAUSE);
        self.known.set(Some(known));
    }
}

/// The address of the node, so that the same rules of firewalls apply, with any port.
fn source(local: SocketAddr, to: SocketAddr) -> SocketAddr {
    match local.is_ipv4() == to.is_ipv4() {
        true => with_port(local, 0),
        false => any_address(to.is_ipv4()),
    }
}

fn with_port(mut address: SocketAddr, port: u16) -> SocketAddr {
    address.set_port(port);
    address
}

/// Whether the leader at this address has ended: no process listens there, or one that never led.
/// `None` if there is no answer.
fn has_ended(
    system: &dyn System,
    local: SocketAddr,
    address: SocketAddr,
    cluster: u64,
    keys: Option<&Keys>,
) -> Result<Option<bool>, QueryError> {
    match system.probe((source(local, address), address), cluster, keys) {
        Ok(elections_won) => Ok(Some(elections_won == Some(0))),
        Err(QueryError::Refused { .. }) => Ok(Some(true)),
        Err(QueryError::TimedOut { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

impl fmt::Debug for ProcessChecks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProcessChecks").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, UdpSocket};
    use std::time::Duration;

    use biglock::raft::{Body, VoteResult};
    use biglock::{Clock, Config, MemoryStorage, Message, Node, NodeId, Term, Time};

    use super::*;
    use crate::codec::{Request, STATUS_DATAGRAM, decode_request};
    use crate::link::system::OperatingSystem;
    use crate::{UdpConfig, UdpTransport};

    const CLUSTER: u64 = 7;

    /// Asks from sockets of all kinds about a port on which no process listens.
    #[test]
    fn a_port_without_a_process_is_refused() {
        let keys = Keys::new(["46f1c5a3d2b07e98c4416a0be5d92f73"]).expect("a long key");
        for (ip, locals) in [
            ("127.0.0.1", ["127.0.0.1:1", "0.0.0.0:1", "[::]:1"]),
            ("::1", ["[::1]:1", "[::]:1", "0.0.0.0:1"]),
        ] {
            let Ok(socket) = UdpSocket::bind((ip, 0)) else {
                // This machine has no IPv6.
                continue;
            };
            let address = socket.local_addr().expect("it has an address");
            drop(socket);
            for local in locals.map(|local| local.parse().expect("an address")) {
                for keys in [None, Some(&keys)] {
                    let refused = has_ended(&OperatingSystem, local, address, CLUSTER, keys);
                    let refused = refused.expect("it can ask");
                    assert_eq!(refused, Some(true), "{address} from {local}");
                }
            }
        }
    }

    /// The process does not answer, like one that is stopped by a debugger.
    #[test]
    fn a_port_with_a_process_gets_a_status_request_and_is_not_refused() {
        let process = UdpSocket::bind("127.0.0.1:0").expect("a socket");
        let address = process.local_addr().expect("it has an address");
        let refused = has_ended(&OperatingSystem, address, address, CLUSTER, None);
        assert_eq!(refused.expect("it can ask"), None);
        let mut datagram = [0; STATUS_DATAGRAM + 1];
        let length = process.recv(&mut datagram).expect("the question arrived");
        let request = decode_request(&datagram[..length], CLUSTER);
        assert_eq!(request, Ok(Request::Status));
    }

    /// The TCP port answers like the UDP port, also after more probes than its backlog holds.
    #[test]
    fn the_probe_port_is_open_for_as_long_as_the_transport() {
        let keys = Keys::new(["46f1c5a3d2b07e98c4416a0be5d92f73"]).expect("a long key");
        let mut udp = UdpConfig::new(NodeId(1), CLUSTER, (Ipv4Addr::UNSPECIFIED, 0).into());
        udp.keys = Some(keys.clone());
        let transport = UdpTransport::bind(udp.clone()).expect("a socket");
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, transport.local_addr().port()));
        let mut config = Config::new(1, [1, 2]);
        config.clock = Clock::manual();
        let node = Node::start(config, MemoryStorage::new(), transport, ()).expect("it starts");
        let (system, from) = (OperatingSystem, source(address, address));
        // On a busy machine an answer may be late.
        let ask = |_| {
            system
                .probe_port((from, address), CLUSTER, Some(&keys))
                .ok()
        };
        let port = (0..100).find_map(ask).flatten().expect("it has a port");
        let connect = || system.connect((from, with_port(address, port)));
        for _ in 0..150 {
            connect().expect("the port is open");
            let probe = |_| system.probe((from, address), CLUSTER, Some(&keys)).is_ok();
            assert!((0..100).any(probe));
        }
        udp.probe_port = port;
        let error = UdpTransport::bind(udp).expect_err("the port is in use");
        assert!(error.to_string().contains("another probe port"), "{error}");
        drop(node);
        assert_eq!(connect().map_err(|why| why.kind()), Err(ConnectionRefused));
    }

    /// A restarted leader is such a process. One that has only stepped down is not.
    #[test]
    fn a_process_that_never_led_has_replaced_the_leader() {
        let keys = Keys::new(["46f1c5a3d2b07e98c4416a0be5d92f73"]).expect("a long key");
        for keys in [None, Some(keys)] {
            let mut udp = UdpConfig::new(NodeId(1), CLUSTER, (Ipv4Addr::LOCALHOST, 0).into());
            udp.keys = keys.clone();
            let transport = UdpTransport::bind(udp).expect("a socket");
            let address = transport.local_addr();
            let mut config = Config::new(1, [1, 2]);
            (config.clock, config.pre_vote) = (Clock::manual(), false);
            let node = Node::start(config, MemoryStorage::new(), transport, ()).expect("it starts");
            let ask = || {
                has_ended(&OperatingSystem, address, address, CLUSTER, keys.as_ref())
                    .expect("it can ask")
                    == Some(true)
            };
            // On a busy machine an answer may be late.
            assert!((0..100).any(|_| ask()), "it has never led");

            let (threads, mut outside) = (node.internals(), Outside::claim("test"));
            let (before, patience) = (node.leadership(), Duration::from_secs(60));
            threads.monitor().tick(&mut outside, Time::from_millis(300));
            node.wait_for_change(before, Some(patience))
                .expect("it campaigns");
            let vote = Message {
                from: NodeId(2),
                to: NodeId(1),
                term: Term(1),
                body: Body::VoteReply {
                    answer: VoteResult::Granted,
                },
            };
            threads.receive(&mut outside, vote);
            let leading = node.wait_for_leader(patience).expect("it wins");
            assert!(!ask(), "it leads");
            threads.monitor().tick(&mut outside, Time::from_millis(900));
            node.wait_for_change(leading, Some(patience))
                .expect("it lacks a quorum");
            assert!(!ask(), "it has led");
        }
    }
}
