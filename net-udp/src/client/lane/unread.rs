//! The client's receive buffer. With GRO, one read can return a batch of datagrams. The client
//! opens them together, but a request may end mid-batch, so the remaining payloads are kept here.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use smallvec::SmallVec;

use super::socket::AnySocket;
use crate::socket::any_address;
use crate::socket::batch::BATCH_BUFFER;

pub(crate) struct Unread {
    buffer: Vec<u8>,
    /// The positions of the unread payloads in `buffer`, and their source.
    payloads: Vec<Range<usize>>,
    from: SocketAddr,
}

impl Unread {
    pub(crate) fn new() -> Unread {
        Unread {
            buffer: vec![0; BATCH_BUFFER],
            payloads: Vec::new(),
            from: any_address(true),
        }
    }

    /// Passes the unread payloads and their source to `read`, which removes those that it has read
    /// from their start. If there are none, first receives a batch, and may `wait` for that.
    pub(crate) fn read<R>(
        &mut self,
        socket: &mut AnySocket,
        wait: Option<Duration>,
        read: impl FnOnce(&mut &[&[u8]], SocketAddr) -> R,
    ) -> Option<R> {
        let Unread {
            buffer,
            payloads,
            from,
        } = self;
        if payloads.is_empty() {
            let ((length, source, _), stride) = match wait {
                Some(wait) => socket.receive(buffer, wait),
                None => socket.plain.receive_batch_now(buffer),
            }?;
            let origin = buffer.as_ptr().addr();
            *from = source;
            socket.open((&mut buffer[..length], stride), source, |payload| {
                let start = |it: &[u8]| it.as_ptr().addr().saturating_sub(origin);
                payloads.extend(payload.ok().map(|it| start(it)..start(it) + it.len()));
            });
        }
        let all = SmallVec::<_, 1>::from_iter(payloads.iter().map(|it| &buffer[it.clone()]));
        let mut rest = Some(&all[..]).filter(|all| !all.is_empty())?;
        let result = read(&mut rest, *from);
        payloads.drain(..all.len() - rest.len());
        Some(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authentication::Tickets;
    use crate::socket::Socket;
    use crate::socket::batch::Batch;

    /// Linux refuses more than 128 datagrams, and other systems every batch. The reader takes one
    /// datagram at a time, as when each of them ends a request.
    #[test]
    fn all_datagrams_arrive_whether_or_not_their_batch_is_refused() {
        let bind = || {
            Socket::bind(([127, 0, 0, 1], 0).into())
                .unwrap()
                .with_offload(true)
        };
        let sockets = [bind(), bind()];
        let (mut unread, to) = (Unread::new(), sockets[1].udp.local_addr().unwrap());
        let [mut sender, mut receiver] = sockets.map(|plain| {
            AnySocket::over(
                Box::new(plain),
                biglock::Clock::monotonic(),
                None,
                Tickets::new(1, 0),
            )
        });
        for count in [1, 130, 3] {
            let bytes = &Vec::from_iter(0..count);
            sender.send_batch(Batch { bytes, stride: 1 }, to);
            for byte in bytes {
                let got = unread.read(&mut receiver, Some(Duration::from_secs(20)), |rest, _| {
                    rest.split_off_first().unwrap().to_vec()
                });
                assert_eq!(got.unwrap(), [*byte]);
            }
        }
    }
}
