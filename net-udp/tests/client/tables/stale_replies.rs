//! A call returns its own reply, whatever else reaches its port: replies for an earlier client or
//! an earlier call, whole or in fragments that are reordered, duplicated or missing.

use std::time::Duration;

use biglock::{NodeId, SessionReply};
use biglock_udp::Client;
use biglock_udp::codec::{self, ClientReply, Fragment, Outcome, Part};
use bytes::Bytes;

use super::network::{Network, listing};
use super::node::Node;
use super::{check_cells, ms};
use crate::cluster::CLUSTER;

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
        let (network, client) = self.client_after(1, SEED);
        let injected = Bytes::from(vec![9; self.fragments.max(1) * FRAGMENT - 400]);
        let datagrams = self.datagrams(injected.clone());
        let mut site = network.site();
        for node in site.nodes.values_mut() {
            node.answer_length = self.length;
        }
        for (index, position) in self.order.iter().zip(1..) {
            site.arrive_after(self.gap * position, self.node, datagrams[*index].clone());
        }
        drop(site);
        let answer = self.call(&client)?;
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

    fn call(&self, client: &Client) -> Result<Bytes, String> {
        let answer = if self.is_command {
            client.call("a")
        } else {
            client.read("a")
        };
        answer.map_err(|why| why.to_string())
    }

    fn client_after(&self, calls: usize, seed: u64) -> (Network, Client) {
        let (nodes, config) = (
            Node::cluster_with_senders(&[1, 2]),
            listing(&[1, 2], ms(1000)),
        );
        let (network, client) = Network::with_seeded_client(nodes, config, seed);
        for _ in 0..calls {
            self.call(&client).unwrap();
        }
        (network, client)
    }

    /// Encodes the injected reply. Its request ID comes from a separate run of the addressee.
    fn datagrams(&self, answer: Bytes) -> Vec<Vec<u8>> {
        let (network, _client) = match self.addressee {
            Addressee::EarlierClient => self.client_after(2, SEED + 1),
            Addressee::EarlierCall => self.client_after(1, SEED),
            Addressee::ThisCall => self.client_after(2, SEED),
        };
        let (client, xid) = network.site().nodes[&1].latest_call;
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
