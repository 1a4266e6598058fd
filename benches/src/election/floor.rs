//! The floor of an election: the time that its messages take between plain sockets or channels.
//!
//! One thread per endpoint. The first sends a request to all others and waits for a majority of
//! replies, twice with pre-vote: that is the floor of (a). Then it sends an announcement. The floor
//! of (b) ends when that has reached a majority. There is no protocol logic, no lock, no hand-off
//! between threads and no encoding. [`HandOffFloor`](hand_offs::HandOffFloor) has the hand-offs.

pub mod hand_offs;

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use biglock::raft::majority;

use crate::election::{Election, FLOOR_TIMEOUT, Rejected};
use crate::support::nodes::Wire;
use crate::support::processes::spawn;
use crate::support::stopwatch::{Moment, SILENCE, now, pause};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FloorMessage {
    from: usize,
    /// The number of the request. A reply repeats it.
    number: u64,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Request,
    Announcement,
    Reply,
    /// Ends the receiver's thread.
    Stop,
}

/// At least the size of a RequestVote of Biglock's UDP transport.
const DATAGRAM: usize = 48;

/// So many datagrams fit into the buffer of a socket.
const MAX_UNANSWERED: usize = 64;

enum Endpoint {
    Udp {
        socket: UdpSocket,
        others: Vec<SocketAddr>,
    },
    Channel {
        arriving: Receiver<FloorMessage>,
        others: Vec<Sender<FloorMessage>>,
    },
}

impl Endpoint {
    fn all(wire: Wire, endpoints: usize) -> Vec<Endpoint> {
        match wire {
            Wire::Udp | Wire::WideUdp | Wire::UdpWithKey => {
                let socket = |_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a socket");
                let sockets: Vec<UdpSocket> = (0..endpoints).map(socket).collect();
                let address = |socket: &UdpSocket| socket.local_addr().expect("an address");
                let others: Vec<SocketAddr> = sockets.iter().map(address).collect();
                // For the candidate only: the others wait until they receive `Stop`.
                sockets[0]
                    .set_read_timeout(Some(FLOOR_TIMEOUT))
                    .expect("a timeout");
                let end = |socket| Endpoint::Udp {
                    socket,
                    others: others.clone(),
                };
                sockets.into_iter().map(end).collect()
            }
            Wire::Local | Wire::Direct => {
                let (others, arriving): (Vec<_>, Vec<_>) =
                    (0..endpoints).map(|_| channel()).unzip();
                let end = |arriving| Endpoint::Channel {
                    arriving,
                    others: others.clone(),
                };
                arriving.into_iter().map(end).collect()
            }
        }
    }

    fn send(&self, to: usize, message: FloorMessage) {
        match self {
            Endpoint::Udp { socket, others } => {
                let mut datagram = [0; DATAGRAM];
                datagram[0] = message.kind as u8;
                datagram[1] = message.from as u8;
                datagram[8..16].copy_from_slice(&message.number.to_le_bytes());
                // A lost message shows up as a missing reply.
                let _ = socket.send_to(&datagram, others[to]);
            }
            Endpoint::Channel { others, .. } => {
                let _ = others[to].send(message);
            }
        }
    }

    /// The next message. `None` after a timeout.
    fn receive(&self) -> Option<FloorMessage> {
        match self {
            Endpoint::Udp { socket, .. } => {
                let mut datagram = [0; DATAGRAM];
                socket.recv_from(&mut datagram).ok()?;
                let [.., number] = datagram[..16].as_chunks::<8>().0 else {
                    return None;
                };
                Some(FloorMessage {
                    from: usize::from(datagram[1]),
                    number: u64::from_le_bytes(*number),
                    kind: match datagram[0] {
                        0 => Kind::Request,
                        1 => Kind::Announcement,
                        2 => Kind::Reply,
                        _ => Kind::Stop,
                    },
                })
            }
            Endpoint::Channel { arriving, .. } => arriving.recv_timeout(FLOOR_TIMEOUT).ok(),
        }
    }
}

/// The endpoints. Each has a thread, except the candidate, which the caller's thread serves.
pub struct MessageFloor {
    candidate: Endpoint,
    reached: Arrivals,
    threads: Vec<JoinHandle<()>>,
    rounds: usize,
    number: u64,
    /// The number of replies that the candidate has not received yet.
    unanswered: usize,
}

