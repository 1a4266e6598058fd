//! Models of a leader with typed commands: its check of each command, the switch to seals, the
//! change of the service's version, and a state that gets no snapshot.

use std::sync::{Arc, Mutex};

use biglock::node::{Decided, NodeThreads, Reply, Responder};
use biglock::raft::{Body, Payload, StateVersion};
use biglock::typed::{self, Command, State, Typed, TypedError};
use biglock::{Applied, Bytes, Outside, Stopped, codec};
use biglock_spec::snapshot_files::SnapshotFiles;
use serde::{Deserialize, Deserializer, Serialize};

use crate::harness::{Model, Topic};
use crate::places;
use crate::world::{NodeSpec, World, message, noop};

const TYPED: Model = Model::about(Topic::Commits, &["figure-3-machine", "lock-4"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "typed-switch",
        property: "a leader decodes a command without the lock, and it runs with or without a seal, as its side of the switch demands, unless it is refused",
        threads: 3,
        goals: &["before the switch", "after the switch"],
        body: switch,
        ..TYPED
    },
    Model {
        name: "typed-upgrade",
        property: "a service is upgraded only if its member has the version, and each command runs by the version of its index",
        threads: 3,
        goals: &["upgraded first", "upgraded later", "not upgraded"],
        body: upgrade,
        ..TYPED
    },
    Model {
        name: "typed-unencodable",
        property: "a state that would decode as another one gets no snapshot, which fails its caller and not its node",
        threads: 3,
        goals: &["refused"],
        body: |world| unencodable(world, false),
        ..TYPED
    },
    Model {
        name: "typed-unencodable-file",
        property: "a check that fails on the snapshot thread fails the snapshot's caller and not its node",
        threads: 4,
        goals: &["refused"],
        body: |world| unencodable(world, true),
        ..TYPED
    },
];

/// A number whose decoding is user code.
#[derive(Serialize)]
struct Add(u8);

impl<'de> Deserialize<'de> for Add {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Add, D::Error> {
        places::assert_unlocked("decodes a command");
        u8::deserialize(from).map(Add)
    }
}

impl Command for Add {
    type Reply = u16;
}

/// A command of another service, with the same bytes.
#[derive(Serialize, Deserialize)]
struct Subtract(i8);

impl Command for Subtract {
    type Reply = u16;
}

/// A sum, in a version that replies with its own number.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum<const VERSION: u16>(u8);

impl<const VERSION: u16> State for Sum<VERSION> {
    const VERSION: u16 = VERSION;
    type Command = Add;

    fn apply(&mut self, _: Applied, Add(number): Add) -> u16 {
        self.0 += number;
        VERSION
    }
}

impl From<Sum<1>> for Sum<2> {
    fn from(Sum(sum): Sum<1>) -> Sum<2> {
        Sum(sum)
    }
}

/// A state in which `Paid` decodes as `Unknown`.
#[derive(Clone, Serialize, Deserialize)]
enum Order {
    #[serde(skip)]
    #[expect(dead_code, reason = "it only shifts the later variants")]
    Draft,
    Paid,
    #[serde(other)]
    Unknown,
}

impl State for Order {
    type Command = Add;

    fn apply(&mut self, _: Applied, _: Add) -> u16 {
        matches!(self, Order::Paid).into()
    }
}

/// The leader of two members, which has applied the log of an earlier release up to entry 2.
#[derive(Clone)]
struct Leader<S> {
    world: World,
    node: Arc<NodeThreads>,
    state: Typed<S>,
}

/// Where a proposal's reply arrives.
type Outcome = Arc<Mutex<Option<Bytes>>>;

impl Leader<Sum<2>> {
    fn new(world: &World) -> Self {
        Leader::of(world, Typed::<Sum<1>>::default().followed_by(), false)
    }
}

impl<S: State + 'static> Leader<S> {
    fn of(world: &World, state: Typed<S>, has_files: bool) -> Self {
        let mut spec = NodeSpec::new(1, 2).stored(1, vec![noop(1)]).instant_disk();
        if has_files {
            spec = spec.snapshot_files(&SnapshotFiles::default());
        }
        let node = world.leader(spec.machine(state.clone()).typed(), 2);
        let world = world.clone();
        let leader = Leader { world, node, state };
        leader.apply_all();
        leader
    }

    /// Lets the member say that it has the latest state version, and this version of the service.
    fn hear(&self, outside: &mut Outside, service: u64) {
        let index = Some(1 << 24 | (service - 1) << 8 | u64::from(StateVersion::LATEST.0));
        let read = u64::MAX;
        let reply = message(2, 1, 2, Body::ReadIndexReply { read, index });
        self.node.receive(outside, self.world.assume_sent(reply));
    }

    /// Proposes `command` on a thread of its own.
    fn propose(&self, thread: &'static str, command: Bytes) -> Outcome {
        let (outcome, node) = (Outcome::default(), self.node.clone());
        let slot = outcome.clone();
        self.world.thread(thread, move |outside| {
            let caller = Responder::call(move |_, decided: Decided| {
                if let Ok(Reply::Command(reply)) = decided {
                    *slot.lock().unwrap() = Some(reply);
                }
            });
            let (_, result) = node.propose(outside, [(Payload::Command(command), caller)]);
            result.expect("it leads");
        });
        outcome
    }

    /// Commits and applies the whole log, and returns it.
    fn apply_all(&self) -> Vec<Payload> {
        let log = self.world.disk(1).log;
        let stored = self.world.acknowledged(2, 1, 2, log.last().index);
        self.node.receive(&mut Outside::claim("receiver"), stored);
        let outside = &mut Outside::claim("apply");
        while self.node.status(outside).applied_index < log.last().index {
            self.node.apply_iteration(outside).expect("the node runs");
        }
        log.iter().map(|(_, entry)| entry.payload.clone()).collect()
    }

    /// Like `apply_all`, and also delivers the replies, which takes another iteration.
    fn finish(&self) -> Vec<Payload> {
        let log = self.apply_all();
        let delivered = self.node.apply_iteration(&mut Outside::claim("apply"));
        delivered.expect("the node runs");
        log
    }
}

