//! The store without a node: the effect of each command, the encoding, and the snapshots.

mod costs;
mod memory;

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Write};

use super::snapshot::BLOCK;
use super::*;
use crate::{Term, Time};

const AT: Applied = Applied {
    term: Term(1),
    index: 1,
    time: Time::ZERO,
};

fn apply(store: &KvStore, command: Command) -> Reply {
    let reply = store.clone().apply(AT, &Bytes::from(command));
    Reply::decode(&reply).unwrap()
}

fn bytes(text: &'static str) -> Option<Bytes> {
    Some(text.into())
}

fn one_of_each() -> [Command; 6] {
    [
        Command::put("key", "value"),
        Command::append("key", "more"),
        Command::delete("key"),
        Command::compare_and_swap("key", None, "new"),
        Command::compare_and_swap("key", bytes("old"), "new"),
        Command::get("key"),
    ]
}

#[test]
fn a_value_stays_until_it_is_deleted() {
    let store = KvStore::new();
    assert_eq!(apply(&store, Command::put("k", "1")), Reply::Done);
    assert_eq!(apply(&store, Command::put("k", "2")), Reply::Done);
    assert_eq!(apply(&store, Command::get("k")), Reply::Value(bytes("2")));
    assert_eq!(store.get("k"), bytes("2"));
    assert_eq!(apply(&store, Command::delete("k")), Reply::Done);
    assert_eq!(apply(&store, Command::get("k")), Reply::Value(None));
    assert_eq!(store.get("k"), None);
}

#[test]
fn an_empty_value_is_not_a_missing_one() {
    let store = KvStore::new();
    apply(&store, Command::put("k", ""));
    assert_eq!(apply(&store, Command::get("k")), Reply::Value(bytes("")));
    assert_eq!(store.len(), 1);
}

#[test]
fn append_adds_to_the_end_and_creates_what_is_missing() {
    let store = KvStore::new();
    assert_eq!(apply(&store, Command::append("k", "ab")), Reply::Done);
    assert_eq!(apply(&store, Command::append("k", "c")), Reply::Done);
    assert_eq!(store.get("k"), bytes("abc"));
}

#[test]
fn deleting_what_is_missing_is_done_at_once() {
    let store = KvStore::new();
    assert_eq!(apply(&store, Command::delete("k")), Reply::Done);
    assert!(store.is_empty());
}

#[test]
fn compare_and_swap_swaps_only_what_it_expected() {
    let store = KvStore::new();
    let swap = |expected, new| Command::compare_and_swap("k", expected, new);
    assert_eq!(
        apply(&store, swap(bytes("a"), "b")),
        Reply::Mismatch(None),
        "a missing key is not the expected value"
    );
    assert!(store.is_empty(), "and is not made");
    assert_eq!(apply(&store, swap(None, "a")), Reply::Done);
    assert_eq!(
        apply(&store, swap(None, "b")),
        Reply::Mismatch(bytes("a")),
        "a key that is there is not missing"
    );
    assert_eq!(apply(&store, swap(bytes("a"), "b")), Reply::Done);
    assert_eq!(
        apply(&store, swap(bytes("a"), "c")),
        Reply::Mismatch(bytes("b")),
        "what succeeded once does not succeed again"
    );
    assert_eq!(store.get("k"), bytes("b"));
    assert!(!store.is_empty());
}

#[test]
fn keys_are_independent() {
    let store = KvStore::new();
    apply(&store, Command::put("a", "1"));
    for command in one_of_each() {
        apply(&store, command);
        assert_eq!(store.get("a"), bytes("1"));
    }
}

#[test]
fn every_handle_sees_the_same_state() {
    let store = KvStore::new();
    let reader = store.clone();
    apply(&store, Command::put("k", "1"));
    assert_eq!(reader.get("k"), bytes("1"));
    assert_eq!(format!("{reader:?}"), "KvStore { len: 1, .. }");
}

/// Later versions must read the logs of today, so these bytes may not change.
#[test]
fn the_format_of_the_log_stays() {
    let put = Bytes::from(Command::put("k", "v"));
    assert_eq!(&put[..], b"\0\0\0\0\0\0\0\0\0\0\0\x01k\0\0\0\0\0\0\0\x01v");
    let numbers = one_of_each().map(|command| Bytes::from(command)[3]);
    assert_eq!(numbers, [0, 1, 2, 3, 3, 4]);
    let snapshot = KvStore::new().snapshot();
    assert_eq!(
        &snapshot[..],
        b"\0\0\0\0\0\0\0\x0dbiglock::kv 1\0\0\0\0\0\0\0\0"
    );
}

