//! Models of how configurations, node starts, membership changes and leadership transfers are
//! validated.

use std::time::Duration;

use biglock::raft::{ClusterId, Identity, Registry, StorageId};
use biglock::raft::{Raft, StepContext, TransferRefused};
use biglock::{
    Change, Clock, Config, Entry, Member, Members, Node, NodeId, Outside, Payload, StartError,
    Stored, Time,
};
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
    Model {
        name: "values-members",
        property: "exactly the documented changes of the members are valid, and change one node",
        rules: &["section-6"],
        goals: &["valid", "invalid"],
        body: members,
        ..SEQUENTIAL
    },
    Model {
        name: "values-transfer",
        property: "only a forced transfer begins if its target is silent or far behind",
        rules: &["transfer"],
        goals: &["begins", "begins only if forced"],
        body: transfer,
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

fn members(world: &World) {
    world.explore();
    for [size, voters, id, length] in combinations([10, 10, 11, 4]) {
        if !(1..=size).contains(&voters) {
            continue;
        }
        let member = |voter, address: &str| Member {
            voter,
            address: address.into(),
        };
        let old = (1..=size).map(|id| (NodeId(id), member(id <= voters, "")));
        let old: Members = old.collect();
        let address = "a".repeat([0, 63, 64, 65][length as usize]);
        let (is_member, votes) = ((1..=size).contains(&id), (1..=voters).contains(&id));
        let (id, fits, is_last) = (NodeId(id), address.len() <= 64, votes && voters == 1);
        let check = |result: Result<Members, _>, is_valid: bool, new: Option<Member>| {
            let others = old.iter().filter(|(other, _)| *other != id);
            let others = others.map(|(id, member)| (id, member.clone()));
            let expected = is_valid.then(|| others.chain(new.map(|new| (id, new))).collect());
            assert_eq!(result.ok(), expected, "a change of {id} in {old}");
            world.reached(if is_valid { "valid" } else { "invalid" });
        };
        let (learner, moved) = (member(false, &address), member(votes, &address));
        let may_move = is_member && fits && length > 0;
        check(old.with_address(id, &address), may_move, Some(moved));
        let added = old.with(&Change::AddLearner { id, address });
        check(added, !is_member && fits && size < 9, Some(learner));
        let promoted = old.with(&Change::Promote(id));
        check(promoted, is_member && !votes, Some(member(true, "")));
        let demoted = old.with(&Change::Demote(id));
        check(demoted, votes && !is_last, Some(member(false, "")));
        check(old.with(&Change::Remove(id)), is_member && !is_last, None);
    }
}

fn transfer(world: &World) {
    world.explore();
    let at = |millis| StepContext {
        now: Time::from_millis(millis),
        random: 0,
    };
    let mut nodes = [1, 2].map(|id| {
        let settings = Config::new(id, [1, 2]).validate().expect("the defaults");
        Raft::new(at(0), settings, Stored::default())
    });
    let mut ballot = Some(nodes[0].campaign(at(1000)));
    for from in [0, 1].repeat(8) {
        ballot = ballot.and_then(|ballot| match nodes[0].standing() {
            Some(_) => nodes[0].count_votes(at(1000), ballot),
            None => Some(ballot),
        });
        while let Some(write) = nodes[from].take_write() {
            nodes[from].written(write.id);
        }
        for message in nodes[from].take_messages() {
            nodes[1 - from].receive(at(1000), message);
        }
    }
    let ([mut leader, _], to) = (nodes, NodeId(2));
    let check = |leader: &Raft, millis, expected: Result<(), _>| {
        world.reached(match expected {
            Ok(()) => "begins",
            Err(_) => "begins only if forced",
        });
        assert_eq!(leader.clone().transfer(at(millis), to), expected);
        assert_eq!(leader.clone().force_transfer(at(millis), to), Ok(()));
    };
    check(&leader, 1299, Ok(()));
    check(&leader, 1300, Err(TransferRefused::Silent(to)));
    for entries in 1..=10_001 {
        let proposed = leader.propose(at(1000), Payload::Command("a".into()));
        proposed.expect("the leader has room");
        match entries {
            9_999 | 10_000 => check(&leader, 1000, Ok(())),
            10_001 => check(&leader, 1000, Err(TransferRefused::Behind { to, entries })),
            _ => {}
        }
    }
}
