//! A node whose state would decode as another one stores no snapshot, and keeps serving.

use std::path::Path;

use biglock::typed::{self, Command, Queryable, State, Typed, TypedNode};
use biglock::{Applied, LocalNetwork, MemoryStorage, Node, ReadError, Stopped};
use biglock_doubles::watchdog::start_node;
use biglock_doubles::wrapper::wrap;
use biglock_doubles::{SharedStorage, open_or_create};
use serde::{Deserialize, Serialize};

use super::programs::alone;
use crate::harness::{TIMEOUT, config, pass_until, tick};

/// `Paid` decodes as `Unknown`.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
enum Order {
    #[default]
    Open,
    #[serde(skip)]
    #[expect(dead_code, reason = "it only shifts the later variants")]
    Draft,
    Paid,
    #[serde(other)]
    Unknown,
}

#[derive(Serialize, Deserialize)]
struct SetPaid(bool);

impl Command for SetPaid {
    type Reply = ();
}

impl State for Order {
    type Command = SetPaid;

    fn apply(&mut self, _: Applied, SetPaid(is_paid): SetPaid) {
        *self = if is_paid { Order::Paid } else { Order::Open };
    }
}

/// The later versions, which only record whether the order is paid.
#[derive(Serialize, Deserialize)]
struct Repaired<const VERSION: u16>(bool);

impl<const VERSION: u16> State for Repaired<VERSION> {
    const VERSION: u16 = VERSION;
    type Command = SetPaid;

    fn apply(&mut self, _: Applied, SetPaid(is_paid): SetPaid) {
        self.0 = is_paid;
    }
}

impl<const VERSION: u16> Queryable for Repaired<VERSION> {
    type Query = ();
    type Answer = bool;

    fn query(&self, (): ()) -> bool {
        self.0
    }
}

impl From<Order> for Repaired<2> {
    fn from(order: Order) -> Self {
        Repaired(order == Order::Paid)
    }
}

impl From<Repaired<2>> for Repaired<3> {
    fn from(Repaired(is_paid): Repaired<2>) -> Self {
        Repaired(is_paid)
    }
}

fn set_paid(node: &Node, is_paid: bool) {
    let proposal = node.propose_typed(&SetPaid(is_paid));
    proposal.unwrap().wait().unwrap();
}

#[track_caller]
fn assert_refuses_snapshot(node: &Node) {
    let Err(Stopped::SnapshotAbandoned(why)) = node.snapshot() else {
        panic!("the snapshot is not abandoned");
    };
    let why = why.to_string();
    let names_type = why.contains("unencodable_states::Order` does not survive encoding");
    assert!(names_type && why.contains("`Order::Paid` follows"), "{why}");
    assert!(!node.status().disk.lacks_room);
}

fn on_disk(directory: &Path) -> TypedNode<Order> {
    alone(open_or_create(directory, 1).unwrap(), Typed::default()).unwrap()
}

#[test]
fn the_log_preserves_the_state_across_a_restart() {
    let (storage, directory) = (SharedStorage::default(), tempfile::tempdir().unwrap());
    let in_memory = || alone(storage.clone(), Typed::default()).unwrap();
    let starts: [&dyn Fn() -> TypedNode<Order>; 2] = [&in_memory, &|| on_disk(directory.path())];
    for start in starts {
        let node = start();
        set_paid(node.node(), false);
        let earlier = node.node().snapshot().unwrap();
        set_paid(node.node(), true);
        assert_refuses_snapshot(node.node());
        set_paid(node.node(), true);
        assert_eq!(node.node().status().last_snapshot, earlier);
        drop(node);

        let node = start();
        node.read(|order| assert_eq!(*order, Order::Paid)).unwrap();
        let error = node.node().backup().unwrap_err().to_string();
        assert!(error.contains("`Order::Paid`"), "{error}");
    }
}

/// The same state, which the snapshot thread also encodes.
#[derive(Default, Serialize, Deserialize)]
struct FrozenOrder(Order);