fn reply(outcome: &Outcome) -> Bytes {
    let reply = outcome.lock().unwrap().clone();
    reply.expect("a committed command gets no reply")
}

fn sealed(command: &impl Command) -> Bytes {
    typed::encode(command).expect("a number can be encoded")
}

/// The index in `log` of the command `Add(1)`, and its bytes.
fn find_add(log: &[Payload]) -> (usize, &Bytes) {
    let found = log.iter().enumerate().find_map(|(at, entry)| match entry {
        Payload::Command(bytes) if bytes.first() == Some(&1) => Some((at, bytes)),
        _ => None,
    });
    found.expect("the leader has accepted it")
}

/// Two callers propose a right and a wrong command, while the member's answer lets the leader
/// switch to seals.
fn switch(world: &World) {
    let leader = Leader::new(world);
    let right = world.choose([sealed(&Add(1)), codec::encode(&Add(1)).into()]);
    let wrong = world.choose([sealed(&Subtract(2)), Bytes::from("no number")]);
    let (right, wrong) = (
        leader.propose("right", right),
        leader.propose("wrong", wrong),
    );
    let hearer = leader.clone();
    world.thread("receiver", move |outside| hearer.hear(outside, 1));
    world.finally_with(move |world| {
        let log = leader.finish();
        let switch = Payload::StateVersion(StateVersion::LATEST);
        let (at, bytes) = find_add(&log);
        let is_after = log[..at].contains(&switch);
        world.reached(if is_after {
            "after the switch"
        } else {
            "before the switch"
        });
        assert!(log.contains(&switch), "the leader does not switch");
        assert_eq!(bytes.len() > 1, is_after, "whether a command has a seal");
        let replies = [&right, &wrong].map(|it| typed::decode_reply::<Add>(&reply(it)));
        assert!(
            matches!(replies, [Ok(1), Err(TypedError::Undecodable)]),
            "the replies are {replies:?}"
        );
        assert_eq!(leader.state.read(|sum| sum.0), 1, "the sum");
    });
}

/// One caller proposes a command and another the upgrade, while the member reports its program.
fn upgrade(world: &World) {
    let leader = Leader::new(world);
    leader.hear(&mut Outside::claim("receiver"), 1);
    let command = leader.propose("caller", sealed(&Add(1)));
    let request = leader.propose("operator", typed::encode_upgrade(2));
    let (hearer, theirs) = (leader.clone(), world.choose([1, 2]));
    world.thread("receiver", move |outside| hearer.hear(outside, theirs));
    world.finally_with(move |world| {
        let log = leader.finish();
        let is_upgraded = typed::decode_upgrade(&reply(&request)).is_ok();
        assert!(theirs == 2 || !is_upgraded, "an upgrade stops a member");
        let (version, goal) = match (is_upgraded, find_add(&log).0 == log.len() - 1) {
            (true, true) => (2, "upgraded first"),
            (true, false) => (1, "upgraded later"),
            (false, _) => (1, "not upgraded"),
        };
        world.reached(goal);
        let ran_by = typed::decode_reply::<Add>(&reply(&command)).ok();
        assert_eq!(ran_by, Some(version), "the version that ran the command");
        assert_eq!(leader.state.read(|sum| sum.0), 1, "the sum");
    });
}

/// One caller asks for a snapshot of a state that does not survive encoding, while another proposes
/// a command. If the node `has_files`, its snapshot thread does the check.
fn unencodable(world: &World, has_files: bool) {
    let leader = Leader::of(world, Typed::new(Order::Paid), has_files);
    let command = leader.propose("caller", sealed(&Add(1)));
    world.thread_with(&leader.node, "apply", |_, node, outside| {
        node.apply_iteration(outside).expect("the node runs");
    });
    if has_files {
        world.thread_with(&leader.node, "snapshot", |_, node, outside| {
            node.snapshot_iteration(outside).expect("the node runs");
        });
    }
    world.thread_with(&leader.node, "operator", |world, node, outside| {
        let (caller, taken) = Responder::promise();
        node.snapshot(outside, caller).expect("the node runs");
        let taken = taken.wait(outside).expect("the caller gets a result");
        assert!(
            matches!(taken, Err(Stopped::SnapshotAbandoned(_))),
            "the snapshot of an unencodable state ends with {taken:?}"
        );
        world.reached("refused");
    });
    world.finally_with(move |world| {
        leader.finish();
        let is_paid = typed::decode_reply::<Add>(&reply(&command)).ok();
        assert_eq!(is_paid, Some(1), "the reply after the refusal");
        assert!(world.disk(1).snapshot.is_none(), "a snapshot is stored");
    });
}