#[test]
fn replies_survive_encoding() {
    for reply in [
        Reply::Done,
        Reply::Value(None),
        Reply::Value(bytes("v")),
        Reply::Mismatch(None),
        Reply::Mismatch(bytes("v")),
        Reply::Malformed,
    ] {
        assert_eq!(Reply::decode(&codec::encode(&reply)), Ok(reply));
    }
    assert!(Reply::decode(b"").is_err());
    assert!(Reply::decode(b"\0\0\0\0and more").is_err());
}

/// Truncated, extended, or with any byte changed, a command is refused or is another command.
/// Nothing panics, and nothing allocates all memory.
#[test]
fn a_malformed_command_gets_a_reply_and_changes_nothing() {
    let malformed = codec::encode(&Reply::Malformed);
    for command in one_of_each().map(Bytes::from) {
        let mut store = KvStore::new();
        for end in 0..command.len() {
            assert_eq!(store.apply(AT, &command[..end]), malformed);
        }
        assert_eq!(store.apply(AT, &[&command[..], b"!"].concat()), malformed);
        assert!(store.is_empty());
        for at in 0..command.len() {
            for change in [0x01, 0x80, 0xff] {
                let mut changed = command.to_vec();
                changed[at] ^= change;
                let reply = Reply::decode(&store.apply(AT, &changed)).unwrap();
                assert!(reply == Reply::Malformed || codec::decode::<Command>(&changed).is_ok());
            }
        }
    }
}

#[test]
fn a_snapshot_keeps_everything_and_equal_states_have_equal_ones() {
    let mut one = KvStore::new();
    let mut other = KvStore::new();
    apply(&one, Command::put("a", "1"));
    apply(&one, Command::put("b", vec![0, 255]));
    apply(&one, Command::put("c", "gone"));
    apply(&one, Command::delete("c"));
    apply(&other, Command::put("b", vec![0]));
    apply(&other, Command::append("b", vec![255]));
    apply(&other, Command::append("a", "1"));
    let snapshot = one.snapshot();
    assert_eq!(snapshot, other.snapshot());

    let mut restored = KvStore::new();
    let reader = restored.clone();
    apply(&restored, Command::put("old", "gone after the restore"));
    restored.restore(&snapshot).unwrap();
    assert_eq!(restored.snapshot(), snapshot);
    assert_eq!(reader.get("a"), bytes("1"), "handles stay connected");
    assert_eq!(reader.len(), 2);
}

/// The first release encoded an ordinary map at once. Its snapshots and those of today are the same
/// bytes.
#[test]
fn the_format_of_snapshots_stays() {
    let mut store = KvStore::new();
    let mut pairs = BTreeMap::new();
    for key in 0..3000_u32 {
        let (key, value) = (format!("key {key}"), vec![key as u8; key as usize % 300]);
        apply(&store, Command::put(key.clone(), value.clone()));
        pairs.insert(key, Bytes::from(value));
    }
    let long = vec![7; 3 * BLOCK + 1];
    apply(&store, Command::put("long", long.clone()));
    pairs.insert("long".into(), long.into());

    let earlier = codec::encode(&("biglock::kv 1", &pairs));
    assert!(store.snapshot() == earlier);
    let mut other = KvStore::new();
    other.restore(&earlier).unwrap();
    assert!(other.snapshot() == earlier);
    assert_eq!(other.get("key 299"), pairs.get("key 299").cloned());
    let (_, read): (String, BTreeMap<String, Bytes>) = codec::decode(&store.snapshot()).unwrap();
    assert!(read == pairs);
}

/// An output that runs commands on the store while the snapshot is written to it.
struct Busy {
    store: KvStore,
    written: Vec<u8>,
    largest: usize,
}

impl Write for Busy {
    fn write(&mut self, block: &[u8]) -> io::Result<usize> {
        let key = self.written.len().to_string();
        apply(&self.store, Command::put(key, "new"));
        apply(&self.store, Command::delete("0"));
        assert_eq!(self.store.get("0"), None);
        self.largest = self.largest.max(block.len());
        self.written.extend_from_slice(block);
        Ok(block.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A reader or a command that waited for the snapshot would wait forever here.
#[test]
fn commands_and_reads_go_on_while_a_frozen_state_is_written() {
    let mut store = KvStore::new();
    for key in 0..100 {
        apply(&store, Command::put(key.to_string(), vec![7; BLOCK / 5]));
    }
    let snapshot = store.snapshot();
    let mut frozen = store.freeze();
    let mut output = Busy {
        store: store.clone(),
        written: Vec::new(),
        largest: 0,
    };
    frozen.write_to(&mut output).unwrap();
    assert!(output.written == snapshot, "it has the state of the freeze");
    assert!(output.largest <= BLOCK, "it is written in blocks");
    assert!(store.len() > 100);
    assert!(frozen.write_to(&mut output).is_err(), "it was released");
}

/// An input that yields a few bytes at a time, and then perhaps an error.
struct Slow<'a>(&'a [u8], Option<io::ErrorKind>);

impl Read for Slow<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.1 {
            Some(why) if self.0.is_empty() => Err(why.into()),
            _ => {
                let length = buffer.len().min(3);
                self.0.read(&mut buffer[..length])
            }
        }
    }
}

