//! A command has bytes left over after its last field. Either the program has removed a field, or
//! it has gone back to a version that takes a later variant for its `#[serde(other)]`.

#![allow(
    clippy::disallowed_types,
    reason = "the commands of users have hash maps"
)]

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use biglock::typed::Command;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::programs::{Account, CatchAll, Data, Field, Operation};

#[derive(Serialize, Deserialize)]
struct Fields<T>(T);

impl<T: Field> Command for Fields<T> {
    type Reply = ();
}

/// A catch-all that the program never sends.
#[derive(Serialize, Deserialize)]
enum UnsentCatchAll {
    Open,
    #[serde(other, skip_serializing)]
    Unknown,
}

/// Like a catch-all, it decodes many numbers to one value.
#[derive(Serialize, Deserialize)]
#[serde(from = "u32")]
struct Percent(u32);

impl From<u32> for Percent {
    fn from(number: u32) -> Percent {
        Percent(number.min(100))
    }
}

/// Whether a node that has run a command with the `former` fields stops, if it starts with the
/// fields `Later`. Otherwise it must skip that command.
fn stops<Former: Field, Later: Field>(former: Former) -> bool {
    let data = Data::new(false);
    let program = data.start::<Fields<Former>>();
    let proposal = program.node.propose_typed(&Fields(former)).unwrap();
    proposal.wait().unwrap();
    drop(program);
    match data.start::<Fields<Later>>().count() {
        Ok(count) => {
            assert_eq!(count, 0, "the later type decodes the command");
            false
        }
        Err(why) => {
            assert!(why.contains("the command type has changed"), "{why}");
            true
        }
    }
}

fn stops_without_the_field_after<Kept: Field>(kept: Kept) -> bool {
    stops::<(Kept, u64), Kept>((kept, 7))
}

#[test]
fn a_removed_field_stops_the_node_whatever_comes_before_it() {
    let minute = Duration::from_secs(60);
    let countdown = Vec::from_iter((0..2000_u32).rev());
    #[rustfmt::skip]
    let rows = [
        ("a number", stops_without_the_field_after(1_u32)),
        ("the highest number", stops_without_the_field_after(u32::MAX)),
        ("a duration", stops_without_the_field_after(minute)),
        ("a time", stops_without_the_field_after(SystemTime::UNIX_EPOCH + minute)),
        ("a sorted set", stops_without_the_field_after(BTreeSet::from([1_i32, 5]))),
        ("a hash set", stops_without_the_field_after(HashSet::<u32>::from_iter(0..1000))),
        ("a set that ends with 0", stops::<_, HashSet<u32>>((countdown, 7))),
        ("a known variant", stops_without_the_field_after(CatchAll::Open)),
        ("a list of known variants", stops_without_the_field_after(vec![CatchAll::Open])),
        ("a number with a limit", stops_without_the_field_after(Percent(100))),
        ("an unsent catch-all", stops_without_the_field_after(UnsentCatchAll::Open)),
    ];
    let skipped = Vec::from_iter(rows.iter().filter(|(_, stops)| !stops));
    assert!(skipped.is_empty(), "{skipped:#?}");
}

#[test]
fn a_removed_field_stops_the_node_if_a_catch_all_reads_it() {
    let milliseconds = 1_800_000_000_000_u64;
    assert!(stops::<_, CatchAll>((milliseconds, CatchAll::Open)));
}

#[test]
fn the_fields_of_an_unknown_variant_stop_no_node_with_a_catch_all() {
    type Map = HashMap<u32, u32>;
    let deposit = || Account::Deposit(1_u64);
    let map = Map::from_iter((0..1000).map(|key| (key, key)));
    #[rustfmt::skip]
    let rows = [
        ("in the place of the catch-all", stops::<_, CatchAll>(deposit())),
        ("beyond the catch-all", stops::<Operation, CatchAll>(Operation::Text(vec![1]))),
        ("in a list", stops::<_, Vec<CatchAll>>(vec![deposit(), Account::Open])),
        ("an unsent catch-all", stops::<_, UnsentCatchAll>(deposit())),
        ("after a hash map", stops::<_, (Map, CatchAll)>((map, deposit()))),
    ];
    let stopped = Vec::from_iter(rows.iter().filter(|(_, stops)| *stops));
    assert!(stopped.is_empty(), "{stopped:#?}");
}

/// A documented limit: the fields of the unknown variant are read as what follows it.
#[test]
fn an_unknown_variant_before_the_end_can_stop_a_node_with_a_catch_all() {
    let (small, large) = (Account::Deposit(1_u64), Account::Deposit(1_u64 << 40));
    assert!(stops::<_, (CatchAll, CatchAll)>((small, CatchAll::Open)));
    assert!(stops::<_, Vec<CatchAll>>(vec![large, Account::Open]));
}

/// A documented limit: a small number may be that of a later variant.
#[test]
fn a_removed_field_can_go_unnoticed_after_a_catch_all() {
    assert!(!stops_without_the_field_after(CatchAll::Unknown));
}

/// The lengths that were announced to a `ReservingList`. Some collections allocate that much.
static RESERVED: Mutex<BTreeSet<usize>> = Mutex::new(BTreeSet::new());

#[derive(Default, Serialize)]
struct ReservingList(Vec<u64>);

impl<'de> Deserialize<'de> for ReservingList {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_seq(ReservingList::default())
    }
}

impl<'de> Visitor<'de> for ReservingList {
    type Value = Self;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        RESERVED.lock().unwrap().extend(list.size_hint());
        while let Some(element) = list.next_element()? {
            self.0.push(element);
        }
        Ok(self)
    }
}

#[test]
fn only_a_noted_command_is_probed_and_only_with_short_lengths() {
    let longest = || RESERVED.lock().unwrap().last().copied().unwrap();
    let of_newer_client = Fields((ReservingList::default(), true));
    let data = Data::new(false);
    // The second start replays a skipped command between two noted ones.
    for starts in 1..=2 {
        let program = data.start::<Fields<ReservingList>>();
        let own = biglock::codec::encode(&ReservingList::default());
        for command in [own.clone(), biglock::codec::encode(&of_newer_client), own] {
            program.node.propose(command).unwrap().wait().unwrap();
        }
        assert_eq!((program.count(), longest()), (Ok(2 * starts), 0));
    }
    assert!(stops_without_the_field_after(ReservingList::default()));
    assert!(longest() < 1000, "room for {} elements", longest());
}
