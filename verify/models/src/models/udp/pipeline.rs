//! Models of pipelined AppendEntries on a path with a high round-trip time, and of how the leader
//! recovers when some are lost.

use std::sync::Arc;
use std::time::Duration;

use biglock::Message;
use biglock::raft::Body;
use biglock_udp::UdpTransport;

use super::network::{CONGESTED, Fault, LONG, LOST, Network, REORDERED, RESTARTED, entry};
use super::{EMPTY, SEQUENTIAL};
use crate::harness::Model;
use crate::world::World;

pub(crate) const MODELS: &[Model] = &[Model {
    name: "udp-pipeline",
    property: "entries leave before earlier acks, and later ones show a loss, with any two faults",
    goals: &[EMPTY, REPEATED, LOST, REORDERED, RESTARTED, CONGESTED],
    body: pipeline,
    ..SEQUENTIAL
}];

const REPEATED: &str = "the leader repeats entries";

/// Half a round trip: long enough for a pipeline, and so short that the pace delays nothing.
pub(super) const ONE_WAY: Duration = Duration::from_micros(2500);

/// The index of the last entry.
const LAST: u64 = 4;

/// Two nodes that have measured their distance with entry 1.
pub(super) fn distant_pair(world: &World) -> Network {
    let mut net = Network::pair(world, false);
    net.bursts = true;
    net.send(&[entry(1, 1, 2 * LONG)]);
    while !net.in_flight.is_empty() {
        cross(&mut net, |_| ());
    }
    net.settle();
    net
}

/// Lets the datagrams in flight arrive, but not their replies.
pub(super) fn cross(net: &mut Network, mut after_each: impl FnMut(&mut Network)) {
    let count = net.in_flight.len();
    net.pass(ONE_WAY);
    for _ in 0..count {
        net.step();
        after_each(net);
    }
}

/// The log of node 2, which outlasts its restarts.
struct Follower {
    last: u64,
    /// Whether it has refused an entry, and the leader has not yet reacted.
    has_conflict: bool,
    /// The transports of both nodes, and the messages that it has handled since its latest start.
    transports: [Arc<UdpTransport>; 2],
    handled: usize,
}

fn transports(net: &Network) -> [Arc<UdpTransport>; 2] {
    [1, 2].map(|id| net.process(id).udp)
}

impl Follower {
    fn new(net: &Network) -> Follower {
        Follower {
            last: 0,
            has_conflict: false,
            transports: transports(net),
            handled: 0,
        }
    }

    fn append(&mut self, net: &Network) {
        let [leader, own] = std::mem::replace(&mut self.transports, transports(net));
        // A restarted leader has lost its queue, and compares the logs anew.
        self.has_conflict |= !Arc::ptr_eq(&leader, &self.transports[0]);
        if !Arc::ptr_eq(&own, &self.transports[1]) {
            self.handled = 0;
        }
        for Message { body, .. } in &net.process(2).record().delivered[self.handled..] {
            self.handled += 1;
            if let Body::AppendEntries { prev, .. } = body {
                self.has_conflict |= prev.index > self.last;
                self.last += u64::from(prev.index == self.last);
            }
        }
    }
}

fn send_from(net: &mut Network, first: u64) {
    for index in first..=LAST {
        net.send(&[entry(1, index, if index == 3 { 10 } else { LONG })]);
    }
}

/// The leader repeats entries only after a conflict, which reaches it before or after the acks.
fn pipeline(world: &World) {
    world.explore();
    let mut net = distant_pair(world);
    let mut follower = Follower::new(&net);
    net.congest();
    send_from(&mut net, 2);
    assert_eq!(net.in_flight.len(), 5, "entries wait for an earlier ack");
    net.budget = (2, &[Fault::Lost, Fault::Reordered, Fault::Restart]);
    let mut is_early = None;
    loop {
        let is_idle = net.in_flight.is_empty() && !net.advance();
        if follower.has_conflict
            && (is_idle || *is_early.get_or_insert_with(|| world.choose([false, true])))
        {
            world.reached(REPEATED);
            follower.has_conflict = false;
            send_from(&mut net, follower.last + 1);
        } else if is_idle {
            break;
        }
        cross(&mut net, |net| follower.append(net));
    }
    assert_eq!(
        follower.last, LAST,
        "entries are lost without a conflict (faults: {:?})",
        net.faults
    );
    if net.faults.is_empty() {
        let sent = net.process(1).udp.counters().sent;
        assert_eq!(sent, LAST, "each message is counted once");
    } else {
        // The log shows that all have arrived in order, although refused ones came before.
        net.owed.clear();
    }
    net.finish();
}
