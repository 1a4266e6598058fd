//! The thread that sends a backup, and the receiver that starts it, feeds it and joins it.

use std::time::Duration;

use biglock::{Outside, Transport, backup};
use biglock_udp::codec::{self, AnyAsk, ClientRequest, Outcome, SAFE_DATAGRAM};

use super::clients::Client;
use super::network::{CLIENT, Peer};
use super::process::{CLUSTER, Datagram, Process, address, config};
use crate::loom::harness::{GATED, Model, Start};
use crate::loom::world::World;

pub(in crate::loom) const MODELS: &[Model] = &[Model {
    name: "udp-backup",
    property: "each request for a backup gets one reply, and its thread ends with the backup",
    threads: 2,
    goals: &["a request for a backup", "sent", "not ready"],
    start: Start::Free,
    body: send_backup,
    ..GATED
}];

/// Why the backup ends.
#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Released,
    Stopped,
    /// The client is silent. A stop follows, for a thread that begins to wait later.
    Expired,
}

fn receive(peer: &mut Peer, xid: u64, length: u32) {
    let (client, number, offset) = (CLIENT, 1, 0);
    let ask = AnyAsk::Backup {
        number,
        offset,
        length,
    };
    let (request, buffer) = (ClientRequest { client, xid, ask }, &mut [0; SAFE_DATAGRAM]);
    let bytes = codec::encode_client_request(buffer, CLUSTER, &request);
    let (from, to, bytes) = (address(CLIENT), address(1), bytes.expect("it fits").into());
    let datagram = Datagram { from, to, bytes };
    peer.process.record().arrived.push_back(datagram);
    peer.receive();
}

/// The outcomes that were sent, by the numbers of their requests.
fn outcomes(process: &Process) -> Vec<(u64, Outcome)> {
    let sent = std::mem::take(&mut process.record().sent);
    let replies = (sent.iter()).flat_map(|it| codec::decode_client_reply(&it.bytes, CLUSTER));
    let mut outcomes = Vec::from_iter(replies.map(|(_, reply)| (reply.xid, reply.outcome)));
    outcomes.sort_by_key(|(xid, _)| *xid);
    outcomes
}

fn send_backup(world: &World) {
    let (mut client, _) = Client::of_leader(world, config(1, false));
    // So the backup needs neither the apply thread nor the disk thread.
    let Outcome::Snapshot(last) = client.call(AnyAsk::Snapshot) else {
        panic!("a leader takes no snapshot");
    };
    let (process, peer) = (client.net.process(1), &mut client.net.peers[0]);
    world.explore();
    let end = world.choose([End::Released, End::Stopped, End::Expired]);
    receive(peer, 11, 1000);
    receive(peer, 12, 1000);
    match end {
        End::Released => receive(peer, 13, 0),
        End::Expired => process.tick(Duration::from_secs(30)),
        End::Stopped => {}
    }
    if end != End::Released {
        process.udp.stop(&Outside::caller());
    }
    // This joins the thread.
    peer.receiver = None;

    let outcomes = outcomes(&process);
    let numbers = outcomes.iter().map(|(xid, _)| *xid);
    let requests = 11..13 + u64::from(end == End::Released);
    assert!(numbers.eq(requests), "each request gets one reply");
    assert_eq!(outcomes[0].1, Outcome::Busy);
    match &outcomes[1].1 {
        Outcome::Busy => world.reached("not ready"),
        Outcome::Value(reply) => {
            let reply = biglock::codec::decode::<(u32, u64, &[u8])>(reply);
            let (.., chunk) = reply.expect("the reply is a chunk");
            let info = backup::verify(chunk).expect("the chunk is the whole backup");
            assert_eq!(info.last, last, "a backup has all committed entries");
            world.reached("sent");
        }
        other => panic!("a request for a backup gets {other:?}"),
    }
    let (monitor, outside) = (process.udp.monitor(), &mut Outside::caller());
    let is_idle = monitor.enter(outside, "read the state", |state| state.is_idle());
    assert!(is_idle, "a request stays pending");
}
