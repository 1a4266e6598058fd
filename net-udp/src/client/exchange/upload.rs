//! Sends a large request in fragments. It does no I/O, and only queues them in the outbox.

use std::net::SocketAddr;

use biglock::Time;
use bytes::Bytes;
use fastrand::Rng;

use super::outbox::{Outbox, Transmit};
use crate::client::config::ClientConfig;
use crate::codec::{Part, SAFE_DATAGRAM};
use crate::fragment::{FragmentSender, Packet, SenderFactory};

pub(crate) struct Upload {
    senders: SenderFactory,
    /// The destination of the latest large request, and the fragment sender for it. They are kept
    /// between requests, so that the next large request to the same address needs no handshake.
    path: Option<(SocketAddr, FragmentSender)>,
    /// When the current upload started.
    begun: Time,
    /// The earliest time at which the request may be uploaded again as a retry.
    next_attempt: Time,
    /// Whether the last fragment of the current request has left. `None` if it has no fragments.
    has_sent_last: Option<bool>,
}

impl Upload {
    pub(crate) fn new(config: &ClientConfig, random: Rng) -> Upload {
        Upload {
            senders: SenderFactory {
                max_datagram: config.capacity(config.max_datagram),
                safe_datagram: config.capacity(SAFE_DATAGRAM),
                has_offload: config.offload,
                random,
            },
            path: None,
            begun: Time::ZERO,
            next_attempt: Time::ZERO,
            has_sent_last: None,
        }
    }

    /// Starts uploading the request to `to`, unless an upload to that address is still in progress.
    pub(crate) fn begin(&mut self, now: Time, to: SocketAddr, content: Bytes) {
        self.has_sent_last.get_or_insert(false);
        self.path.take_if(|(address, _)| *address != to);
        let (_, sender) = self.path.get_or_insert_with(|| (to, self.senders.to(to)));
        if !sender.is_busy() {
            sender.begin(now, content);
            self.begun = now.max(self.next_attempt);
        }
    }

    /// Aborts any unfinished upload of the previous request, such as a retry that was under way
    /// when the reply arrived. Finishing it would make the leader replicate the command again.
    pub(crate) fn cancel(&mut self) {
        self.has_sent_last = None;
        self.permit_retry();
        if let Some((_, sender)) = &mut self.path {
            sender.cancel();
        }
    }

    /// Allows the next attempt to start at once, lifting the delay imposed after a completed
    /// upload.
    pub(crate) fn permit_retry(&mut self) {
        self.next_attempt = Time::ZERO;
    }

    /// Sends the fragments that are due. Returns when to call this again.
    pub(crate) fn send(&mut self, now: Time, outbox: &mut Outbox) -> Option<Time> {
        let (to, sender) = self.path.as_mut()?;
        if now < self.next_attempt {
            return Some(self.next_attempt);
        }
        let packets = Vec::from_iter(std::iter::from_fn(|| sender.poll(now)));
        if packets.iter().any(has_last_fragment) {
            self.has_sent_last = Some(true);
        }
        if !packets.is_empty() {
            outbox.push(*to, Transmit::Parts(packets));
        }
        sender.due()
    }

    /// Whether the current request is fragmented, and no node can have all of it.
    pub(crate) fn is_partial(&self) -> bool {
        self.has_sent_last == Some(false)
    }

    pub(crate) fn goes_to(&self, address: SocketAddr) -> bool {
        matches!(self.path, Some((to, _)) if to == address)
    }

    /// Handles an ack or a handshake reply. Once the upload is complete, delays any retry by twice
    /// the upload's duration, because the leader must now replicate the request over links that may
    /// be just as slow.
    pub(crate) fn on_ack(&mut self, now: Time, ack: &Part<'_>) {
        if let Some((_, sender)) = &mut self.path
            && sender.on_reply(now, ack)
        {
            self.next_attempt = now + 2 * now.since(self.begun);
        }
    }
}

fn has_last_fragment(packet: &Packet) -> bool {
    let Packet::Fragment { fragment } = packet else {
        return false;
    };
    fragment.index * u32::from(fragment.size) + fragment.bytes.len() as u32 == fragment.total
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::NO_NODE;
    use crate::fragment::Reassembler;

    fn upload() -> (Upload, SocketAddr) {
        let upload = Upload::new(&ClientConfig::new(1, []), Rng::with_seed(1));
        (upload, ([127, 0, 0, 1], 1).into())
    }

    /// The upload takes a second, so no copy follows for two more. A cancelled one never does.
    #[test]
    fn a_copy_waits_for_the_replication_of_a_slow_request() {
        let ((mut upload, address), outbox) = (upload(), &mut Outbox::new(1));
        let at = |seconds: u64| Time::from_millis(1000 * seconds);
        let mut node = Reassembler::new(0, 0);
        upload.begin(at(1), address, vec![7; 2000].into());
        while upload.send(at(2), outbox).is_some_and(|due| due < at(4)) {
            let Some((_, Transmit::Parts(packets))) = outbox.drain().next() else {
                panic!("the upload stalls");
            };
            for packet in packets {
                packet.for_each_part(|part| match part {
                    Part::Greeting { number, length } => {
                        upload.on_ack(at(2), &Part::handshake_reply(number, length, 1 << 20));
                    }
                    Part::Piece(fragment) => drop(node.add(at(2), (NO_NODE, address), &[fragment])),
                    other => panic!("{other:?}"),
                });
            }
            node.send_acks(|_, ack| upload.on_ack(at(2), ack));
        }
        upload.begin(at(3), address, vec![7; 2000].into());
        assert_eq!(upload.send(at(3), outbox), Some(at(4)));
        upload.cancel();
        assert_eq!(upload.send(at(5), outbox), None);
    }

    /// The client's timeout may be shorter than the round trip.
    #[test]
    fn a_repetition_does_not_restart_a_request_that_is_on_its_way() {
        let (mut upload, address) = upload();
        let mut begin = |millis| {
            upload.begin(Time::from_millis(millis), address, vec![7; 2000].into());
            format!("{:?}", upload.path)
        };
        assert_eq!(begin(1), begin(300));
    }
}
