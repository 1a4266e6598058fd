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

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use biglock::raft::ProcessCheck;
use biglock::{Inbox, Outside};

use super::Link;
use crate::authentication::Keys;
use crate::status_query::{QueryError, query_details_once};

/// The time to wait for an answer. It limits the time to stop the transport.
const WAIT: Duration = Duration::from_millis(100);

/// A question, and the address of the node.
type Asked = (SocketAddr, ProcessCheck);

/// The thread that asks. It sleeps while there is no question.
#[derive(Default)]
pub(super) struct ProcessChecks(Mutex<Option<(Sender<Asked>, JoinHandle<()>)>>);

impl ProcessChecks {
    fn thread(&self) -> MutexGuard<'_, Option<(Sender<Asked>, JoinHandle<()>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn start(&self, link: Arc<Link>, inbox: Inbox) -> io::Result<()> {
        let (sender, asked) = channel();
        let thread = thread::Builder::new()
            .name("process checks".into())
            .spawn(move || run(&link, &inbox, &asked))?;
        *self.thread() = Some((sender, thread));
        Ok(())
    }

    /// Asks without waiting for the answer.
    pub(super) fn ask(&self, address: SocketAddr, check: ProcessCheck) {
        if let Some((asked, _)) = &*self.thread() {
            // It fails only if the thread has panicked, which stops the node.
            let _ = asked.send((address, check));
        }
    }

    pub(super) fn stop(&self) {
        let Some((asked, thread)) = self.thread().take() else {
            return;
        };
        drop(asked);
        if thread.thread().id() != thread::current().id() {
            let _ = thread.join();
        }
    }
}

/// Answers questions until the sender of the channel is dropped.
fn run(link: &Link, inbox: &Inbox, asked: &Receiver<Asked>) {
    let mut outside = Outside::claim("process checks");
    while let Ok(first) = asked.recv() {
        // The earlier ones are answered by the latest.
        let (address, check) = asked.try_iter().last().unwrap_or(first);
        match has_ended(link.local, address, link.cluster, link.keys.as_ref()) {
            Ok(true) => inbox.process_ended(&mut outside, check),
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(node = link.id.0, %address, %error, "cannot check a process");
            }
        }
    }
}

/// Whether the leader at this address has ended: no process listens there, or one that never led.
fn has_ended(
    local: SocketAddr,
    address: SocketAddr,
    cluster: u64,
    keys: Option<&Keys>,
) -> Result<bool, QueryError> {
    match query_details_once(source(local, address), (address, cluster, WAIT), keys) {
        Ok(details) => Ok(details.is_some_and(|details| details.metrics.elections_won == 0)),
        Err(QueryError::Refused { .. }) => Ok(true),
        Err(QueryError::TimedOut { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// The address to ask from: that of the node, so that the same rules of firewalls apply, with any
/// port.
fn source(local: SocketAddr, to: SocketAddr) -> SocketAddr {
    match (local, to) {
        (SocketAddr::V4(_), SocketAddr::V4(_)) | (SocketAddr::V6(_), SocketAddr::V6(_)) => {
            let mut source = local;
            source.set_port(0);
            source
        }
        (_, SocketAddr::V4(_)) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        (_, SocketAddr::V6(_)) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use biglock::raft::{Answer, Body};
    use biglock::{Clock, Config, MemoryStorage, Message, Node, NodeId, Term, Time};

    use super::*;
    use crate::codec::{Request, STATUS_DATAGRAM, decode_request};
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
                    let refused = has_ended(local, address, CLUSTER, keys);
                    assert!(refused.expect("it can ask"), "{address} from {local}");
                }
            }
        }
    }

    /// The process does not answer, like one that is stopped by a debugger.
    #[test]
    fn a_port_with_a_process_gets_a_status_request_and_is_not_refused() {
        let process = UdpSocket::bind("127.0.0.1:0").expect("a socket");
        let address = process.local_addr().expect("it has an address");
        let refused = has_ended(address, address, CLUSTER, None);
        assert!(!refused.expect("it can ask"));
        let mut datagram = [0; STATUS_DATAGRAM + 1];
        let length = process.recv(&mut datagram).expect("the question arrived");
        let request = decode_request(&datagram[..length], CLUSTER);
        assert_eq!(request, Ok(Request::Status));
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
            let ask = || has_ended(address, address, CLUSTER, keys.as_ref()).expect("it can ask");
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
                    answer: Answer::Granted,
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
