//! The queue of outgoing datagrams. The client's sans-I/O logic fills it, and the I/O loop sends
//! it.

use std::net::SocketAddr;

use bytes::Bytes;

use crate::codec::{self, AnyAsk, ClientRequest, NO_NODE, Part, SAFE_DATAGRAM};
use crate::fragment::{Packet, Source};

/// Data that is queued for sending to one address.
pub(crate) enum Transmit {
    Datagram(Bytes),
    /// Fragments of a large request. They are encoded only when they are sent, which saves a copy.
    Parts(Vec<Packet>),
}

pub(crate) struct Outbox {
    /// The cluster number in the header of each datagram.
    pub(crate) cluster: u64,
    queue: Vec<(SocketAddr, Transmit)>,
}

impl Outbox {
    pub(crate) fn new(cluster: u64) -> Outbox {
        let queue = Vec::new();
        Outbox { cluster, queue }
    }

    pub(crate) fn push(&mut self, to: SocketAddr, transmit: Transmit) {
        self.queue.push((to, transmit));
    }

    /// Queues a request that has no payload, such as a leader query.
    pub(crate) fn push_request(&mut self, to: SocketAddr, request: &ClientRequest<AnyAsk>) {
        if let Some(datagram) = encode_request(&mut [0; 64], self.cluster, request) {
            self.push(to, Transmit::Datagram(datagram));
        }
    }

    /// Queues an ack or a handshake reply for a node that is sending a fragmented reply.
    pub(crate) fn push_part(&mut self, (id, to): Source, part: &Part<'_>) {
        if let Ok(datagram) = part.encode(&mut [0; SAFE_DATAGRAM], self.cluster, NO_NODE, id) {
            self.push(to, Transmit::Datagram(Bytes::copy_from_slice(datagram)));
        }
    }

    pub(crate) fn drain(&mut self) -> impl Iterator<Item = (SocketAddr, Transmit)> {
        self.queue.drain(..)
    }
}

/// Encodes the request as a single datagram. Returns `None` if it does not fit in `buffer`.
pub(crate) fn encode_request(
    buffer: &mut [u8],
    cluster: u64,
    request: &ClientRequest<AnyAsk>,
) -> Option<Bytes> {
    let encoded = codec::encode_client_request(buffer, cluster, request);
    let mut datagram = encoded.ok()?.to_vec();
    codec::accept_long_reply(&mut datagram);
    Some(datagram.into())
}
