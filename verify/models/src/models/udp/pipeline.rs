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

/// The one-way latency. It is high enough to enable pipelining, but so low that pacing delays no
/// fragment.
pub(super) const ONE_WAY: Duration = Duration::from_micros(2500);

/// The index of the last entry.
const LAST: u64 = 4;

/// Creates two nodes with a latency of `ONE_WAY`, and sends entry 1 so that node 1 measures the
/// RTT.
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

/// Advances time by `ONE_WAY`, and delivers the datagrams in flight. Their replies stay in flight.
pub(super) fn cross(net: &mut Network, mut after_each: impl FnMut(&mut Network)) {
    let count = net.in_flight.len();
    net.pass(ONE_WAY);
    for _ in 0..count {
        net.step();
        after_each(net);
    }
}

/// A minimal model of node 2's Raft log, which survives restarts.
struct Follower {
    last: u64,
    /// True if the follower has rejected an entry, and the leader has not yet resent the gap.
    has_conflict: bool,
    /// `transports` holds the last seen transport of each node; a different transport means that
    /// the node has restarted. `handled` counts the messages that the follower has processed since
    /// it last started.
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
        // A restarted leader has lost its send queue, and resends whatever the follower lacks.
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

/// Sends pipelined entries with up to two faults. The leader resends entries only when the follower
/// rejects one. That rejection may reach the leader before or after the transport's acks.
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
        // Skip the network's check of the delivery order, which rejected and resent entries would
        // fail. The follower's log has already shown that all entries were appended in order.
        net.owed.clear();
    }
    net.finish();
}
