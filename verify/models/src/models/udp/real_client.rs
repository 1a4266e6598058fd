//! Models that run the production UDP client in virtual time, against production nodes and servers
//! and with the real wire format.
//!
//! Whenever the client blocks on its fake socket (module `system`), the nodes and the network of a
//! [site](biglock_site) run. Each model chooses a cluster layout and the faults that may occur. The
//! `caller` module checks the result of every call, and `scene` checks that the client does not use
//! the wrong cluster.
//!
//! The client's sends can also fail. No further fault is injected while the client is cut off.

mod caller;
mod changes;
mod faults;
mod machine;
mod scene;
mod system;

use std::time::Duration;

use biglock::NodeId;
use biglock_site::State::{Killed, Silent};
use biglock_udp::ClientConfig;

use self::caller::{CALL_TIMEOUT, Caller, EXPIRES, IN_DOUBT, PATIENCE, SUCCEEDS, TWO_SENDERS};
use self::faults::Fault::{self, *};
use self::faults::SERVICES;
use self::machine::Owner::{Anonymous, Other};
use self::scene::{LATENCY, Scene};
use self::system::NOT_SENT;
use super::network::LONG;
use super::process::{CLUSTER, address, config, wide};
use super::{CHECKED, HOST, PLAIN};
use crate::harness::{Model, Size};
use crate::world::World;

const REAL_CLIENT: Model = Model {
    rules: &["section-8-once", "transport"],
    goals: &[CHECKED, SUCCEEDS, IN_DOUBT],
    ..PLAIN
};

pub(crate) const MODELS: &[Model] = &[
    Model {
        name: "real-client-one-node",
        property: "with two faults, a command runs at most once, and its call has a true result",
        goals: &[CHECKED, SUCCEEDS, IN_DOUBT, EXPIRES, NOT_SENT],
        body: one_node,
        ..REAL_CLIENT
    },
    Model {
        name: "real-client-idle",
        property: "a client continues after a pause that ends its session, also with keys",
        body: idle,
        ..REAL_CLIENT
    },
    Model {
        name: "real-client-failover",
        property: "a client finds the next leader in time, at whichever datagram the first stops",
        goals: &[CHECKED, SUCCEEDS],
        body: failover,
        ..REAL_CLIENT
    },
    Model {
        name: "real-client-fragments",
        property: "a long command runs at most once, even if the next leader has a lower limit",
        body: fragments,
        ..REAL_CLIENT
    },
    Model {
        name: "real-client-long-answers",
        property: "a long answer is right and is sent about once, even if two nodes begin it",
        goals: &[CHECKED, SUCCEEDS, TWO_SENDERS],
        body: long_answers,
        ..REAL_CLIENT
    },
    Model {
        name: "real-client-other-cluster",
        property: "a client uses no other cluster that gets the address of a member",
        body: other_cluster,
        ..REAL_CLIENT
    },
    Model {
        name: "real-client-service",
        property: "one name suffices behind a firewall, even if it changes or resolves slowly",
        size: Size::Larger,
        body: service,
        ..REAL_CLIENT
    },
    Model {
        name: "real-client-isolated",
        property: "a command that has lost its reply stays in doubt while no node knows a leader",
        body: isolated,
        ..REAL_CLIENT
    },
    Model {
        name: "real-client-late-changes",
        property: "with keys, a delayed membership change or transfer undoes no later one",
        rules: &["transport"],
        goals: &[CHECKED, changes::NEXT_LEADER],
        body: changes::late_changes,
        ..REAL_CLIENT
    },
    Model {
        name: "real-client-two-faults",
        property: "calls have true results if a datagram's fault joins any lasting fault",
        goals: &[CHECKED, SUCCEEDS, IN_DOUBT, EXPIRES],
        size: Size::Larger,
        body: two_faults,
        ..REAL_CLIENT
    },
];

const OF_A_DATAGRAM: &[Fault] = &[Lost, Late, Replayed, Held];
const LASTING: &[Fault] = &[RequestsLost, RepliesLost, PortsClosed, SessionEnds];
const STOPS: &[Fault] = &[
    LeaderStops(Killed),
    LeaderStops(Silent),
    LeaderStopsSoon(Killed),
];
const REUSED: &[Fault] = &[AddressReused(Other), AddressReused(Anonymous)];
const IN_OUTAGE: &[Fault] = &[AddressReusedInOutage(Other)];
const RENAMED: &[Fault] = &[NameChanges(None), NameChanges(Some(Other))];

/// A client configuration with the addresses of the nodes `ids`.
fn listing(ids: &[u64]) -> ClientConfig {
    ClientConfig::new(CLUSTER, ids.iter().map(|id| (NodeId(*id), address(*id))))
}

fn three_nodes(world: &World) -> Scene {
    Scene::new(world, &[1, 2, 3].map(|id| config(id, false)))
}

