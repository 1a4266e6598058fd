//! A test fixture with a single node process, to which a model feeds handcrafted datagrams.

use std::net::SocketAddr;

use biglock::{Message, NodeId};
use biglock_udp::UdpConfig;
use biglock_udp::codec::{self, Fragment, MAX_DATAGRAM, Part};

use super::network::Peer;
use super::process::{CLUSTER, Datagram, Process, address};
use crate::world::World;

/// A sender's node ID (0 for a client) and its address.
pub(super) type Source = (u64, SocketAddr);

/// A single process, which runs node 2.
pub(super) struct Single {
    pub(super) peer: Peer,
    /// The bytes held for partly reassembled messages after the latest datagram.
    pub(super) memory: usize,
}

impl Single {
    pub(super) fn new(world: &World, config: UdpConfig) -> Single {
        let mut peer = Peer::new(Process::new(world, config, 2, 1));
        // With keys, the receiver's first iteration requests tickets from the peers. Discard these
        // requests, so that the model sees only responses to its own datagrams.
        peer.receive();
        peer.process.record().sent.clear();
        Single { peer, memory: 0 }
    }

    /// Delivers a datagram, and returns the datagrams that the process sends in response.
    pub(super) fn receive(&mut self, from: SocketAddr, bytes: &[u8]) -> Vec<Datagram> {
        let (to, bytes) = (address(2), bytes.into());
        let datagram = Datagram { from, to, bytes };
        self.peer.process.record().arrived.push_back(datagram);
        self.memory = self.peer.receive();
        std::mem::take(&mut self.peer.process.record().sent)
    }

    /// Delivers a fragment, and returns its ack, if any: the first missing index, the later indexes
    /// that have arrived, and the highest sequence number seen.
    pub(super) fn fragment(
        &mut self,
        (id, from): Source,
        fragment: Fragment<&[u8]>,
    ) -> Option<(u32, Vec<u32>, u32)> {
        let transfer = fragment.transfer;
        let sent = self.receive(from, &encode_part(id, &Part::Piece(fragment)));
        let datagram = sent.first()?;
        let part = codec::decode_part(&datagram.bytes, CLUSTER);
        let Ok(Some((NodeId(2), to, Part::Receipt(ack)))) = part else {
            panic!("a fragment is answered with {part:?}");
        };
        assert_eq!(
            (datagram.to, to.0, ack.transfer),
            (from, id, transfer),
            "an ack belongs to its fragment"
        );
        let is_set = |bit: &u32| ack.bits[*bit as usize / 8] >> (bit % 8) & 1 == 1;
        let later = (0..8 * ack.bits.len() as u32).filter(is_set);
        let later = later.map(|bit| ack.next + bit).collect();
        Some((ack.next, later, ack.latest))
    }
}

/// Encodes `part` as a datagram from node `from` to node 2.
pub(super) fn encode_part(from: u64, part: &Part<'_>) -> Vec<u8> {
    let mut buffer = vec![0; MAX_DATAGRAM];
    let bytes = part.encode(&mut buffer, CLUSTER, NodeId(from), NodeId(2));
    bytes.expect("it fits").into()
}

pub(super) fn encode_message(message: &Message) -> Vec<u8> {
    let mut buffer = vec![0; MAX_DATAGRAM];
    let bytes = codec::encode_message(&mut buffer, CLUSTER, message);
    bytes.expect("it fits").into()
}

/// Splits `content` into fragments of `size` bytes, and returns the one at `index`.
pub(super) fn fragment(transfer: u64, content: &[u8], size: u16, index: u32) -> Fragment<&[u8]> {
    let bytes = content.chunks(size.into()).nth(index as usize);
    Fragment {
        transfer,
        number: index + 1,
        total: content.len() as u32,
        size,
        index,
        bytes: bytes.expect("the content has this position"),
    }
}
