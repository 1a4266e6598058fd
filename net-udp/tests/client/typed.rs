//! A client and a node with a typed state.

use biglock::typed::{Command, Queryable, State, Typed, TypedError, TypedNode};
use biglock::{Applied, Config, MemoryStorage, NodeId};
use biglock_doubles::watchdog;
use biglock_udp::{ClientConfig, TypedClient, TypedClientError, typed_reader};
use serde::{Deserialize, Serialize};

use crate::cluster::{CLUSTER, bind};
use crate::common::{TIMEOUT, loopback};

/// The elements of a list.
trait Data: Serialize + serde::de::DeserializeOwned + Default + Clone + Send {}

impl<T: Serialize + serde::de::DeserializeOwned + Default + Clone + Send> Data for T {}

#[derive(Serialize, Deserialize)]
struct Push<T>(T);

impl<T: Data> Command for Push<T> {
    /// The new length.
    type Reply = u64;
}

#[derive(Default, Serialize, Deserialize)]
struct List<T>(Vec<T>);

impl<T: Data> State for List<T> {
    type Command = Push<T>;

    fn apply(&mut self, _: Applied, Push(value): Push<T>) -> u64 {
        self.0.push(value);
        self.0.len() as u64
    }
}

impl<T: Data> Queryable for List<T> {
    /// A place in the list.
    type Query = u8;
    type Answer = Option<T>;

    fn query(&self, place: u8) -> Option<T> {
        self.0.get(usize::from(place)).cloned()
    }
}

/// A cluster of one, and the configuration of its client.
fn start() -> (TypedNode<List<u16>>, ClientConfig) {
    watchdog::set_limit(watchdog::LIMIT);
    let state = Typed::default();
    let transport = bind(1, loopback()).with_reader(typed_reader(state.clone()));
    let mut config = ClientConfig::new(CLUSTER, [(NodeId(1), transport.local_addr())]);
    config.timeout = TIMEOUT;
    let node = TypedNode::start(Config::new(1, [1]), MemoryStorage::new(), transport, state);
    (node.unwrap(), config)
}

#[test]
fn a_typed_client_runs_commands_and_queries() {
    let (node, config) = start();
    let mut client = TypedClient::<List<u16>>::connect(config).unwrap();
    assert_eq!(client.call(&Push(7)).unwrap(), 1);
    assert_eq!(client.call(&Push(8)).unwrap(), 2);
    assert_eq!(client.query(1).unwrap(), Some(8));
    assert_eq!(client.query(2).unwrap(), None);
    assert_eq!(node.query(0).unwrap(), Some(7));
}

#[test]
fn a_client_of_another_state_gets_errors_for_what_cannot_be_decoded() {
    let (node, config) = start();
    let mut client = TypedClient::<List<u64>>::connect(config).unwrap();
    let skipped = client.call(&Push(7)).unwrap_err();
    let is_skipped = matches!(skipped, TypedClientError::Typed(TypedError::Undecodable));
    assert!(is_skipped && !skipped.may_have_run(), "{skipped}");

    node.propose(&Push(7)).unwrap().wait().unwrap();
    let unreadable = client.query(0).unwrap_err().to_string();
    assert!(unreadable.contains("use the state type"), "{unreadable}");
}
