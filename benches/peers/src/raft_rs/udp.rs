//! raft-rs over UDP on loopback, with a thread and a socket per node.
//!
//! Proposals also arrive on the node's socket, so its thread has only one thing to wait for. A
//! second thread or a channel would add a hand-off to every message. Messages that one step sends
//! to the same node share a datagram if they fit.
//!
//! Replies return through a channel of std. A crossbeam channel yields the CPU before it sleeps,
//! which costs raft-rs much of its throughput on busy cores, and gains nothing on idle ones.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use protobuf::{CodedInputStream, Message as _};
use raft::eraftpb::Message;
use rustix::net::{RecvFlags, recv, sockopt};

use super::{LEADER, Node, TICK};
use crate::in_flight::Window;
use crate::stopwatch::now;
use crate::{MeasuredCluster, NODES, REPLY_TIMEOUT, command, number};

/// The largest datagram, slightly below UDP's limit.
const MAX_DATAGRAM: usize = 60_000;

/// The maximum size of the entries in one message, in bytes. It leaves enough of `MAX_DATAGRAM` for
/// all headers.
const MAX_MESSAGE: u64 = 50_000;

/// The size of a socket's receive buffer in bytes, large enough for 1,000 commands in flight.
const RECEIVE_BUFFER: usize = 8 << 20;

/// The maximum number of datagrams that a node receives before it processes a `Ready`.
const MAX_DATAGRAMS: usize = 64;

// The first byte of a datagram is its kind.
pub(super) const MESSAGES: u8 = 0;
const COMMANDS: u8 = 1;
pub(super) const END: u8 = 2;

/// The threads of the nodes, and the addresses of their sockets.
pub struct Udp {
    proposer: UdpSocket,
    members: Vec<SocketAddr>,
    /// The numbers of the commands that the leader applied.
    replies: Receiver<Vec<u64>>,
    threads: Vec<JoinHandle<()>>,
    proposed: u64,
}

impl Udp {
    /// Starts the threads and waits for a leader.
    ///
    /// # Panics
    /// If a socket or thread can't be created, or no leader is elected.
    pub fn start() -> Udp {
        let sockets: Vec<UdpSocket> = (0..NODES).map(|_| socket().expect("a socket")).collect();
        let address = |socket: &UdpSocket| socket.local_addr().expect("an address");
        let members: Vec<SocketAddr> = sockets.iter().map(address).collect();
        let (reply, replies) = channel();
        let (elected, leader) = channel();
        let run = |(id, socket): (u64, UdpSocket)| {
            let mut member = Member {
                id,
                node: Node::new(id, MAX_MESSAGE),
                wire: Wire::new(socket, members.clone()),
                reply: reply.clone(),
                elected: (id == LEADER).then(|| elected.clone()),
            };
            Builder::new()
                .name(format!("raft-rs {id}"))
                .spawn(move || member.run())
                .expect("a thread")
        };
        let threads = (1..=NODES).zip(sockets).map(run).collect();
        leader.recv_timeout(REPLY_TIMEOUT).expect("a leader");
        Udp {
            proposer: socket().expect("a socket"),
            members,
            replies,
            threads,
            proposed: 0,
        }
    }

    fn send(&self, to: SocketAddr, datagram: &[u8]) {
        let sent = self
            .proposer
            .send_to(datagram, to)
            .expect("a socket that sends");
        assert_eq!(sent, datagram.len(), "a whole datagram");
    }
}

impl MeasuredCluster for Udp {
    fn commit(&mut self, commands: u64, in_flight: usize) -> Duration {
        let first = self.proposed;
        self.proposed += commands;
        let begin = now();
        let mut window = Window::new(first..self.proposed, in_flight);
        let mut datagram = Vec::new();
        while !window.is_over() {
            datagram.clear();
            datagram.push(COMMANDS);
            window
                .open()
                .for_each(|number| datagram.extend(command(number)));
            self.send(self.members[0], &datagram);
            let replies = self.replies.recv_timeout(REPLY_TIMEOUT).expect("a reply");
            replies.into_iter().for_each(|number| window.reply(number));
        }
        begin.elapsed()
    }
}

