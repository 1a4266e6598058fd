//! Compares the bounded functions with the public ones, whose limit is a constant.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use serde::Serialize;

use super::*;
use crate::codec::{self, encode, read_bytes};

/// Every kind of data for which bincode claims bytes, nested in every kind of container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Value {
    Unit,
    Unsigned(u8, u16, u32, u64, u128, usize),
    Signed(i8, i16, i32, i64, i128, isize),
    Others(bool, char, [u8; 3], Duration),
    Text(String),
    Owned(Bytes),
    Shared(#[serde(deserialize_with = "read_bytes")] Bytes),
    Optional(Option<Box<Value>>),
    List(Vec<Value>),
    Map { map: BTreeMap<u16, Value> },
}

fn value(rng: &mut Rng, depth: u8) -> Value {
    let length = rng.usize(..20);
    match rng.u8(..if depth == 0 { 7 } else { 14 }) {
        0 => Value::Unit,
        1 => Value::Unsigned(1, 2, 3, rng.u64(..), 5, length),
        2 => Value::Signed(-1, 2, -3, rng.i64(..), 5, -6),
        3 => Value::Others(rng.bool(), rng.char(..), [1, 2, 3], Duration::MAX),
        4 => Value::Text("é".repeat(length)),
        5 => Value::Owned(vec![7; length].into()),
        6 => Value::Shared(vec![7; length].into()),
        7 => Value::Optional(rng.bool().then(|| value(rng, depth - 1).into())),
        8..11 => Value::List((0..length / 4).map(|_| value(rng, depth - 1)).collect()),
        _ => {
            let pairs = (0..length as u16 / 4).map(|key| (key, value(rng, depth - 1)));
            let map = pairs.collect();
            Value::Map { map }
        }
    }
}

/// Checks that values and errors are equal, and returns the error.
fn compare<const CAP: usize>(bytes: &Bytes) -> Option<Malformed> {
    let expected = codec::decode_within::<Value, CAP>(bytes);
    assert_eq!(decode_within(bytes, CAP), expected, "{CAP}: {bytes:?}");
    let expected = codec::decode_shared::<Value, CAP>(bytes);
    assert_eq!(decode_shared(bytes, CAP), expected, "{CAP}: {bytes:?}");
    expected.err()
}

#[test]
fn a_value_needs_a_cap_of_exactly_its_length() {
    let rng = &mut Rng::with_seed(1);
    for _ in 0..2000 {
        let value = value(rng, 3);
        let bytes = encode(&value);
        let refused = decode_within::<Value>(&bytes, bytes.len() - 1);
        assert_eq!(refused, Err(Malformed::Nonsense));
        for cap in [bytes.len(), NO_CAP, usize::MAX] {
            assert_eq!(decode_within(&bytes, cap).as_ref(), Ok(&value));
        }
    }
}

#[test]
fn altered_values_have_the_same_result_as_with_a_constant_limit() {
    let (rng, mut outcomes) = (&mut Rng::with_seed(1), BTreeMap::new());
    for _ in 0..20_000 {
        let mut bytes = encode(&value(rng, 2));
        let at = rng.usize(..bytes.len());
        match rng.u8(..5) {
            0 => {}
            1 => bytes[at] ^= 1 << rng.u8(..8),
            2 => bytes.truncate(at),
            3 => bytes.push(0),
            _ => {
                let number = (rng.u64(..) >> rng.u8(..64)).to_be_bytes();
                bytes.splice(at..bytes.len().min(at + 8), number);
            }
        }
        let bytes = Bytes::from(bytes);
        for outcome in [compare::<64>(&bytes), compare::<0x1_0000>(&bytes)] {
            *outcomes.entry(outcome).or_insert(0) += 1;
        }
    }
    assert_eq!(outcomes.len(), 4);
    assert!(outcomes.values().all(|&count| count > 1000), "{outcomes:?}");
}

#[test]
fn every_length_around_the_cap_has_the_same_result_as_with_a_constant_limit() {
    let overflowing = [isize::MAX as u64, u64::MAX].map(|end| end - 80..=end);
    for claimed in overflowing.into_iter().flatten().chain(0..80) {
        // The indexes of `Text`, `Owned`, `Shared`, `List` and `Map`.
        for variant in [4_u32, 5, 6, 8, 9] {
            let mut bytes = encode(&(variant, claimed));
            while bytes.len() < 80 {
                compare::<64>(&bytes.clone().into());
                bytes.push(0);
            }
        }
    }
}

#[test]
fn a_false_length_is_not_allocated_even_without_a_cap() {
    let bytes = encode(&(NO_CAP as u64 - 8));
    assert_eq!(decode::<String>(&bytes), Err(Malformed::Truncated));
    assert_eq!(decode::<Bytes>(&bytes), Err(Malformed::Truncated));
}