impl State for FrozenOrder {
    type Command = SetPaid;

    fn apply(&mut self, at: Applied, command: SetPaid) {
        self.0.apply(at, command);
    }

    fn freeze(&self) -> Option<FrozenOrder> {
        let is_paid = self.0 == Order::Paid;
        Some(FrozenOrder(if is_paid { Order::Paid } else { Order::Open }))
    }
}

#[test]
fn a_failed_check_on_the_snapshot_thread_leaves_no_file_and_permits_the_next_snapshot() {
    fn check<S: State<Command = SetPaid> + Default + 'static>() {
        let directory = tempfile::tempdir().unwrap();
        let storage = open_or_create(directory.path(), 1).unwrap();
        let node = alone(storage, Typed::<S>::default()).unwrap();
        let node = node.node();
        set_paid(node, true);
        let refused = node.snapshot().unwrap_err();
        assert!(
            matches!(refused, Stopped::SnapshotAbandoned(_)),
            "{refused}"
        );
        assert!(refused.to_string().contains("`Order::Paid`"), "{refused}");
        let mut files = std::fs::read_dir(&directory).unwrap().map(Result::unwrap);
        assert!(!files.any(|file| file.file_name().to_string_lossy().contains("snapshot")));

        set_paid(node, false);
        tick(node, 100_000);
        node.snapshot().unwrap();
    }
    check::<Order>();
    check::<FrozenOrder>();
}

#[test]
fn snapshots_resume_by_themselves_once_the_value_is_gone() {
    let (mut config, transport) = (config(1, 1), LocalNetwork::new().transport(1));
    config.snapshot_after_bytes = 1000;
    let state = Typed::new(Order::Paid);
    let node = start_node(config, MemoryStorage::new(), transport, state).unwrap();
    tick(&node, 1000);
    node.wait_for_leader(TIMEOUT).unwrap();
    (0..100).for_each(|_| set_paid(&node, true));
    assert_eq!(node.status().last_snapshot.index, 0);
    set_paid(&node, false);
    pass_until(&node, 10_000, |node| {
        node.status().last_snapshot.index > 100
    });
}

#[test]
fn a_wrapper_that_forwards_only_the_required_methods_keeps_running() {
    let (transport, state) = (
        LocalNetwork::new().transport(1),
        wrap(Typed::<Order>::default(), true),
    );
    let node = start_node(config(1, 1), MemoryStorage::new(), transport, state).unwrap();
    tick(&node, 1000);
    node.wait_for_leader(TIMEOUT).unwrap();
    set_paid(&node, true);
    assert_refuses_snapshot(&node);
    set_paid(&node, false);
}

#[test]
fn a_new_version_repairs_the_type_without_losing_the_value() {
    fn check<S: Queryable<Query = (), Answer = bool> + 'static>(program: impl Fn() -> Typed<S>) {
        let storage = SharedStorage::default();
        let old = alone(storage.clone(), Typed::<Order>::default()).unwrap();
        set_paid(old.node(), true);
        drop(old);

        let node = alone(storage.clone(), program()).unwrap();
        let answer = node.state().answer(&typed::encode_query::<S>(&()).unwrap());
        let error = typed::decode_answer::<S>(&answer).unwrap_err().to_string();
        assert!(
            error.contains("`Order::Paid`") && !error.contains("panic"),
            "{error}"
        );
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        for read in [
            node.read(|_| true),
            node.query(()),
            runtime.block_on(node.read_async(|_| true)),
            runtime.block_on(node.query_async(())),
        ] {
            assert!(matches!(read, Err(ReadError::NeedsUpgrade(_))), "{read:?}");
        }
        node.upgrade().unwrap();
        node.node().snapshot().unwrap();
        drop(node);
        assert!(alone(storage, program()).unwrap().query(()).unwrap());
    }
    let second = || Typed::<Order>::default().followed_by::<Repaired<2>>();
    check(second);
    check(|| second().followed_by::<Repaired<3>>());
}
