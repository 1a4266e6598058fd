//! A model of sending a fragmented message when the sender receives invalid acknowledgements.

use biglock::NodeId;
use biglock_udp::codec::{self, Ack, Part, SAFE_DATAGRAM};

use super::SEQUENTIAL;
use super::network::{LONG, Network, entry};
use super::process::{CLUSTER, Datagram, address};
use crate::harness::Model;
use crate::world::World;

pub(crate) const MODELS: &[Model] = &[Model {
    name: "udp-wrong-acks",
    property: "an ack of another transfer or node, or an impossible one, confirms nothing",
    body: wrong_acks,
    ..SEQUENTIAL
}];

fn wrong_acks(world: &World) {
    world.explore();
    let mut net = Network::pair(world, false);
    net.send(&[entry(1, 1, 2 * LONG)]);
    // The handshake and its reply arrive, and all fragments are lost.
    assert!(net.step() && net.step());
    let lost = std::mem::take(&mut net.in_flight);
    let Ok(Some((.., Part::Piece(last)))) = codec::decode_part(&lost[2].bytes, CLUSTER) else {
        panic!("fragments do not follow the reply to a handshake");
    };
    let (transfer, latest) = (last.transfer, last.number);
    let (from, transfer, latest, next, bits) = world.choose([
        (2, transfer - 1, latest, 3, 0),
        (2, transfer + 1, latest, u32::MAX, 0),
        (2, transfer, latest + 1, 3, 0),
        (2, transfer, latest, 0, 0b1111_1000),
        (3, transfer, latest, 3, 0),
        (0, transfer, latest, 3, 0),
    ]);
    let ack = Part::Receipt(Ack {
        transfer,
        copy: 1,
        latest,
        next,
        bits: &[bits],
    });
    let buffer = &mut [0; SAFE_DATAGRAM];
    let bytes = ack.encode(buffer, CLUSTER, NodeId(from), NodeId(1));
    let (from, to, bytes) = (address(2), address(1), bytes.expect("it fits").into());
    net.in_flight.push_back(Datagram { from, to, bytes });
    assert!(net.step());
    let counters = net.process(1).udp.counters();
    assert_eq!(
        counters.dropped(),
        0,
        "the ack does not get past the decoder"
    );
    assert_eq!(counters.sent, 0, "a wrong ack confirms a message");
    net.finish();
}
