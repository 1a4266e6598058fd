use std::cell::Cell;
use std::collections::BTreeMap;
use std::{io, thread};

use biglock::lock::{Activity, ThreadActivity};
use biglock::raft::{Change, Members};
use biglock::{Clock, Config, MemoryStorage, Node, NodeId, Transport};

use super::*;
use crate::link::system::OperatingSystem;
use crate::{UdpConfig, UdpTransport};

thread_local! {
    /// The last part of the address that the host has now, or 0 if the resolver fails.
    static NOW: Cell<u8> = const { Cell::new(1) };
}

/// Hangs for port 1.
struct Resolver;

impl System for Resolver {
    fn resolve(&self, name: &NodeAddress) -> io::Result<Vec<SocketAddr>> {
        while name.port() == 1 {
            thread::park();
        }
        let v6 = ([0, 0, 0, 0, 0, 0, 0, 1], name.port()).into();
        match NOW.get() {
            0 => Err(io::Error::other("no answer")),
            now => Ok(vec![v6, ([127, 0, 0, now], name.port()).into()]),
        }
    }
}

fn at(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

/// Node 1. The hosts are the nodes from 2 on.
fn bind(system: impl System + 'static, hosts: &[&str]) -> UdpTransport {
    let mut config = UdpConfig::new(NodeId(1), 1, at(0));
    config.insecure = true;
    let hosts = hosts.iter().map(|host| host.parse().unwrap());
    config.hosts = (2..).map(NodeId).zip(hosts).collect();
    let mut transport = UdpTransport::bind(config).unwrap();
    Arc::get_mut(&mut transport.link).unwrap().system = Arc::new(system);
    transport
}

/// The node knows none of the hosts, so it sends nothing to them.
fn start(transport: &UdpTransport) -> Node {
    let mut config = Config::new(1, [1, 9]);
    config.clock = Clock::manual();
    Node::start(config, MemoryStorage::new(), transport.clone(), ()).unwrap()
}

fn find(transport: &UdpTransport, id: u64) -> Option<SocketAddr> {
    let link = &transport.link;
    link.enter(&mut Outside::caller(), "test", |state| {
        state.addresses.find(NodeId(id))
    })
}

fn set_learner(transport: &UdpTransport, id: u64, address: &str) {
    let (id, address) = (NodeId(id), address.into());
    let members = Members::voting([NodeId(1)]).with(&Change::AddLearner { id, address });
    transport.members_changed(&Outside::caller(), &members.unwrap());
}

#[test]
fn a_host_that_moves_is_found_at_its_new_address() {
    let transport = bind(Resolver, &["node:7001"]);
    let lookup = Lookup::new(&transport.link, Subject::Host("node:7001".parse().unwrap()));
    let found = |now| {
        NOW.set(now);
        let log = SlowLog(lookup.monitor.clone());
        tracing::subscriber::with_default(log, || lookup.clone().run(&mut Outside::caller()));
        find(&transport, 2).map(|at| at.to_string())
    };
    assert_eq!(found(0), None);
    assert_eq!(found(1).as_deref(), Some("127.0.0.1:7001"));
    assert_eq!(found(2).as_deref(), Some("127.0.0.2:7001"));
    // An outage of the resolver must not stop the cluster.
    assert_eq!(found(0).as_deref(), Some("127.0.0.2:7001"));
    assert_eq!(find(&transport.with_peers(BTreeMap::new()), 2), None);
}

/// A log whose reader is slow, such as a paused terminal. It must not delay the senders.
struct SlowLog(Arc<Monitor<TransportState>>);

impl tracing::Subscriber for SlowLog {
    fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        tracing::span::Id::from_u64(1)
    }

    fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}

    fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}

    fn event(&self, _: &tracing::Event<'_>) {
        let inside = |of: &ThreadActivity| matches!(of.activity, Activity::Inside(_));
        assert!(!self.0.threads().iter().any(inside), "logged with the lock");
    }

    fn enter(&self, _: &tracing::span::Id) {}

    fn exit(&self, _: &tracing::span::Id) {}
}

#[track_caller]
fn eventually(condition: impl Fn() -> bool) {
    let holds = |_: &u32| {
        thread::yield_now();
        condition()
    };
    assert!((0..100_000_000).find(holds).is_some());
}

#[test]
fn a_host_name_is_as_good_as_an_ip_address_once_it_is_resolved() {
    let transport = bind(OperatingSystem, &["localhost:2"]);
    set_learner(&transport, 3, "localhost:3");
    for id in [2, 3] {
        transport
            .link
            .enter(&mut Outside::caller(), "test", |state| {
                state.addresses.received_from(NodeId(id), at(100));
            });
        assert_eq!(find(&transport, id), Some(at(100)));
        let name = format!("localhost:{id}").parse().unwrap();
        Lookup::new(&transport.link, Subject::Host(name)).run(&mut Outside::caller());
        assert_eq!(find(&transport, id), Some(at(id as u16)));
    }
}

#[test]
fn the_thread_resolves_new_names_and_does_not_outlive_them() {
    let transport = bind(OperatingSystem, &[]);
    let node = start(&transport);
    for id in [2, 3] {
        eventually(|| {
            // The node reports its own members once.
            set_learner(&transport, id, &format!("localhost:{id}"));
            find(&transport, id).is_some()
        });
    }
    let monitor = Arc::downgrade(&transport.link.monitor);
    drop((node, transport));
    eventually(|| monitor.upgrade().is_none());
}

#[test]
fn a_lookup_that_hangs_does_not_delay_the_other_names() {
    let transport = bind(Resolver, &["a:1", "b:2"]);
    let node = start(&transport);
    eventually(|| find(&transport, 3).is_some());
    let link = Arc::downgrade(&transport.link);
    drop((node, transport));
    assert!(link.upgrade().is_none(), "the lookup keeps the socket");
}
