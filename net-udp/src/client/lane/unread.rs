//! The client's receive buffer. With GRO, one read can return a batch of datagrams. The client
//! handles them one at a time and a request may end mid-batch, so the remaining datagrams are kept
//! here.

use std::net::SocketAddr;

use crate::socket::ReceivedBatch;
use crate::socket::batch::{BATCH_BUFFER, Batch};

pub(crate) struct Unread {
    buffer: Vec<u8>,
    /// The partly consumed batch in `buffer`, and the byte offset of its next datagram.
    rest: Option<(ReceivedBatch, usize)>,
}

impl Unread {
    pub(crate) fn new() -> Unread {
        Unread {
            buffer: vec![0; BATCH_BUFFER],
            rest: None,
        }
    }

    /// Returns the next datagram and its source. Calls `receive` to refill the buffer if it is
    /// empty.
    pub(crate) fn next_or(
        &mut self,
        receive: impl FnOnce(&mut [u8]) -> Option<ReceivedBatch>,
    ) -> Option<(&[u8], SocketAddr)> {
        let (received, start) = match self.rest {
            Some(rest) => rest,
            None => (receive(&mut self.buffer)?, 0),
        };
        let ((end, from, _), stride) = received;
        let bytes = &self.buffer[start..end];
        let (datagram, others) = Batch { bytes, stride }.split_first();
        self.rest = others.map(|_| (received, start + datagram.len()));
        Some((datagram, from))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::authentication::Tickets;
    use crate::client::lane::socket::ClientSocket;
    use crate::socket::Socket;

    #[test]
    fn the_rest_of_a_batch_needs_no_further_datagram() {
        let (mut unread, from) = (Unread::new(), ([127, 0, 0, 1], 1).into());
        let first = unread.next_or(|buffer| {
            buffer[..5].copy_from_slice(b"aabbc");
            Some(((5, from, None), 2))
        });
        assert_eq!(first, Some((&b"aa"[..], from)));
        for next in ["bb", "c"] {
            let got = unread.next_or(|_| panic!("the client waits"));
            assert_eq!(got, Some((next.as_bytes(), from)));
        }
        assert_eq!(unread.next_or(|_| None), None);
    }

    /// Linux refuses more than 128 datagrams, and other systems every batch.
    #[test]
    fn all_datagrams_arrive_whether_or_not_their_batch_is_refused() {
        let [mut sender, mut receiver] = [(); 2].map(|()| {
            let plain = Socket::bind(([127, 0, 0, 1], 0).into()).unwrap();
            let plain = Box::new(plain.with_offload(true));
            ClientSocket::over(plain, biglock::Clock::monotonic(), None, Tickets::new(1, 0))
        });
        let (mut unread, to) = (Unread::new(), receiver.plain.udp.local_addr().unwrap());
        for count in [1, 130, 3] {
            let bytes = &Vec::from_iter(0..count);
            sender.send_batch(Batch { bytes, stride: 1 }, to);
            for byte in bytes {
                let got = unread.next_or(|it| receiver.receive(it, Duration::from_secs(20)));
                assert_eq!(got.unwrap().0, [*byte]);
            }
        }
    }
}
