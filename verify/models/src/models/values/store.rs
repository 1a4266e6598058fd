//! Models of the key-value store, its copy-on-write map, and its handling of corrupt snapshots.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::kv::{Command, KvStore, Reply};
use biglock::node::Applier;
use biglock::raft::StateVersion;
use biglock::{Applied, Payload, SessionRequest, Snapshot, StateMachine, Time, codec};
use bytes::Bytes;

use super::{SEQUENTIAL, apply, restore, snapshot_of};
use crate::harness::Model;
use crate::world::World;

pub const MODELS: &[Model] = &[
    Model {
        name: "values-store",
        property: "the store and its frozen states equal an ordinary map as it grows and shrinks",
        rules: &["section-7"],
        goals: &["has all keys", "is empty again"],
        body: grows_and_shrinks,
        ..SEQUENTIAL
    },
    Model {
        name: "values-damaged-state",
        property: "a cut, extended or later snapshot is refused, and a refusal changes nothing",
        rules: &["section-7"],
        goals: &["refused", "accepted"],
        body: damaged,
        ..SEQUENTIAL
    },
];

/// Enough keys for a tree with four levels. The number is prime, so any stride visits every key.
const KEYS: usize = 601;

/// A store, and the map that it must equal.
#[derive(Default)]
struct Compared(KvStore, BTreeMap<String, Bytes>);

impl Compared {
    fn run(&mut self, command: Command) {
        let (Compared(store, map), key) = (self, command.key().to_owned());
        let old = map.get(&key).cloned();
        let (new, expected) = match command.clone() {
            Command::Put { value, .. } => (Some(value), Reply::Done),
            Command::Append { value, .. } => {
                let joined = old.into_iter().flatten().chain(value).collect();
                (Some(joined), Reply::Done)
            }
            Command::Delete { .. } => (None, Reply::Done),
            Command::CompareAndSwap { expected, new, .. } => {
                if expected == old {
                    (Some(new), Reply::Done)
                } else {
                    (old.clone(), Reply::Mismatch(old))
                }
            }
            Command::Get { .. } => (old.clone(), Reply::Value(old)),
        };
        match new.clone() {
            Some(value) => map.insert(key.clone(), value),
            None => map.remove(&key),
        };
        let reply = store.apply(Applied::at(1, Time::ZERO), &Bytes::from(command));
        assert_eq!(Reply::decode(&reply), Ok(expected), "the reply for {key}");
        assert_eq!(store.get(&key), new, "the value of {key}");
        assert_eq!((store.len(), store.is_empty()), (map.len(), map.is_empty()));
    }

    /// Runs `commands` for every key, visiting the keys with a stride of `step`. Freezes the state
    /// every 50 keys, and checks that the following commands do not change the frozen copy.
    fn visit(&mut self, step: usize, commands: impl Fn(&str) -> Vec<Command>) {
        let keys = (0..KEYS).map(|number| format!("{:03}", number * step % KEYS));
        for keys in Vec::from_iter(keys).chunks(50) {
            let expected = codec::encode(&("biglock::kv 1", &self.1));
            let mut frozen = self.0.freeze();
            for command in keys.iter().flat_map(|key| commands(key)) {
                self.run(command);
            }
            let (mut written, mut copy) = (Vec::new(), KvStore::new());
            frozen.write_to(&mut written).expect("it writes to memory");
            assert!(written == expected, "a snapshot differs from its state");
            copy.restore(&written).expect("a snapshot is restored");
            assert!(copy.snapshot() == written, "a restored store differs");
            for (key, value) in &self.1 {
                assert_eq!(self.0.get(key).as_ref(), Some(value), "the value of {key}");
            }
        }
    }
}

fn grows_and_shrinks(world: &World) {
    let steps = [1, KEYS - 1, 7, 233];
    let (growth, shrinkage) = (world.choose(steps), world.choose(steps));
    world.explore();
    let mut compared = Compared::default();
    compared.visit(growth, |key| {
        let mut commands = vec![
            Command::compare_and_swap(key, None, "a"),
            Command::append(key, key.to_owned()),
            Command::compare_and_swap(key, Some("a".into()), ""),
            Command::get(key),
            Command::put(key, ""),
        ];
        commands.rotate_left(first_command(key));
        commands
    });
    if compared.0.len() == KEYS {
        world.reached("has all keys");
    }
    compared.visit(shrinkage, |key| vec![Command::delete(key); 2]);
    if compared.0.is_empty() {
        world.reached("is empty again");
    }
    let reply = compared.0.apply(Applied::at(1, Time::ZERO), b"no command");
    assert_eq!(Reply::decode(&reply), Ok(Reply::Malformed));
}

/// Picks which of the five commands runs first for `key`. This varies by key, so that each command
/// is also tested on a key that does not exist yet.
fn first_command(key: &str) -> usize {
    key.bytes().map(usize::from).sum::<usize>() % 5
}

/// Builds a store that contains `keys`, written through one session that still holds the replies.
fn state(version: StateVersion, keys: &[&str]) -> Applier<KvStore> {
    let mut applier = Applier::new(KvStore::new());
    let patience = Duration::from_secs(1);
    let calls = (1..).zip(keys).map(|(sequence, key)| SessionRequest::Call {
        session: 2,
        sequence,
        seen: 1,
        command: Command::put(*key, "value").into(),
    });
    apply(&mut applier, (1, 1), Payload::StateVersion(version));
    let requests = [SessionRequest::Open { patience }].into_iter().chain(calls);
    for (index, request) in (2..).zip(requests) {
        apply(&mut applier, (index, 1), Payload::Session(request.into()));
    }
    applier
}

fn damaged(world: &World) {
    let version = world.choose((1..=StateVersion::LATEST.0).map(StateVersion));
    let is_file = world.choose([false, true]);
    world.explore();
    let mut source = state(version, &["b", "c"]);
    let whole = snapshot_of(&mut source);
    let before = snapshot_of(&mut state(StateVersion::FIRST, &["a"]));
    let restored = |data: &[u8]| {
        let (mut applier, data) = (state(StateVersion::FIRST, &["a"]), data.to_vec().into());
        let snapshot = Snapshot {
            data,
            ..whole.clone()
        };
        let is_accepted = restore(&mut applier, snapshot, is_file);
        let after = snapshot_of(&mut applier);
        assert!(
            is_accepted || after == before,
            "a refusal changes the state"
        );
        world.reached(if is_accepted { "accepted" } else { "refused" });
        is_accepted.then_some(after.data)
    };
    let data = &whole.data;
    assert_eq!(restored(data).as_ref(), Some(data), "the restored state");
    let later = [&[StateVersion::LATEST.0], &data[1..]].concat();
    assert_eq!(restored(&later), None, "a later version is accepted");
    let longer = [&data[..], &[0]].concat();
    assert_eq!(restored(&longer), None, "a further byte is accepted");
    let store = data.len() - source.machine().clone().snapshot().len();
    for at in 0..data.len() {
        assert_eq!(restored(&data[..at]), None, "{at} bytes are accepted");
        for bit in [1, 2, 0x80] {
            let mut altered = data.to_vec();
            altered[at] ^= bit;
            let after = restored(&altered).filter(|_| at >= store);
            assert!(
                after.is_none_or(|after| after == altered),
                "with byte {at} altered, the store accepts what no store writes"
            );
        }
    }
    let later = Payload::StateVersion(StateVersion(StateVersion::LATEST.0 + 1));
    let reply = apply(&mut source, (9, 1), later);
    assert_eq!(reply, None, "an entry of a later version is applied");
}
