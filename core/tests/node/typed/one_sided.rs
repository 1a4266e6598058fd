//! Generated values of types whose serde attributes differ between writing and reading. A value is
//! either refused or arrives with its content, as a command, a query, a reply and a state.

#![allow(clippy::disallowed_types, reason = "users' types contain hash maps")]

use std::collections::{BTreeMap, BinaryHeap, HashMap, HashSet};

use biglock::lock::catch_panic;
use biglock::typed::{self, Typed};
use biglock::{Applied, Bytes, MemoryStorage, StateMachine, Time, codec};
use fastrand::Rng;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::shifted_variants::{Any, Data, Get, errors};

const SEEDS: u64 = 40;

macro_rules! data {
    ($($item:item)*) => {$(
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        $item
    )*};
}

data! {
    /// `{from: 1, to: 2, amount: 500}` decodes as `{from: 0, to: 1, amount: 2, fee: 500}`.
    struct Transfer {
        #[serde(skip_deserializing)] from: u64,
        to: u64,
        amount: u64,
        #[serde(skip_serializing)] fee: u64,
    }
    struct Lower(#[serde(deserialize_with = "lower")] String);
}

fn transfer([from, to, amount]: [u64; 3]) -> Transfer {
    let fee = 0;
    Transfer {
        from,
        to,
        amount,
        fee,
    }
}

fn lower<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(String::deserialize(from)?.to_lowercase())
}

/// Zeros and equal numbers are frequent, because they can hide a shift from a second round trip.
fn numbers(seed: u64) -> [u64; 3] {
    let mut rng = Rng::with_seed(seed);
    [(); 3].map(|()| [0, 0, 1, 500, rng.u64(..1 << 40)][rng.usize(..5)])
}

fn text(number: u64) -> String {
    "Ab".repeat(number as usize % 7)
}

fn reply_bytes<T: Data>(value: &T) -> Bytes {
    typed::apply(Applied::at(1, Time::ZERO), &[], |_: Get<T>| value.clone())
}

/// What arrives of `value` as a command, a query, a state and a reply, unless it is refused.
fn arrivals<T: Data>(value: &T) -> [Option<T>; 4] {
    let any = Any(value.clone());
    let open = |bytes: Bytes| typed::decode_command::<Any<T>>(&bytes).unwrap().0;
    let command = typed::encode(&any).ok().map(open);
    let query = typed::encode_query::<Any<T>>(&any).ok().map(open);
    let mut state = Typed::new(any);
    // Without a node, a refused snapshot is a panic, whose backtrace would make this test slow.
    let state = command.as_ref().map(|_| {
        let snapshot = state.snapshot();
        state.restore(&snapshot).unwrap();
        state.read(|any| any.0.clone())
    });
    let reply = typed::decode_reply::<Get<T>>(&reply_bytes(value)).ok();
    [command, query, state, reply]
}

/// Asserts that no generated value arrives changed in the first `roles` of `arrivals`, whether
/// alone, in a map, or beside a value that normalises itself. One of them is tried as a state.
#[track_caller]
fn is_never_misread_in<T: Data>(roles: usize, generate: impl Fn([u64; 3]) -> T) {
    let mut refused = None;
    for seed in 0..SEEDS {
        let value = generate(numbers(seed));
        for others in 0..3 {
            let map = (1..=others / 2 * 3).map(|key| (key, generate(numbers(seed + key * SEEDS))));
            let name = Lower(text(others % 2));
            let sent = (name, value.clone(), HashMap::<u64, T>::from_iter(map));
            let arrived = arrivals(&sent);
            for (_, value, map) in arrived.iter().take(roles).flatten() {
                assert_eq!((value, map), (&sent.1, &sent.2), "seed {seed}");
            }
            refused = refused.or(arrived[0].is_none().then_some(sent));
        }
    }
    let state = Any(refused.expect("some value does not survive"));
    assert!(catch_panic(|| Typed::new(state).snapshot()).is_err());
}

#[track_caller]
fn is_never_misread<T: Data>(generate: impl Fn([u64; 3]) -> T) {
    is_never_misread_in(4, generate);
}

