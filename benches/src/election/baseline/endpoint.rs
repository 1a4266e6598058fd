//! Plain UDP sockets and channels that exchange dummy election messages, to measure the cost of
//! messaging without Raft.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::mpsc::{Receiver, Sender, channel};

use crate::election::BASELINE_TIMEOUT;
use crate::support::nodes::Wire;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BaselineMessage {
    pub(super) from: usize,
    /// The request's sequence number, which the reply echoes.
    pub(super) number: u64,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Request,
    Announcement,
    Reply,
    /// Ends the receiver's thread.
    Stop,
}

/// The size of a dummy datagram in bytes. It is at least as large as a real RequestVote over UDP.
const DATAGRAM: usize = 48;

pub(super) enum Endpoint {
    Udp {
        socket: UdpSocket,
        others: Vec<SocketAddr>,
    },
    Channel {
        arriving: Receiver<BaselineMessage>,
        others: Vec<Sender<BaselineMessage>>,
    },
}

impl Endpoint {
    pub(super) fn all(wire: Wire, endpoints: usize) -> Vec<Endpoint> {
        match wire {
            Wire::Udp | Wire::WideUdp | Wire::UdpWithKey => {
                let socket = |_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a socket");
                let sockets: Vec<UdpSocket> = (0..endpoints).map(socket).collect();
                let address = |socket: &UdpSocket| socket.local_addr().expect("an address");
                let others: Vec<SocketAddr> = sockets.iter().map(address).collect();
                // Only the candidate (endpoint 0) needs a read timeout. The voters block until they
                // receive `Stop`.
                sockets[0]
                    .set_read_timeout(Some(BASELINE_TIMEOUT))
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

    /// Makes a UDP endpoint non-blocking. Has no effect on a channel.
    pub(super) fn never_block(&self) {
        if let Endpoint::Udp { socket, .. } = self {
            socket.set_nonblocking(true).expect("an open socket");
        }
    }

    pub(super) fn send(&self, to: usize, message: BaselineMessage) {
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
    pub(super) fn receive(&self) -> Option<BaselineMessage> {
        match self {
            Endpoint::Udp { socket, .. } => {
                let mut datagram = [0; DATAGRAM];
                socket.recv_from(&mut datagram).ok()?;
                let [.., number] = datagram[..16].as_chunks::<8>().0 else {
                    return None;
                };
                Some(BaselineMessage {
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
            Endpoint::Channel { arriving, .. } => arriving.recv_timeout(BASELINE_TIMEOUT).ok(),
        }
    }
}
