//! A storage of a user saves encoded batches, whose layout differs between 0.1.0 and 0.2.0.

use std::panic::catch_unwind;

use biglock::codec::{Malformed, decode, decode_shared, decode_within, encode};
use biglock::{Batch, HardState, Stored};
use biglock_doubles::fixed_bytes::samples;
use bytes::Bytes;
use serde::{Deserialize, Deserializer};

use crate::SAMPLES;

/// The batches that a release wrote, with their bytes.
fn batches(release: &str) -> Vec<(Batch, Vec<u8>)> {
    let samples = samples(SAMPLES).into_iter();
    let of_release = samples.filter(|sample| (sample.name, sample.releases) == ("Batch", release));
    let batches: Vec<_> = of_release
        .map(|sample| (serde_json::from_str(sample.json).unwrap(), sample.bytes))
        .collect();
    assert!(batches.len() > 4);
    batches
}

fn of_both_releases() -> Vec<(Batch, Vec<u8>)> {
    [batches("0.1.0"), batches("0.2.0")].concat()
}

#[test]
fn a_journal_may_hold_batches_of_both_releases() {
    let (mut loaded, mut expected) = (Stored::default(), Stored::default());
    for (batch, bytes) in batches("0.1.0")
        .into_iter()
        .rev()
        .chain(batches("0.2.0").pop())
    {
        loaded.apply(decode(&bytes).unwrap());
        expected.apply(batch);
    }
    assert_eq!(loaded, expected);
    assert_eq!(loaded.log.last().index, 5);
}

#[test]
fn every_decoder_reads_both_layouts() {
    for (batch, bytes) in of_both_releases() {
        assert_eq!(decode(&bytes), Ok(batch.clone()));
        assert_eq!(decode_within::<_, 1000>(&bytes), Ok(batch.clone()));
        assert_eq!(decode_shared::<_, 1000>(&Bytes::from(bytes)), Ok(batch));
    }
}

/// With the wrong layout, the decoder takes other fields for the length of the text.
#[test]
fn batches_may_be_within_another_value() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Record {
        batches: Vec<Batch>,
        text: String,
    }
    let text = "a text with many letters".to_string();
    for release in ["0.1.0", "0.2.0"] {
        let all = batches(release);
        for (first, first_bytes) in &all {
            let bytes = [&first_bytes[..], &[255; 8]].concat();
            assert_eq!(decode(&bytes), Ok((first.clone(), u64::MAX)));
            let bytes = [&first_bytes[..], &encode(&text)].concat();
            assert_eq!(decode(&bytes), Ok((first.clone(), text.clone())));
            for (second, second_bytes) in &all {
                let bytes = [
                    &encode(&2_u64)[..],
                    first_bytes,
                    second_bytes,
                    &encode(&text),
                ];
                let (batches, text) = (vec![first.clone(), second.clone()], text.clone());
                assert_eq!(decode(&bytes.concat()), Ok(Record { batches, text }));
            }
        }
    }
}

/// There is one exception for each release: the rest is a complete batch of the other one.
#[test]
fn a_truncated_batch_is_refused() {
    for (batch, bytes) in of_both_releases() {
        let common = encode(&(&batch.founders, batch.hard_state, &batch.snapshot)).len();
        let is_former = bytes != encode(&batch);
        let ambiguous = if is_former {
            // The index of the first entry and three zeros look like a `snapshot_length`.
            Some(common + 12)
        } else {
            // No `snapshot_length` looks like no `log`.
            batch.snapshot_length.is_none().then_some(common + 1)
        };
        for length in (0..bytes.len()).filter(|&length| Some(length) != ambiguous) {
            let read = decode::<Batch>(&bytes[..length]);
            assert!(read.is_err(), "{batch:?} {length}");
        }
    }
}

#[test]
fn trailing_bytes_are_refused() {
    for (_, bytes) in of_both_releases() {
        assert!(decode::<Batch>(&[&bytes[..], &[0]].concat()).is_err());
    }
    let current = [encode(&Batch::default()), vec![0]].concat();
    assert_eq!(decode::<Batch>(&current), Err(Malformed::Trailing));
}

/// A batch has no checksum, so a changed number is another valid batch. But it is not taken for
/// the other layout, and a changed length does not exhaust the memory.
#[test]
fn a_flipped_bit_does_not_change_the_layout() {
    for (batch, bytes) in of_both_releases() {
        let missing = encode(&batch).len() - bytes.len();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            if let Ok(other) = decode::<Batch>(&damaged) {
                assert_eq!(
                    encode(&other).len() - bytes.len(),
                    missing,
                    "{batch:?} {bit}"
                );
            }
        }
    }
}

/// Decodes a batch from a byte string, and panics if that is empty.
#[derive(Debug, PartialEq)]
struct Packed(Batch);

impl<'de> Deserialize<'de> for Packed {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Packed, D::Error> {
        let bytes = <&[u8]>::deserialize(from)?;
        assert!(!bytes.is_empty());
        decode(bytes).map(Packed).map_err(serde::de::Error::custom)
    }
}

#[test]
fn a_decoder_within_a_decoder_has_its_own_layout() {
    let (outer, outer_bytes) = batches("0.1.0").remove(0);
    let (inner, inner_bytes) = batches("0.2.0").pop().unwrap();
    let bytes = [encode(&inner_bytes), outer_bytes].concat();
    assert_eq!(decode(&bytes), Ok((Packed(inner), outer)));
}

/// Another binary format, on a thread whose last decoder has panicked.
#[test]
fn a_panic_leaves_the_current_layout() {
    assert!(catch_unwind(|| decode::<Packed>(&[0; 8])).is_err());
    let batch = Batch::new(HardState::default());
    let config = bincode::config::standard();
    let bytes = bincode::serde::encode_to_vec(&batch, config).unwrap();
    let (read, _): (Batch, usize) = bincode::serde::decode_from_slice(&bytes, config).unwrap();
    assert_eq!(read, batch);
}