/// The client checks a reply without its original, and so misses what only that can show.
#[track_caller]
fn is_misread_only_as_a_reply<T: Data>(generate: impl Fn([u64; 3]) -> T) {
    is_never_misread_in(3, generate);
}

#[track_caller]
fn always_passes<T: Data>(generate: impl Fn([u64; 3]) -> T) {
    for seed in 0..SEEDS {
        let value = generate(numbers(seed));
        let arrived = arrivals(&value);
        assert!(arrived.iter().all(Option::is_some), "{value:?}");
    }
}

#[test]
fn skipped_fields_shift_no_content() {
    fn is_zero(number: &u64) -> bool {
        *number == 0
    }
    data! {
        struct Reversed {
            #[serde(skip_serializing)] a: u64,
            b: u64,
            #[serde(skip_deserializing)] c: u64,
        }
        enum Order {
            User {
                #[serde(skip_deserializing)] id: String,
                name: String,
                #[serde(skip_serializing)] key: String,
            },
        }
        struct Unread { #[serde(skip_deserializing)] a: u64, b: u64 }
        struct Unwritten { a: u64, #[serde(skip_serializing)] b: u64 }
        struct Sometimes { #[serde(skip_serializing_if = "is_zero", default)] a: u64, b: u64 }
        struct Tuple(#[serde(skip_deserializing)] u64, u64, #[serde(skip_serializing)] u64);
        enum Variant {
            Of(
                Lower,
                #[serde(skip_deserializing)] Option<u8>,
                #[serde(skip_serializing)] Option<u8>,
            ),
        }
    }
    is_never_misread(transfer);
    is_never_misread(|[_, b, c]| Reversed { a: 0, b, c });
    is_never_misread(|[a, b, _]| {
        let [id, name, key] = [a, b, 0].map(text);
        Order::User { id, name, key }
    });
    is_never_misread(|[a, b, _]| (Unread { a, b }, Unwritten { a, b: 0 }));
    is_never_misread(|[a, b, _]| (Sometimes { a, b }, Unread { a: b, b: a }));
    is_misread_only_as_a_reply(|[a, b, _]| Tuple(a, b, 0));
    is_misread_only_as_a_reply(|[a, ..]| Variant::Of(Lower(text(0)), a.try_into().ok(), None));
}

#[test]
fn one_sided_conversions_reinterpret_no_content() {
    fn in_euros<S: Serializer>(cents: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_f64(*cents as f64 / 100.0)
    }
    fn as_integer<S: Serializer>(number: &f64, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(*number as u64)
    }
    fn with_prefix<S: Serializer>(id: &str, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("id-{id}"))
    }
    fn from_float<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        Ok(f64::deserialize(from)? as u64)
    }
    fn from_seconds<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        Ok(u64::deserialize(from)?.wrapping_mul(1000))
    }
    data! {
        struct Cents(#[serde(serialize_with = "in_euros")] u64);
        struct Whole(#[serde(serialize_with = "as_integer")] f64);
        struct Id(#[serde(serialize_with = "with_prefix")] String);
        struct Count(#[serde(deserialize_with = "from_float")] u64);
        struct Millis(#[serde(deserialize_with = "from_seconds")] u64);
        struct Swapped { b: u64, a: u64 }
        #[serde(from = "Swapped")]
        struct Read { a: u64, b: u64 }
        #[serde(into = "Swapped")]
        struct Written { a: u64, b: u64 }
    }
    impl From<Swapped> for Read {
        fn from(Swapped { a, b }: Swapped) -> Read {
            Read { a, b }
        }
    }
    impl From<Written> for Swapped {
        fn from(Written { a, b }: Written) -> Swapped {
            Swapped { a, b }
        }
    }
    is_never_misread(|[a, ..]| Cents(a));
    is_never_misread(|[a, ..]| Whole(a as f64));
    is_never_misread(|[a, ..]| Id(text(a)));
    is_never_misread(|[a, ..]| Count(a));
    is_never_misread(|[a, ..]| Millis(a));
    is_never_misread(|[a, b, _]| Read { a, b });
    is_never_misread(|[a, b, _]| Written { a, b });
}

#[test]
fn no_variant_becomes_another() {
    data! {
        enum Open { A, #[serde(skip_deserializing)] Out, B, #[serde(other)] Unknown }
        enum Aliased {
            #[serde(alias = "Y", alias = "Z")] A,
            #[serde(skip_deserializing)] Out,
            #[serde(other)] Unknown,
        }
        enum Taken {
            #[serde(alias = "Out")] A,
            #[serde(skip_deserializing)] Out,
            #[serde(other)] Unknown,
        }
    }
    is_never_misread(|[a, ..]| [Open::A, Open::Out, Open::B][a as usize % 3].clone());
    is_misread_only_as_a_reply(|[a, ..]| if a == 0 { Aliased::A } else { Aliased::Out });
    is_misread_only_as_a_reply(|[a, ..]| if a == 0 { Taken::A } else { Taken::Out });
}

#[test]
fn values_do_not_move_between_keys() {
    fn swap<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<u8, u64>, D::Error> {
        let map = BTreeMap::<u8, u64>::deserialize(from)?;
        Ok(map
            .keys()
            .copied()
            .zip(map.values().rev().copied())
            .collect())
    }
    data! { struct Swaps(#[serde(deserialize_with = "swap")] BTreeMap<u8, u64>); }
    is_never_misread(|[a, b, _]| Swaps([(1, a), (2, b)].into()));
}

#[test]
fn maps_sets_heaps_and_floats_pass() {
    #[derive(Clone, Debug, Serialize, Deserialize)]
    #[serde(rename_all(serialize = "UPPERCASE"))]
    struct Mixed {
        map: HashMap<String, HashSet<u64>>,
        heap: BinaryHeap<u64>,
        floats: HashMap<u64, (f32, f64)>,
        #[serde(skip)]
        _cache: u64,
    }
    impl PartialEq for Mixed {
        fn eq(&self, _: &Mixed) -> bool {
            unreachable!("heaps and NaNs cannot be compared")
        }
    }
    always_passes(|all @ [a, b, _]| Mixed {
        map: (0..7)
            .map(|key| (text(key), (a..a + key).collect()))
            .collect(),
        heap: all.into(),
        floats: (b..b + 9)
            .map(|key| (key, (-0.0, f64::from_bits(!key))))
            .collect(),
        _cache: a,
    });
}

/// The order within such a text is random, and differs from that of the decoded copy.
#[test]
fn a_hash_set_that_is_written_as_text_passes_but_reversed_text_does_not() {
    fn join<S: Serializer>(set: &HashSet<String>, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&Vec::from_iter(set.iter().cloned()).join(","))
    }
    fn split<'de, D: Deserializer<'de>>(from: D) -> Result<HashSet<String>, D::Error> {
        Ok(String::deserialize(from)?
            .split(',')
            .map(Into::into)
            .collect())
    }
    fn reverse<S: Serializer>(text: &str, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&String::from_iter(text.chars().rev()))
    }
    data! {
        struct Tags { #[serde(serialize_with = "join", deserialize_with = "split")] all: HashSet<String> }
        struct Name { #[serde(serialize_with = "reverse")] text: String }
    }
    always_passes(|[a, ..]| Tags {
        all: (0..2 + a % 3).map(|tag| tag.to_string()).collect(),
    });
    is_never_misread(|[a, ..]| Name { text: text(a) });
}

#[test]
fn types_that_normalise_themselves_pass() {
    fn clamp<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
        Ok(i64::deserialize(from)?.max(0))
    }
    fn forget<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
        Option::<u64>::deserialize(from).map(|_| None)
    }
    fn distinct<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<(u64, Lower)>, D::Error> {
        let map = BTreeMap::from_iter(Vec::<(u64, Lower)>::deserialize(from)?);
        Ok(map.into_iter().collect())
    }
    fn as_bytes<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(bytes)
    }
    data! {
        struct Account {
            #[serde(serialize_with = "as_bytes")] key: Vec<u8>,
            #[serde(alias = "credit", deserialize_with = "clamp")] balance: i64,
            #[serde(deserialize_with = "forget")] cache: Option<u64>,
            #[serde(deserialize_with = "distinct")] names: Vec<(u64, Lower)>,
        }
        enum Edit {
            Set(
                u64,
                #[serde(deserialize_with = "clamp")] i64,
                #[serde(deserialize_with = "forget")] Option<u64>,
            ),
        }
        struct Ends(u64, u64);
        #[serde(from = "Ends")]
        struct Range(u64, u64);
        struct Renamed { #[serde(rename(serialize = "ID"))] id: u64 }
    }
    impl From<Ends> for Range {
        fn from(Ends(a, b): Ends) -> Range {
            Range(a.min(b), a.max(b))
        }
    }
    always_passes(|all @ [a, b, c]| Account {
        key: text(a).into(),
        balance: b as i64 - 1,
        cache: Some(c),
        names: all.map(|it| (it, Lower(text(it)))).into(),
    });
    always_passes(|[a, b, c]| Edit::Set(a, b as i64 - 1, Some(c)));
    always_passes(|[a, b, _]| Range(a, b));
    always_passes(|[a, ..]| HashMap::<_, _>::from_iter((0..9).map(|key| (key, Lower(text(a))))));
    // A struct that has not changed may have other names on input.
    assert!(typed::encode(&Any((Lower(text(1)), Renamed { id: 1 }))).is_ok());
}

#[test]
fn the_error_names_the_field() {
    for numbers in [[1, 2, 500], [0, 0, 500], [7, 7, 7]] {
        for error in errors(transfer(numbers)).map(Option::unwrap) {
            assert!(error.contains("the field `from` is unknown"), "{error}");
        }
    }
}

/// Otherwise the sessions of a node would differ from those of a node of release 0.5.0.
#[test]
fn a_reply_is_stored_whatever_its_content() {
    let reply = transfer([1, 2, 500]);
    assert_eq!(
        reply_bytes(&reply),
        [vec![0], codec::encode(&reply)].concat()
    );
}

mod repair {
    use biglock::raft::StateVersion;
    use biglock::typed::{Command, State};
    use biglock::{Payload, Stopped};

    use super::super::programs::{alone, write_log};
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub struct Set([u64; 3]);

    impl Command for Set {
        type Reply = ();
    }

    impl State for Transfer {
        type Command = Set;

        fn apply(&mut self, _: Applied, Set(numbers): Set) {
            *self = transfer(numbers);
        }
    }

    #[derive(Serialize, Deserialize)]
    struct Repaired([u64; 3]);

    impl From<Transfer> for Repaired {
        fn from(old: Transfer) -> Repaired {
            Repaired([old.from, old.to, old.amount])
        }
    }

    impl State for Repaired {
        const VERSION: u16 = 2;
        type Command = Set;

        fn apply(&mut self, _: Applied, _: Set) {}
    }

    fn program() -> Typed<Repaired> {
        Typed::new(transfer([0; 3])).followed_by()
    }

    /// A log in which the state has become `{from: 1, to: 2, amount: 500}`, and then `last`.
    fn log(last: Payload) -> MemoryStorage {
        let mut set = Payload::Command(typed::encode(&Set([1, 2, 500])).unwrap());
        program().command_check().unwrap().admit(&mut set);
        let mut storage = MemoryStorage::new();
        let entries = [Payload::StateVersion(StateVersion::LATEST), set, last];
        write_log(&mut storage, 1, entries.into());
        storage
    }

    #[test]
    fn an_upgrade_converts_the_state_as_it_is() {
        let node = alone(log(Payload::Noop), program()).unwrap();
        let snapshot = node.node().snapshot();
        assert!(matches!(snapshot, Err(Stopped::SnapshotAbandoned(_))));
        assert!(node.read(|_| ()).is_err());
        node.upgrade().unwrap();
        assert_eq!(node.read(|state| state.0).unwrap(), [1, 2, 500]);
    }

    /// Other nodes have already converted the shifted copy.
    #[test]
    fn an_upgrade_of_the_previous_release_applies_as_it_did_there() {
        let mut entry = typed::encode_upgrade(2).to_vec();
        *entry.last_mut().unwrap() = 6;
        let node = alone(log(Payload::Command(entry.into())), program()).unwrap();
        assert_eq!(node.read(|state| state.0).unwrap(), [0, 1, 2]);
    }
}
