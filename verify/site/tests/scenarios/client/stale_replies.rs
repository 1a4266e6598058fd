//! A call returns its own reply, whatever else reaches its port: replies for an earlier client or
//! an earlier call, whole or in fragments that are reordered, duplicated or missing.

use std::time::Duration;

use biglock::{NodeId, SessionReply};
use biglock_site::Datagram;
use biglock_udp::codec::{self, ClientReply, ClientRequest, Fragment, Outcome, Part};
use bytes::Bytes;

use crate::testbed::{CLUSTER, Testbed, address, listing};
use crate::{check_cells, ms, sample};

/// The bytes in each fragment of the injected reply.
const FRAGMENT: usize = 1500;

/// The seed of the client under test.
const SEED: u64 = 1;

/// The call that the injected reply answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Addressee {
    /// It has the same request number as the current call.
    EarlierClient,
    EarlierCall,
    /// The control: the client must return this reply if it is complete. That shows that the
    /// injected replies arrive in time, and are valid except for their addressee.
    ThisCall,
}

#[derive(Clone, Debug)]
struct Cell {
    is_command: bool,
    addressee: Addressee,
    /// The number of fragments in the injected reply. Without any, it is a plain datagram.
    fragments: usize,
    /// The indexes of its datagrams, in the order of their arrival.
    order: Vec<usize>,
    /// The node that sends it, and the time before each of its datagrams. The client asks node 1.
    node: u64,
    gap: Duration,
    /// The length of the true answer.
    length: usize,
}

#[test]
fn a_call_returns_only_its_own_reply() {
    use Addressee::*;
    let mut cells = Vec::new();
    for fragments in 0..=3 {
        for order in sequences(fragments.max(1), 3) {
            for addressee in [EarlierClient, EarlierCall, ThisCall] {
                // With a gap, the injected datagrams interleave with those of the true answer.
                for (node, gap, length) in [(1, 0, 1), (1, 2, 15_000), (2, 1, 3000)] {
                    cells.extend([false, true].map(|is_command| Cell {
                        is_command,
                        addressee,
                        fragments,
                        order: order.clone(),
                        node,
                        gap: ms(gap),
                        length,
                    }));
                }
            }
        }
    }
    // The control needs a reply that arrives before the true answer begins.
    cells.retain(|cell| cell.addressee != ThisCall || cell.gap.is_zero());
    let cells = sample(cells, 40, |it| [&it.addressee, &it.fragments, &it.length]);
    check_cells(&cells, Cell::judge);
}

/// All sequences of 1 to `longest` numbers below `count`.
fn sequences(count: usize, longest: u32) -> impl Iterator<Item = Vec<usize>> {
    (1..=longest).flat_map(move |length| {
        let digits = move |code| (0..length).map(|at| code / count.pow(at) % count).collect();
        (0..count.pow(length)).map(digits)
    })
}

impl Cell {
    fn judge(&self) -> Result<(), String> {
        let mut bed = self.client_after(1, SEED);
        let injected = Bytes::from(vec![9; self.fragments.max(1) * FRAGMENT - 400]);
        let datagrams = self.datagrams(injected.clone());
        bed.set_answer_length(&[1, 2], self.length);
        let (from, to) = (address(self.node), bed.requests.seen[0].socket);
        for (index, position) in self.order.iter().zip(1..) {
            let bytes = datagrams[*index].clone();
            // A gap of zero still lets the call begin first.
            let time = self.gap * position + Duration::from_nanos(1);
            bed.site.carry(time, Datagram { from, to, bytes });
        }
        let answer = bed
            .ask(self.is_command, "a")
            .map_err(|why| why.to_string())?;
        let is_complete = (0..self.fragments).all(|index| self.order.contains(&index));
        if self.addressee == Addressee::ThisCall && is_complete {
            return (answer == injected)
                .then_some(())
                .ok_or("the injected reply has no effect".into());
        }
        (answer == vec![7; self.length])
            .then_some(())
            .ok_or("a call gets another's reply".into())
    }

    fn client_after(&self, calls: usize, seed: u64) -> Testbed {
        let mut bed = Testbed::new(seed);
        bed.add_cluster(&[1, 2], 1, |_| ());
        bed.connect(listing(&[1, 2], ms(1000)));
        (0..calls).for_each(|_| drop(bed.ask(self.is_command, "a").unwrap()));
        bed
    }

    /// Encodes the injected reply. Its request ID comes from a separate run of the addressee.
    fn datagrams(&self, answer: Bytes) -> Vec<Vec<u8>> {
        let bed = match self.addressee {
            Addressee::EarlierClient => self.client_after(2, SEED + 1),
            Addressee::EarlierCall => self.client_after(1, SEED),
            Addressee::ThisCall => self.client_after(2, SEED),
        };
        let latest = bed.requests.seen.iter().rfind(|it| it.is_admitted).unwrap();
        let (ClientRequest { client, xid, .. }, tag) = (&latest.content, latest.tag);
        let (client, xid) = (*client, u64::from(*xid as u32) | tag);
        let outcome = if self.is_command {
            Outcome::Session(SessionReply::Done(answer))
        } else {
            Outcome::Value(answer)
        };
        let reply = ClientReply {
            client,
            xid,
            outcome,
        };
        let (from, buffer) = (NodeId(self.node), &mut [0; 2 * FRAGMENT]);
        if self.fragments == 0 {
            let datagram = codec::encode_client_reply(buffer, CLUSTER, from, &reply);
            return vec![datagram.unwrap().into()];
        }
        let content = codec::reply_content(&reply);
        let encode = |(bytes, index)| {
            let fragment = Part::Piece(Fragment {
                transfer: 1,
                number: index + 1,
                total: content.len() as u32,
                size: FRAGMENT as u16,
                index,
                bytes,
            });
            Vec::from(fragment.encode(buffer, CLUSTER, from, NodeId(0)).unwrap())
        };
        content.chunks(FRAGMENT).zip(0..).map(encode).collect()
    }
}
