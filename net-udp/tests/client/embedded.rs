//! A node that a program embeds, and the addition of members through its client.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use biglock::typed::{Command, Queryable, State, Typed};
use biglock::{Applied, Change, Clock, DiskStorage, NodeId, RoleKind, Stopped};
use biglock_launcher::Ports;
use biglock_udp::{
    AddMemberError, ClientError, EmbeddedConfig, EmbeddedError, EmbeddedNode, Keys, NotReady,
    TypedClientError,
};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::common::TIMEOUT;
use crate::executor::block_on;

#[derive(Serialize, Deserialize)]
enum Step {
    Add(u64),
    /// Blocks the state machine while the test holds `GATE`.
    Wait,
    Panic,
}

static GATE: Mutex<()> = Mutex::new(());

impl Command for Step {
    type Reply = u64;
}

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl State for Sum {
    type Command = Step;

    fn apply(&mut self, _: Applied, step: Step) -> u64 {
        match step {
            Step::Add(number) => self.0 += number,
            Step::Wait => drop(GATE.lock()),
            Step::Panic => panic!("a planned failure"),
        }
        self.0
    }
}

impl Queryable for Sum {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

type Node = EmbeddedNode<Sum>;

/// The addresses, the directories and the key of a cluster.
struct Site {
    ports: Ports,
    directory: TempDir,
    keys: Keys,
}

impl Site {
    fn new(nodes: u64) -> Site {
        let site = Site {
            ports: Ports::reserve(nodes as usize).unwrap(),
            directory: tempfile::tempdir().unwrap(),
            keys: Keys::generate().unwrap(),
        };
        for id in 1..=nodes {
            DiskStorage::create(site.directory.path().join(id.to_string()), id).unwrap();
        }
        site
    }

    fn address(&self, id: u64) -> SocketAddr {
        self.ports.addresses()[id as usize - 1]
    }

    fn config(&self, id: u64, listed: &[u64], joins: bool) -> EmbeddedConfig {
        let members = BTreeMap::from_iter(listed.iter().map(|id| (NodeId(*id), self.address(*id))));
        let (directory, keys) = (
            self.directory.path().join(id.to_string()),
            self.keys.clone(),
        );
        if joins {
            return EmbeddedConfig::joining(id, members, directory, keys);
        }
        EmbeddedConfig::new(id, members, directory, keys)
    }

    fn start(&self, id: u64, listed: &[u64]) -> Node {
        Node::start(self.config(id, listed, false), Typed::default()).unwrap()
    }

    fn join(&self, id: u64, listed: &[u64]) -> Node {
        Node::start(self.config(id, listed, true), Typed::default()).unwrap()
    }
}

/// Repeats `attempt`, each of which blocks or is brief, until it has a result.
#[track_caller]
fn until<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let clock = Clock::monotonic();
    let deadline = clock.now() + TIMEOUT;
    while clock.now() < deadline {
        if let Some(result) = attempt() {
            return result;
        }
        std::thread::yield_now();
    }
    panic!("the condition is not reached");
}

fn await_ready(node: &Node) {
    node.node().wait_for_leader(TIMEOUT).unwrap();
    until(|| block_on(node.ready_async()).ok());
}

fn add(node: &Node, number: u64) -> u64 {
    let client = node.client().with_timeout(TIMEOUT);
    client.call(&Step::Add(number)).unwrap()
}

#[test]
fn each_node_serves_commands_and_the_data_survives_a_shutdown() {
    let site = Site::new(3);
    for run in 0..2 {
        let nodes = [1, 2, 3].map(|id| site.start(id, &[1, 2, 3]));
        for (count, node) in (1..).zip(&nodes) {
            await_ready(node);
            assert_eq!(add(node, 1), 3 * run + count);
            assert_eq!(node.client().query(()).unwrap(), 3 * run + count);
        }
        for node in nodes {
            block_on(node.shutdown_async()).unwrap();
            assert!(matches!(node.wait_until_stopped(), Stopped::Shutdown));
            assert!(node.ready().is_err());
        }
    }
}

#[test]
fn a_shutdown_is_lazy_and_waits_for_the_commands_of_the_client() {
    let site = Site::new(1);
    let node = site.start(1, &[1]);
    drop(node.shutdown_async());
    for _ in 0..100 {
        node.client().call_async(&Step::Add(1)).detach();
    }
    node.shutdown().unwrap();
    let late = node.client().call(&Step::Add(1)).unwrap_err();
    assert!(matches!(
        late,
        TypedClientError::Client(ClientError::Closed)
    ));
    // The directory and the port are free, although a handle remains.
    assert_eq!(add(&site.start(1, &[1]), 0), 100);
}

#[test]
fn a_fatal_stop_ends_the_wait_and_is_the_result_of_the_shutdown() {
    let node = Node::start_local_cluster(1, Typed::default)
        .unwrap()
        .remove(0);
    await_ready(&node);
    let _ = node.typed_node().propose(&Step::Panic).unwrap().wait();
    let why = block_on(node.wait_until_stopped_async()).to_string();
    assert!(why.contains("a planned failure"), "{why}");
    let not_ready = node.ready().unwrap_err().to_string();
    assert!(not_ready.contains("a planned failure"), "{not_ready}");
    let result = block_on(node.shutdown_async());
    assert!(matches!(result, Err(EmbeddedError::Stopped(_))));
}