fn write_and_read(mut caller: Caller, budget: &[&'static [Fault]]) {
    caller.allow(budget);
    caller.write(1);
    caller.read();
    caller.finish();
}

fn one_node(world: &World) {
    let caller = Caller::new(Scene::new(world, &[config(1, false)]), listing(&[1]));
    write_and_read(
        caller,
        &[
            OF_A_DATAGRAM,
            world.choose([OF_A_DATAGRAM, LASTING, &[SendsFail]]),
        ],
    );
}

fn idle(world: &World) {
    let (node, mut client) = (config(1, world.choose([false, true])), listing(&[1]));
    client.keys = node.keys.clone();
    let mut caller = Caller::new(Scene::new(world, &[node]), client);
    caller.write(1);
    caller.pause(world.choose([PATIENCE - 50 * LATENCY, PATIENCE + CALL_TIMEOUT]));
    write_and_read(caller, &[&[Lost, Replayed, RepliesLost]]);
}

fn failover(world: &World) {
    let listed = world.choose([&[1, 2, 3][..], &[3], &[1]]);
    let mut caller = Caller::new(three_nodes(world), listing(listed));
    if listed != [1] {
        let faults = world.choose([STOPS, OF_A_DATAGRAM, &[NodesIsolated]]);
        return write_and_read(caller, &[faults]);
    }
    // The first call tells the client about the other members, so it can fail over when its only
    // configured node stops.
    caller.write(1);
    write_and_read(caller, &[STOPS, &[Lost]]);
}

fn fragments(world: &World) {
    let [one, two, three] = [1, 2, 3].map(|id| config(id, false));
    let follower = world.choose([wide, |narrow| narrow]);
    let scene = Scene::new(world, &[wide(one), follower(two), follower(three)]);
    let mut caller = Caller::new(scene, listing(&[1, 2, 3]));
    caller.write(1);
    caller.allow(&[world.choose([STOPS, OF_A_DATAGRAM])]);
    caller.write(LONG);
    caller.finish();
}

fn long_answers(world: &World) {
    let mut caller = Caller::new(three_nodes(world), listing(&[1, 2, 3]));
    caller.write(1);
    // Let the client measure the read latency first, so that it quickly tries a second node when a
    // reply is late.
    (0..12).for_each(|_| caller.read());
    let (delay, faults) = world.choose([
        (Duration::ZERO, &[LeaderStops(Silent), Held][..]),
        (40 * LATENCY, &[LeaderStops(Killed), Lost]),
    ]);
    caller.delay_requests(delay);
    caller.allow(&[faults]);
    caller.read_long();
    caller.allow(&[]);
    caller.read_long();
    caller.finish();
}

fn other_cluster(world: &World) {
    let (listed, faults) = world.choose([(3, REUSED), (3, IN_OUTAGE), (1, REUSED), (1, IN_OUTAGE)]);
    let mut caller = Caller::new(three_nodes(world), listing(&[listed]));
    if listed == 1 {
        // The first call binds the client to its cluster. From then on, it must reject any other
        // cluster, even one that has taken over the only address in its configuration.
        caller.write(1);
        if world.choose([false, true]) {
            // A snapshot request goes only to node 1.
            caller.allow(&[faults]);
            caller.snapshot(1);
            return caller.finish();
        }
    }
    write_and_read(caller, &[faults]);
}

/// Creates a client that reaches the cluster only through a proxy (the *service*), and makes two
/// calls. Resolving the proxy's host name takes `lookup_time`.
fn behind_a_service(world: &World, lookup_time: Duration) -> Caller {
    let mut scene = Scene::new(world, &[1, 2, 3].map(|id| wide(config(id, false))));
    scene.service = Some(address(SERVICES[0]));
    scene.lookup_time = lookup_time;
    scene.calm_from = scene.now() + scene.lookup_time;
    let name = HOST.parse().expect("a host name");
    let mut caller = Caller::new(scene, ClientConfig::from_addresses(CLUSTER, [name]));
    caller.write(1);
    caller.write(1);
    caller
}

fn service(world: &World) {
    let mut caller = behind_a_service(world, world.choose([LATENCY, CALL_TIMEOUT * 6 / 5]));
    if world.choose([false, true]) {
        caller.allow(&[&[Lost, PortsClosed]]);
        caller.write(LONG);
        caller.allow(&[]);
        caller.write(LONG);
        return caller.finish();
    }
    let faults = &[
        Lost,
        RepliesLost,
        PortsClosed,
        LeaderStops(Killed),
        NameChanges(None),
        NameChanges(Some(Other)),
    ];
    write_and_read(caller, &[faults]);
}

fn isolated(world: &World) {
    let mut caller = Caller::new(three_nodes(world), listing(&[1, 2, 3]));
    caller.write(1);
    caller.allow(&[&[NodesIsolated], &[Lost]]);
    caller.write(1);
    caller.finish();
}

fn two_faults(world: &World) {
    let (lasting, listed) = world.choose([
        (LASTING, &[1, 2, 3][..]),
        (&[NodesIsolated], &[1, 2, 3]),
        (STOPS, &[1, 2, 3]),
        (REUSED, &[1]),
        (IN_OUTAGE, &[3]),
        (IN_OUTAGE, &[1]),
        (RENAMED, &[]),
    ]);
    if listed.is_empty() {
        return write_and_read(behind_a_service(world, LATENCY), &[lasting, OF_A_DATAGRAM]);
    }
    let mut caller = Caller::new(three_nodes(world), listing(listed));
    caller.write(1);
    write_and_read(caller, &[lasting, OF_A_DATAGRAM]);
}
