//! The remedy for a shifted enum variant, on a data directory that already contains such variants.

use std::path::Path;

use biglock::typed::{Command, State, Typed, TypedNode};
use biglock::{Applied, DiskStorage, LocalNetwork, codec};
use biglock_doubles::watchdog;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::harness::{TIMEOUT, config, tick};

macro_rules! versions {
    ($($name:ident $variants:tt)*) => {$(
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[allow(dead_code, reason = "a draft is never stored")]
        enum $name $variants
    )*};
}

versions! {
    Faulty { #[serde(skip)] Draft(u8), Unpaid, Paid, Refunded }
    Repaired { Draft(#[serde(skip)] u8), Unpaid, Paid, Refunded }
    Moved { Unpaid, Paid, Refunded, #[serde(skip)] Draft(u8) }
}

#[derive(Serialize, Deserialize)]
struct Order<T>(T);

impl<T: Serialize + DeserializeOwned> Command for Order<T> {
    type Reply = ();
}

#[derive(Serialize, Deserialize)]
struct Orders<T>(Vec<T>);

impl<T: Serialize + DeserializeOwned + Send> State for Orders<T> {
    type Command = Order<T>;

    fn apply(&mut self, _: Applied, Order(status): Order<T>) {
        self.0.push(status);
    }
}

fn start<T: Serialize + DeserializeOwned + Send + 'static>(data: &Path) -> TypedNode<Orders<T>> {
    watchdog::set_limit(watchdog::LIMIT);
    let (storage, state) = (DiskStorage::open(data, 1).unwrap(), Orders(Vec::new()));
    let transport = LocalNetwork::new().transport(1);
    let shop = TypedNode::start(config(1, 1), storage, transport, Typed::new(state)).unwrap();
    tick(shop.node(), 300);
    shop.node().wait_for_leader(TIMEOUT).unwrap();
    shop
}

#[test]
fn removing_the_attribute_reads_snapshot_and_log_as_they_were_written() {
    let data = tempfile::tempdir().unwrap();
    // Store the bytes that a release without the check wrote: one order in a snapshot, and one in
    // the log. A `u32` has the encoding of a unit variant.
    let unpaid = codec::encode(&Order(Faulty::Unpaid));
    let shop = start::<u32>(data.path());
    shop.node().propose(unpaid.clone()).unwrap().wait().unwrap();
    shop.node().snapshot().unwrap();
    shop.node().propose(unpaid).unwrap().wait().unwrap();
    drop(shop);

    let shop = start::<Faulty>(data.path());
    let orders = shop.read(|orders| orders.0.clone()).unwrap();
    assert_eq!(orders, [Faulty::Paid, Faulty::Paid]);
    let refusal = shop.propose(&Order(Faulty::Unpaid)).unwrap_err();
    assert!(refusal.to_string().contains("Remove `skip`"), "{refusal}");
    shop.node().snapshot().unwrap_err();
    drop(shop);

    // The error warns against this change.
    let orders = start::<Moved>(data.path()).read(|orders| orders.0.clone());
    assert_eq!(orders.unwrap(), [Moved::Paid, Moved::Paid]);

    // The second start reads the snapshot of the first.
    for _ in 0..2 {
        let shop = start::<Repaired>(data.path());
        let orders = shop.read(|orders| orders.0.clone()).unwrap();
        assert_eq!(orders, [Repaired::Unpaid, Repaired::Unpaid]);
        shop.node().snapshot().unwrap();
    }
}