impl MessageFloor {
    /// Starts the endpoints of a cluster of this size.
    pub fn start(wire: Wire, nodes: usize, pre_vote: bool) -> MessageFloor {
        let mut endpoints = Endpoint::all(wire, nodes).into_iter();
        let candidate = endpoints.next().expect("at least one");
        let (reached, threads) = start_voters(endpoints);
        MessageFloor {
            candidate,
            reached,
            threads,
            rounds: 1 + usize::from(pre_vote),
            number: 0,
            unanswered: 0,
        }
    }

    /// Exchanges the messages of one election; then pauses for [`SILENCE`].
    ///
    /// # Errors
    /// If a message was lost. This value can't be used any more then.
    pub fn elect(&mut self) -> Result<Election, Rejected> {
        let begin = now();
        for _ in 0..self.rounds {
            self.ask_majority()?;
        }
        let leader = now();
        self.broadcast(Kind::Announcement);

        while self.unanswered > 0 {
            self.receive()?;
        }
        pause(SILENCE);
        Ok(Election {
            leader: leader.since(begin),
            majority: self.reached.majority().since(begin),
        })
    }

    /// Sends a request to all others and waits for the replies of a majority, without a pause.
    ///
    /// # Errors
    /// As [`elect`](MessageFloor::elect).
    pub fn round_trip(&mut self) -> Result<Duration, Rejected> {
        let begin = now();
        self.ask_majority()?;
        let took = now().since(begin);
        // A voter outside the majority may fall behind, until its socket loses requests.
        while self.unanswered > MAX_UNANSWERED {
            self.receive()?;
        }
        Ok(took)
    }

    /// The number of others that are a majority together with the candidate.
    fn needed(&self) -> usize {
        majority(self.threads.len() + 1) - 1
    }

    fn ask_majority(&mut self) -> Result<(), Rejected> {
        self.broadcast(Kind::Request);
        let mut replies = 0;
        while replies < self.needed() {
            // A reply to an earlier request may arrive after the majority of that one.
            replies += usize::from(self.receive()? == self.number);
        }
        Ok(())
    }

    fn broadcast(&mut self, kind: Kind) {
        self.number += 1;
        self.unanswered += self.threads.len();
        let (from, number) = (0, self.number);
        for to in 1..=self.threads.len() {
            self.candidate.send(to, FloorMessage { from, number, kind });
        }
    }

    /// The number of the request that the next reply answers.
    fn receive(&mut self) -> Result<u64, Rejected> {
        let lost = || Rejected("the floor lost a message".into());
        let reply = self.candidate.receive().ok_or_else(lost)?;
        self.unanswered -= 1;
        Ok(reply.number)
    }
}

/// When the latest announcement reached each voter.
struct Arrivals(Vec<Arc<AtomicU64>>);

impl Arrivals {
    /// When it had reached a majority, counting the candidate.
    fn majority(&self) -> Moment {
        let at = |at: &Arc<AtomicU64>| Moment(at.load(Ordering::Acquire));
        let mut reached: Vec<Moment> = self.0.iter().map(at).collect();
        reached.sort_unstable();
        reached[majority(reached.len() + 1) - 2]
    }
}

/// Starts a thread that replies for each endpoint after that of the candidate.
fn start_voters(endpoints: impl Iterator<Item = Endpoint>) -> (Arrivals, Vec<JoinHandle<()>>) {
    let start = |(me, end)| {
        let reached = Arc::new(AtomicU64::new(0));
        let shared = reached.clone();
        (reached, spawn("floor", move || reply(&end, me, &shared)))
    };
    let (reached, threads) = (1..).zip(endpoints).map(start).unzip();
    (Arrivals(reached), threads)
}

fn reply(end: &Endpoint, me: usize, reached: &AtomicU64) {
    loop {
        // Only a channel has a timeout here. It is ignored.
        let Some(message) = end.receive() else {
            continue;
        };
        match message.kind {
            Kind::Request | Kind::Reply => {}
            Kind::Announcement => reached.store(now().0, Ordering::Release),
            Kind::Stop => return,
        }
        let reply = FloorMessage {
            from: me,
            number: message.number,
            kind: Kind::Reply,
        };
        end.send(message.from, reply);
    }
}

impl Drop for MessageFloor {
    fn drop(&mut self) {
        self.broadcast(Kind::Stop);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