#[test]
fn a_snapshot_is_read_in_blocks() {
    let mut store = KvStore::new();
    apply(&store, Command::put("key", "value"));
    apply(&store, Command::put("other", vec![7; 1000]));
    let snapshot = store.snapshot();
    let mut restored = KvStore::new();
    restored.restore_from(&mut Slow(&snapshot, None)).unwrap();
    assert_eq!(restored.snapshot(), snapshot);

    let failed = Some(io::ErrorKind::PermissionDenied);
    let mut broken = Slow(&snapshot[..100], failed);
    let error = restored.restore_from(&mut broken).unwrap_err();
    assert!(error.to_string().contains("check the disk"), "{error}");
    assert_eq!(restored.snapshot(), snapshot, "nothing has changed");
}

#[test]
fn a_damaged_snapshot_is_an_error_and_changes_nothing() {
    let mut store = KvStore::new();
    apply(&store, Command::put("key", "value"));
    let snapshot = store.snapshot();
    let mut damaged: Vec<Vec<u8>> = (0..snapshot.len())
        .map(|end| snapshot[..end].to_vec())
        .collect();
    damaged.push([&snapshot[..], b"!"].concat());
    // Every byte of a length or of the format. The key and the value may have any bytes.
    for at in (0..snapshot.len()).filter(|at| ![32, 33, 34].contains(at) && *at < 43) {
        let mut changed = snapshot.to_vec();
        changed[at] ^= 0x80;
        damaged.push(changed);
    }
    for bytes in damaged {
        let mut other = store.clone();
        assert!(other.restore(&bytes).is_err(), "{bytes:?}");
        assert_eq!(store.snapshot(), snapshot);
    }
}

#[test]
fn the_error_names_the_remedy() {
    let mut store = KvStore::new();
    let error = store.restore(b"not a snapshot").unwrap_err();
    for words in ["keep this storage", "If the other nodes serve your data"] {
        assert!(error.to_string().contains(words), "{error}");
    }
    assert!(error.source().is_some());
    let newer = codec::encode(&("biglock::kv 2", BTreeMap::<&str, &[u8]>::new()));
    let error = store.restore(&newer).unwrap_err();
    assert!(error.to_string().contains("run the version that wrote it"));
}

#[test]
fn pages_contain_each_key_with_the_prefix_once_and_in_order() {
    let store = KvStore::new();
    let mut all: Vec<String> = (0..400).map(|number| (number * 7).to_string()).collect();
    all.push(String::new());
    for key in &all {
        apply(&store, Command::put(key, ""));
    }
    all.sort();
    for prefix in ["", "1", "14", "1400", "15x", "x"] {
        for (after, limit) in [(None, 0), (None, 7), (Some("0"), 500), (Some("1450"), 1)] {
            let mut page = store.keys(prefix, after, limit);
            let mut listed = page.keys.clone();
            while let Some(last) = page.next_after() {
                assert_eq!(page.keys.len(), limit.max(1));
                page = store.keys(prefix, Some(last), limit);
                assert!(!page.keys.is_empty());
                listed.extend(page.keys.clone());
            }
            let mut expected = all.clone();
            expected.retain(|key| key.starts_with(prefix) && Some(key.as_str()) > after);
            assert_eq!(listed, expected, "{prefix:?} after {after:?}");
        }
    }
}

#[test]
fn a_page_of_long_keys_has_fewer_of_them() {
    let store = KvStore::new();
    for (letter, length) in [
        ("a", 2 << 20),
        ("b", 400_000),
        ("c", 400_000),
        ("d", 400_000),
    ] {
        apply(&store, Command::put(letter.repeat(length), ""));
    }
    let pages = [None, Some("b"), Some("d")].map(|after| store.keys("", after, 10));
    let pages = pages.map(|page| (page.keys.len(), page.has_more));
    assert_eq!(pages, [(1, true), (2, true), (1, false)]);
}

#[test]
fn a_reply_may_be_longer_than_any_command() {
    let value = Reply::Value(Some(vec![0; 65 << 20].into()));
    assert!(Reply::decode(&codec::encode(&value)) == Ok(value));
}
