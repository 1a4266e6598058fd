//! The manual's "Repair a skipped variant", on data directories with each history of the enum.

use std::fmt::Debug;
use std::marker::PhantomData;
use std::path::Path;

use biglock::typed::{Command, State, Typed, TypedNode};
use biglock::{Applied, LocalNetwork, codec};
use biglock_doubles::watchdog;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::harness::{TIMEOUT, config, tick};

macro_rules! versions {
    ($($name:ident $variants:tt)*) => {$(
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[allow(dead_code, reason = "some variants are never stored")]
        enum $name $variants
    )*};
}

versions! {
    WithoutDraft { Unpaid, Paid, Refunded }
    WithDraft { Draft(u8), Unpaid, Paid, Refunded }
    Faulty { #[serde(skip)] Draft(u8), Unpaid, Paid, Refunded }
    SkippedField { Draft(#[serde(skip)] u8), Unpaid, Paid, Refunded }
    Moved { Unpaid, Paid, Refunded, #[serde(skip)] Draft(u8) }
}

trait Status: Debug + Serialize + DeserializeOwned + Send + 'static {}
impl<T: Debug + Serialize + DeserializeOwned + Send + 'static> Status for T {}

#[derive(Serialize, Deserialize)]
struct Order<T>(T);

impl<T: Status> Command for Order<T> {
    type Reply = ();
}

#[derive(Serialize, Deserialize)]
struct Orders<T>(Vec<T>);

impl<T: Status> State for Orders<T> {
    type Command = Order<T>;

    fn apply(&mut self, _: Applied, Order(status): Order<T>) {
        self.0.push(status);
    }
}

/// A state that has only the effects of its commands, so the check finds no enum in its snapshots.
#[derive(Serialize, Deserialize)]
struct Receipts<T>(Vec<String>, PhantomData<T>);

impl<T: Status> State for Receipts<T> {
    type Command = Order<T>;

    fn apply(&mut self, _: Applied, Order(status): Order<T>) {
        self.0.push(format!("{status:?}"));
    }
}

fn start_with<S: State + 'static>(data: &Path, state: S) -> TypedNode<S> {
    watchdog::set_limit(watchdog::LIMIT);
    let storage = biglock_doubles::open_or_create(data, 1).unwrap();
    let transport = LocalNetwork::new().transport(1);
    let shop = TypedNode::start(config(1, 1), storage, transport, Typed::new(state)).unwrap();
    tick(shop.node(), 300);
    shop.node().wait_for_leader(TIMEOUT).unwrap();
    shop
}

fn start<T: Status>(data: &TempDir) -> TypedNode<Orders<T>> {
    start_with(data.path(), Orders(Vec::new()))
}

fn write<T: Status>(data: &TempDir, status: T) {
    let shop = start::<T>(data);
    shop.propose(&Order(status)).unwrap().wait().unwrap();
}

fn snapshot<T: Status>(data: &TempDir) {
    let shop = start::<T>(data);
    shop.read(|_| ()).unwrap();
    shop.node().snapshot().unwrap();
}

/// A data directory with this order twice: once in the snapshot, and once in the log.
fn stored<T: Status + Clone>(status: T) -> TempDir {
    let data = tempfile::tempdir().unwrap();
    write(&data, status.clone());
    snapshot::<T>(&data);
    write(&data, status);
    data
}

/// Bypasses the check, like a release that lacked it. A `u32` has the encoding of a unit variant.
fn unchecked(status: &Faulty) -> u32 {
    codec::decode(&codec::encode(status)).unwrap()
}

/// The orders that a program with the enum `T` finds.
fn orders<T: Status>(data: &TempDir) -> String {
    let shop = start::<T>(data);
    shop.read(|orders| format!("{:?}", orders.0)).unwrap()
}

/// Asserts that `T` reads the `expected` orders, also from a snapshot of its own.
#[track_caller]
fn assert_repairs<T: Status>(data: &TempDir, expected: &str) {
    assert_eq!(orders::<T>(data), expected);
    snapshot::<T>(data);
    assert_eq!(orders::<T>(data), expected);
}

/// Asserts that the faulty type stores nothing, and that its error leaves the edit to the manual.
fn assert_refused(data: &TempDir) {
    let shop = start::<Faulty>(data);
    shop.read(|_| ()).unwrap();
    let command = shop.propose(&Order(Faulty::Unpaid)).unwrap_err();
    let why = command.to_string();
    assert!(why.contains("\"Repair a skipped variant\""), "{why}");
    assert!(!why.contains("move"), "{why}");
    shop.node().snapshot().unwrap_err();
}

#[test]
fn a_variant_that_was_always_skipped_stays_in_place() {
    let data = stored(unchecked(&Faulty::Unpaid));
    assert_eq!(orders::<Faulty>(&data), "[Paid, Paid]");
    assert_refused(&data);
    assert_eq!(orders::<Moved>(&data), "[Paid, Paid]");
    assert_eq!(orders::<WithDraft>(&data), "[Unpaid, Unpaid]");
    assert_repairs::<SkippedField>(&data, "[Unpaid, Unpaid]");
}

#[test]
fn a_variant_that_was_inserted_later_moves_to_the_end() {
    let data = stored(WithoutDraft::Paid);
    assert_eq!(orders::<Faulty>(&data), "[Paid, Paid]");
    assert_refused(&data);
    // The wrong edit can be undone, even after a snapshot that only copies the misread values.
    assert_eq!(orders::<WithDraft>(&data), "[Unpaid, Unpaid]");
    assert_eq!(orders::<Moved>(&data), "[Paid, Paid]");
    snapshot::<WithDraft>(&data);
    assert_repairs::<Moved>(&data, "[Paid, Paid]");
}

#[test]
fn a_retired_variant_stays_in_place_with_its_fields() {
    let data = stored(WithDraft::Unpaid);
    assert_eq!(orders::<Faulty>(&data), "[Paid, Paid]");
    assert_refused(&data);
    assert_eq!(orders::<Moved>(&data), "[Paid, Paid]");
    assert_repairs::<WithDraft>(&data, "[Unpaid, Unpaid]");

    let data = stored(WithDraft::Draft(7));
    codec::decode::<SkippedField>(&codec::encode(&WithDraft::Draft(7))).unwrap_err();
    assert_repairs::<WithDraft>(&data, "[Draft(7), Draft(7)]");
}

#[test]
fn no_edit_repairs_data_that_was_written_before_and_after_an_insertion() {
    let writers: [fn(&TempDir); 2] = [
        |data| write(data, WithDraft::Paid), // after the advice of 0.3.10 to remove `skip`
        |data| write(data, unchecked(&Faulty::Paid)),
    ];
    for write_paid in writers {
        let data = stored(WithoutDraft::Paid);
        write_paid(&data);
        assert_eq!(orders::<WithDraft>(&data), "[Unpaid, Unpaid, Paid]");
        assert_eq!(orders::<Moved>(&data), "[Paid, Paid, Refunded]");
    }
}

/// A documented limit: the check does not cover replay.
#[test]
fn no_edit_repairs_a_snapshot_with_the_effects_of_a_misread_command() {
    fn receipts_after_snapshot<T: Status>(data: &TempDir) -> Vec<String> {
        let shop = start_with(data.path(), Receipts::<T>(Vec::new(), PhantomData));
        let receipts = shop.read(|receipts| receipts.0.clone()).unwrap();
        shop.node().snapshot().unwrap();
        receipts
    }
    let data = tempfile::tempdir().unwrap();
    write(&data, WithDraft::Unpaid);
    assert_eq!(receipts_after_snapshot::<Faulty>(&data), ["Paid"]);
    assert_eq!(receipts_after_snapshot::<WithDraft>(&data), ["Paid"]);
}

#[test]
fn a_state_that_cannot_be_backed_up_can_be_exported_by_name() {
    let data = stored(WithoutDraft::Paid);
    let shop = start::<Faulty>(&data);
    let json = shop.read(serde_json::to_string).unwrap().unwrap();
    assert!(shop.node().backup().is_err());
    let imported: Orders<Moved> = serde_json::from_str(&json).unwrap();
    assert_eq!(imported.0, [Moved::Paid, Moved::Paid]);
}
