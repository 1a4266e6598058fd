//! What a sender emits, and how that becomes the bytes of one system call.

use biglock::NodeId;

use crate::authentication::tickets::Headers;
use crate::authentication::{KeyRing, PAYLOAD_START, seal_in_place};
use crate::codec::{Fragment, Part};
use crate::joined::Joined;
use crate::socket::batch::{BATCH_BUFFER, Batch};
use crate::socket::with_buffer;

/// A datagram to send, or several that form one GSO batch.
#[derive(Debug)]
pub enum Packet {
    /// See [`Part::Greeting`].
    #[allow(missing_docs, reason = "they are described there")]
    Handshake { number: u32, length: u32 },
    /// A *run* of fragments with consecutive indexes and sequence numbers.
    Fragment {
        /// The position of the first fragment, and the bytes of all.
        fragment: Fragment<Joined>,
    },
}

impl Packet {
    /// The number of datagrams.
    pub(crate) fn count(&self) -> usize {
        match self {
            Packet::Handshake { .. } => 1,
            Packet::Fragment { fragment } => fragment.bytes.len().div_ceil(fragment.size.into()),
        }
    }

    /// Passes the content of each datagram to `take`.
    pub fn for_each_part(&self, mut take: impl FnMut(Part<'_>)) {
        let run = match self {
            &Packet::Handshake { number, length } => {
                return take(Part::Greeting { number, length });
            }
            Packet::Fragment { fragment } => fragment,
        };
        let mut offset = 0;
        run.bytes.for_each_chunk(run.size.into(), |bytes| {
            take(Part::Piece(Fragment {
                transfer: run.transfer,
                number: run.number + offset,
                total: run.total,
                size: run.size,
                index: run.index + offset,
                bytes,
            }));
            offset += 1;
        });
    }

    /// Encodes each datagram at its place in a batch, and passes the batch to `send`. With
    /// `sealing`, which must have a header for each datagram, also encrypts them there.
    pub(crate) fn encode(
        &self,
        (cluster, from, to): (u64, NodeId, NodeId),
        sealing: &mut Option<(KeyRing, Headers)>,
        send: impl FnOnce(Batch<'_>),
    ) {
        let start = sealing.as_ref().map_or(0, |_| PAYLOAD_START);
        with_buffer(BATCH_BUFFER, |buffer| {
            let (mut end, mut stride) = (0, 0);
            self.for_each_part(|part| {
                let encoded = part.encode(&mut buffer[end + start..], cluster, from, to);
                let mut length = encoded.expect("a packet fits into a batch").len();
                if let Some((keys, headers)) = sealing {
                    let header = headers.next().expect("each datagram has a header");
                    length = seal_in_place(keys, header, &mut buffer[end..], length);
                }
                (end, stride) = (end + length, stride.max(length));
            });
            let bytes = &buffer[..end];
            send(Batch { bytes, stride });
        });
    }
}
