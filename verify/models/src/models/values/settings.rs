//! Models of how configurations and node starts are validated.

use std::time::Duration;

use biglock::raft::{ClusterId, Identity, Registry, StorageId};
use biglock::{Clock, Config, Entry, Members, Node, NodeId, Outside, Payload, StartError, Stored};
use biglock_doubles::{HookedTransport, SharedStorage};

use super::SEQUENTIAL;
use crate::harness::Model;
use crate::world::{World, noop};

pub const MODELS: &[Model] = &[
    Model {
        name: "values-config",
        property: "exactly the documented configurations are valid, and each setting arrives",
        rules: &["section-6"],
        goals: &["valid", "invalid"],
        body: configurations,
        ..SEQUENTIAL
    },
    Model {
        name: "values-starts",
        property: "a node keeps its members, and refuses a list that it cannot have missed",
        rules: &["section-6"],
        goals: &["starts", "refused"],
        body: starts,
        ..SEQUENTIAL
    },
];

/// Yields every array whose element `i` is in `0..options[i]` (the Cartesian product).
fn combinations<const N: usize>(options: [u64; N]) -> impl Iterator<Item = [u64; N]> {
    (0..options.iter().product()).map(move |mut rest: u64| {
        options.map(|options| {
            let choice = rest % options;
            rest /= options;
            choice
        })
    })
}

fn configurations(world: &World) {
    world.explore();
    let micros = Duration::from_micros;
    for [size, id, max, heartbeat, lease, flight, flags] in combinations([5, 3, 3, 5, 4, 3, 4]) {
        let size = [0, 1, 8, 9, 10][size as usize];
        let mut config = match id {
            0 => Config::joining(20),
            1 => Config::new(1, []),
            _ => Config::new(20, []),
        };
        config.members = (1..=size).map(NodeId).collect();
        let (min, max) = (micros(1000), micros(999 + max));
        let heartbeat = micros([0, 1, 499, 500, 501][heartbeat as usize]);
        let lease = (lease > 0).then(|| micros(898 + lease));
        (config.election_timeout_min, config.election_timeout_max) = (min, max);
        (config.heartbeat_interval, config.lease) = (heartbeat, lease);
        (config.pre_vote, config.check_quorum) = (flags & 1 > 0, flags & 2 > 0);
        (config.max_inflight_messages, config.clock) = (flight as usize, Clock::manual());
        (config.max_unapplied_bytes, config.max_pending_reads) = (11, 12);
        (config.snapshot_after_bytes, config.trailing_entries) = (13, 14);
        let is_valid = size <= 9
            && (id == 0 || id == 1 && size > 0)
            && min <= max
            && (micros(1)..=micros(500)).contains(&heartbeat)
            && lease.is_none_or(|lease| config.check_quorum && lease <= micros(900))
            && flight > 0;
        let result = config.validate();
        assert_eq!(result.is_ok(), is_valid, "{config:?} gives {result:?}");
        world.reached(if is_valid { "valid" } else { "invalid" });
        if let Ok(valid) = result {
            let arrive = (valid.election_timeout_min, valid.election_timeout_max) == (min, max)
                && (valid.id, valid.heartbeat, valid.lease) == (config.id, heartbeat, lease)
                && (valid.pre_vote, valid.check_quorum) == (config.pre_vote, config.check_quorum)
                && (valid.max_in_flight, valid.max_unapplied) == (flight as usize, 11)
                && (valid.max_reads, valid.snapshot_every, valid.keep_entries) == (12, 13, 14)
                && valid.members.voters().eq(config.members.iter().copied());
            assert!(arrive, "{config:?} becomes {valid:?}");
        }
    }
}

/// Starts node 1 with the members `given`, or as a joining node if that list is empty. Returns the
/// node's membership after the start.
fn start(stored: &mut Stored, given: &[u64], max_payload: usize) -> Result<Members, StartError> {
    let mut config = match given {
        [] => Config::joining(1),
        _ => Config::new(1, given.iter().copied()),
    };
    config.clock = Clock::manual();
    let storage = SharedStorage::new(stored.clone());
    let transport = HookedTransport::unconnected().with_max_payload(max_payload);
    let node = Node::assemble(config, storage.clone(), transport, (), None);
    *stored = storage.stored().clone();
    let outside = &mut Outside::claim("operator");
    let members = (node?.monitor()).enter(outside, "read", |state| state.raft.members().clone());
    Ok(members)
}

fn starts(world: &World) {
    let lists: [&[u64]; 6] = [&[], &[1], &[1, 2], &[1, 3], &[1, 2, 3], &[1, 2, 4]];
    let (first, given) = (world.choose(lists), world.choose(lists));
    let changes = world.choose([&lists[..0], &lists[2..3], &lists[2..4], &lists[3..5]]);
    // Also try a storage from an earlier release, which did not record the initial members.
    let has_initial = world.choose([true, false]);
    let is_bound = world.choose([true, false]);
    world.explore();
    let voting = |ids: &[u64]| Members::voting(ids.iter().copied().map(NodeId));
    let mut stored = Stored::default();
    let refused = start(&mut stored, first, 1023).is_err() && stored == Stored::default();
    assert!(refused, "a node starts with too small messages");
    start(&mut stored, first, 1024).expect("a new node starts");
    stored.hard_state.term = noop(1).term;
    stored.founders.take_if(|_| !has_initial);
    let mut stored = stored.with_entries(changes.iter().map(|ids| Entry {
        payload: Payload::Members(voting(ids)),
        ..noop(1)
    }));
    let (cluster, folders) = (ClusterId(1), Default::default());
    let (folder, registry) = (
        StorageId(1),
        is_bound.then_some((1, Registry { cluster, folders })),
    );
    stored.identity = Some(Identity { folder, registry });
    let (before, latest) = (stored.clone(), changes.last().copied());
    let may_start = latest == Some(given)
        || if has_initial {
            given == first || is_bound && given.len() > 2 && latest.unwrap_or(first).len() > 2
        } else {
            given.is_empty() || latest.is_none()
        };
    let initial_members = if has_initial { first } else { given };
    match start(&mut stored, given, 1025) {
        Ok(members) if may_start => {
            assert_eq!(
                members,
                voting(latest.unwrap_or(initial_members)),
                "the members"
            );
            assert_eq!(stored, before.with_founders(Some(voting(initial_members))));
            world.reached("starts");
        }
        Err(StartError::OtherMembers(_)) if !may_start => {
            assert_eq!(stored, before, "a refused start writes");
            world.reached("refused");
        }
        other => panic!("a start with {given:?} after {first:?} and {changes:?} gives {other:?}"),
    }
}