impl Drop for Udp {
    fn drop(&mut self) {
        for &member in &self.members {
            self.send(member, &[END]);
        }
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Decodes the Raft messages in a datagram. `bytes` excludes the first byte, the datagram's kind.
pub(super) fn messages(bytes: &[u8]) -> impl Iterator<Item = Message> {
    let mut messages = CodedInputStream::from_bytes(bytes);
    std::iter::from_fn(move || {
        let is_over = messages.eof().expect("bytes in memory");
        (!is_over).then(|| messages.read_message().expect("a whole message"))
    })
}

/// A socket on loopback whose receive operations time out after one tick.
fn socket() -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_read_timeout(Some(TICK))?;
    // Try `SO_RCVBUFFORCE` first, which can exceed `net.core.rmem_max` but needs privileges.
    if sockopt::set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER).is_err() {
        sockopt::set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER)?;
    }
    Ok(socket)
}

/// One node on its thread.
struct Member {
    id: u64,
    node: Node,
    wire: Wire,
    reply: Sender<Vec<u64>>,
    /// The leader sends here once, when it is elected.
    elected: Option<Sender<()>>,
}

impl Member {
    fn run(&mut self) {
        if self.id == LEADER {
            self.node.campaign();
            self.work();
        }
        let mut next_tick = now() + TICK;
        let mut datagram = vec![0; 1 << 16];
        loop {
            // Waits for the first datagram, then takes the others that have arrived.
            let mut flags = RecvFlags::empty();
            for _ in 0..MAX_DATAGRAMS {
                match recv(&self.wire.socket, &mut datagram[..], flags) {
                    Ok((length, _)) => {
                        if !self.take(&datagram[..length]) {
                            return;
                        }
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => panic!("a socket that receives: {error}"),
                }
                flags = RecvFlags::DONTWAIT;
            }
            next_tick = self.tick(next_tick);
            self.work();
        }
    }

    fn tick(&mut self, due: Instant) -> Instant {
        if now() < due {
            return due;
        }
        self.node.raft.tick();
        now() + TICK
    }

    /// Handles a datagram. Returns false if the thread must end.
    fn take(&mut self, datagram: &[u8]) -> bool {
        let Some((&kind, rest)) = datagram.split_first() else {
            return true;
        };
        match kind {
            MESSAGES => messages(rest).for_each(|message| self.node.step(message)),
            COMMANDS => self.node.propose(rest.as_chunks().0.iter().copied()),
            END => return false,
            _ => panic!("a datagram of unknown kind"),
        }
        true
    }

    fn work(&mut self) {
        let mut replies = Vec::new();
        let wire = &mut self.wire;
        self.node.work(
            |messages| wire.send(&messages),
            |command| replies.push(number(command)),
        );
        if self.id == LEADER && !replies.is_empty() {
            let _ = self.reply.send(replies);
        }
        if self.node.leads()
            && let Some(elected) = self.elected.take()
        {
            let _ = elected.send(());
        }
    }
}

/// A node's socket, and the datagrams to send.
pub(super) struct Wire {
    pub(super) socket: UdpSocket,
    members: Vec<SocketAddr>,
    /// The datagram being assembled for each member. It is empty if no messages are queued for that
    /// member.
    outgoing: Vec<Vec<u8>>,
}

impl Wire {
    pub(super) fn new(socket: UdpSocket, members: Vec<SocketAddr>) -> Wire {
        let outgoing = vec![Vec::new(); members.len()];
        Wire {
            socket,
            members,
            outgoing,
        }
    }

    pub(super) fn send(&mut self, messages: &[Message]) {
        for message in messages {
            let to = message.to as usize - 1;
            let size = message.compute_size() as usize;
            if self.outgoing[to].len() + size > MAX_DATAGRAM {
                self.flush(to);
            }
            let datagram = &mut self.outgoing[to];
            if datagram.is_empty() {
                datagram.push(MESSAGES);
            }
            message
                .write_length_delimited_to_vec(datagram)
                .expect("bytes in memory");
        }
        for to in 0..self.outgoing.len() {
            self.flush(to);
        }
    }

    fn flush(&mut self, to: usize) {
        let datagram = &mut self.outgoing[to];
        if !datagram.is_empty() {
            // raft-rs would recover from a failed send by retransmitting. Panic anyway, because a
            // send error means that this benchmark has a bug.
            let sent = self.socket.send_to(datagram, self.members[to]);
            sent.expect("a socket that sends");
            datagram.clear();
        }
    }
}
