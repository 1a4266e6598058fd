//! A model of how a node with the key-value store handles corrupt snapshots.

use std::time::Duration;

use biglock::kv::{Command, KvStore};
use biglock::node::Applier;
use biglock::raft::StateVersion;
use biglock::{Payload, SessionRequest, Snapshot, StateMachine};

use super::{SEQUENTIAL, apply, restore, snapshot_of};
use crate::harness::Model;
use crate::world::World;

pub const MODELS: &[Model] = &[Model {
    name: "values-damaged-state",
    property: "a cut, extended or later snapshot is refused, and a refusal changes nothing",
    rules: &["section-7"],
    goals: &["refused", "accepted"],
    body: damaged,
    ..SEQUENTIAL
}];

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