#[test]
fn a_node_does_not_start_without_its_address_or_its_directory() {
    let site = Site::new(2);
    for joins in [false, true] {
        let error = Node::start(site.config(1, &[2], joins), Typed::default()).unwrap_err();
        assert!(matches!(error, EmbeddedError::NotListed(NodeId(1))));
    }
    let mut config = site.config(1, &[1], false);
    let missing = site.directory.path().join("unmounted");
    config.directory = missing.clone();
    let error = Node::start(config, Typed::default()).unwrap_err();
    assert!(error.to_string().contains("unmounted"), "{error}");
    assert!(!missing.exists());
}

#[test]
fn a_node_says_why_it_is_not_ready() {
    let site = Site::new(3);
    let (first, joining) = (site.start(1, &[1, 2]), site.join(3, &[1, 2, 3]));
    assert!(matches!(first.ready(), Err(NotReady::NoLeader(_))));
    let why = joining.ready().unwrap_err().to_string();
    assert!(why.contains("waits to be added"), "{why}");

    let node = Node::start_local_cluster(1, Typed::default)
        .unwrap()
        .remove(0);
    await_ready(&node);
    let gate = GATE.lock();
    let blocked = node.typed_node().propose(&Step::Wait).unwrap();
    let why = until(|| node.ready().err()).to_string();
    assert!(why.contains("still loading its state"), "{why}");
    drop(gate);
    blocked.wait().unwrap();
    await_ready(&node);
}

#[test]
fn the_page_of_a_leader_has_the_series_of_all_alerts_and_the_version() {
    let nodes = Node::start_local_cluster(3, Typed::default).unwrap();
    let (leader, page) = until(|| {
        add(&nodes[0], 1);
        let mut pages = nodes.iter().map(|node| (node, node.metrics_page()));
        pages.find(|(_, page)| page.contains("last_contact_seconds{"))
    });
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/alerts.yml");
    let rules = std::fs::read_to_string(rules).unwrap();
    let words = rules.split(|it: char| !it.is_alphanumeric() && it != '_');
    let names = words.filter(|word| word.starts_with("biglock_"));
    let others = ["biglock_service_version", "biglock_commands_skipped_total"];
    for name in names.chain(others) {
        let sample = format!("\n{name}{{address=\"{}\"", leader.local_addr());
        assert!(page.contains(&sample), "{name}: {page}");
    }
}

#[test]
fn a_client_adds_moves_and_removes_a_member() {
    let site = Site::new(3);
    let first = site.start(1, &[1]);
    assert_eq!(add(&first, 7), 7);
    let (client, address) = (first.client().client(), site.address(2).into());
    let client = client.with_timeout(TIMEOUT);
    drop(client.add_member_async(2, &address));
    // A busy machine may run out of time before it asks the node.
    until(|| {
        let hasty = client.with_timeout(Duration::from_millis(500));
        let absent = hasty.add_member(2, &address);
        matches!(absent, Err(AddMemberError::NoAnswer(_))).then_some(())
    });
    let stranger = site.start(3, &[3]);
    let foreign = client.add_member(3, &stranger.local_addr().into());
    assert!(matches!(foreign, Err(AddMemberError::NotNew)));
    let mistaken = client.add_member(2, &stranger.local_addr().into());
    assert!(matches!(mistaken, Err(AddMemberError::WrongAddress(_))));
    assert_eq!(block_on(client.members_async()).unwrap().0.len(), 1);

    let second = site.join(2, &[1, 2]);
    for _ in 0..2 {
        block_on(client.add_member_async(2, &address)).unwrap();
        assert!(second.node().status().members.contains(&NodeId(2)));
        assert_eq!(second.typed_node().state().read(|sum| sum.0), 7);
    }
    let moved = client.add_member(2, &site.address(3).into());
    assert!(matches!(moved, Err(AddMemberError::OtherAddress(_))));
    block_on(client.move_member_async(2, address.to_string())).unwrap();
    block_on(client.force_change_members_async(Change::Demote(NodeId(2)))).unwrap();
    block_on(client.change_members_async(Change::Remove(NodeId(2)))).unwrap();
    assert_eq!(client.members().unwrap().0.len(), 1);
    until(|| (first.node().status().role == RoleKind::Leader).then_some(()));
}

#[test]
fn an_initial_member_restarts_with_a_list_that_has_kept_many_former_members() {
    let site = Site::new(10);
    let [first, second, _third] = [1, 2, 3].map(|id| site.start(id, &[1, 2, 3]));
    let fourth = site.join(4, &[1, 2, 3, 4]);
    let client = second.client().client().with_timeout(TIMEOUT);
    client.add_member(4, &fourth.local_addr().into()).unwrap();
    client.change_members(Change::Remove(NodeId(3))).unwrap();
    await_ready(&first);
    first.shutdown().unwrap();

    let all = Vec::from_iter(1..=10);
    let first = site.start(1, &all);
    await_ready(&first);
    assert_eq!(add(&first, 1), 1);
    assert!(
        first
            .node()
            .status()
            .members
            .iter()
            .map(|id| id.0)
            .eq([1, 2, 4])
    );
    let new = Node::start(site.config(5, &all, false), Typed::default());
    assert!(new.unwrap_err().to_string().contains("at most 9"));
}
