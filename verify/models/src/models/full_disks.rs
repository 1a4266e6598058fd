//! Models of a leader that refuses commands for lack of disk space. It checks a command between two
//! critical sections, so everything that it decides on can change in between. A follower that lacks
//! space drops entries instead.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::kv::{Command, KvStore};
use biglock::node::{NodeThreads, Responder};
use biglock::raft::{Entry, Payload, UsableSpace};
use biglock::{Message, Outside, ProposeError, SessionRequest};

use crate::harness::{Model, Topic};
use crate::places;
use crate::world::{NodeSpec, World, at, command, message};

const SPACE: Model = Model::about(Topic::Commits, &["figure-3-machine", "lock-4"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "space-shared",
        property: "two callers and a follower's report never make a leader append more than that follower has space for, and commands are checked without the lock",
        threads: 3,
        goals: &["the first caller", "the second caller"],
        body: shared,
        ..SPACE
    },
    Model {
        name: "space-duplicate",
        property: "a command that is refused for lack of space never runs, although a duplicate races with the end or the start of the shortage",
        threads: 3,
        goals: &["refused", "run", "busy", "answered from its session"],
        body: duplicate,
        ..SPACE
    },
    Model {
        name: "space-reserve",
        property: "a follower that has used up its reserve neither stores nor acknowledges entries until its next snapshot, and takes them afterwards",
        threads: 2,
        goals: &["dropped", "stored"],
        body: reserve,
        ..SPACE
    },
];

/// The index of the entry that opens the session, and so its ID.
const SESSION: u64 = 2;

/// A caller's name, and the result of its proposal.
type Attempt = (&'static str, Result<(), ProposeError>);

/// The leader of two members, whose follower has reported little space.
#[derive(Clone)]
struct Leader {
    world: World,
    node: Arc<NodeThreads>,
    store: KvStore,
    /// The results of the proposals that have ended.
    results: Arc<Mutex<Vec<Attempt>>>,
}

impl Leader {
    /// `space` is `None` if the follower has so much that it has sent no report.
    fn new(world: &World, space: Option<u64>) -> Leader {
        let store = KvStore::new();
        let spec = NodeSpec::new(1, 2).instant().machine(store.clone());
        let (node, outside) = (world.leader(spec, 1), &mut Outside::claim("start"));
        node.monitor().enter(outside, "limit the growth", |state| {
            state.limit_growth(|_| {
                places::assert_unlocked("checks whether a command adds data");
                true
            });
        });
        let patience = Duration::from_secs(60);
        let open = Payload::Session(SessionRequest::Open { patience }.into());
        let (_, opened) = node.propose(outside, [(open, Responder::call(|_, _| ()))]);
        opened.expect("it leads");
        let leader = Leader {
            world: world.clone(),
            node,
            store,
            results: Arc::default(),
        };
        leader.commit(outside);
        if let Some(space) = space {
            leader.node.receive(outside, leader.report(space));
        }
        leader
    }

    fn report(&self, left: u64) -> Message {
        let ceiling = left;
        let report = message(2, 1, 1, UsableSpace { left, ceiling }.into_body());
        self.world.assume_sent(report)
    }

    /// Commits and applies all entries that the leader has written.
    fn commit(&self, outside: &mut Outside) {
        let last = self.world.disk(1).log.last().index;
        let stored = self.world.acknowledged(2, 1, 1, last);
        self.node.receive(outside, stored);
    }

    /// Appends 600 bytes to a key.
    fn call(&self, outside: &mut Outside, caller: &'static str, sequence: u64) {
        let request = SessionRequest::Call {
            session: SESSION,
            sequence,
            seen: 1,
            command: Command::append("a", vec![0; 600]).into(),
        };
        let proposal = (Payload::Session(request.into()), Responder::call(|_, _| ()));
        let (_, result) = self.node.propose(outside, [proposal]);
        self.results.lock().unwrap().push((caller, result));
    }

    fn spawn(&self, name: &'static str, body: impl FnOnce(&Leader, &mut Outside) + Send + 'static) {
        let leader = self.clone();
        self.world
            .thread(name, move |outside| body(&leader, outside));
    }

    /// How often a command has run, once the whole log is applied.
    fn runs(&self) -> usize {
        self.commit(&mut Outside::claim("receiver"));
        self.store.get("a").map_or(0, |value| value.len() / 600)
    }
}

/// The follower has space for one of two commands, and repeats its report before it has either.
fn shared(world: &World) {
    let leader = Leader::new(world, Some(1024));
    for (name, sequence) in [("the first caller", 1), ("the second caller", 2)] {
        leader.spawn(name, move |it, outside| it.call(outside, name, sequence));
    }
    world.receive(&leader.node, "receiver", [leader.report(1024)]);
    world.finally_with(move |world| {
        assert_eq!(leader.runs(), 1, "the number of commands that have run");
        for (caller, result) in leader.results.lock().unwrap().iter() {
            match result {
                Ok(()) => world.reached(caller),
                Err(why) => assert!(matches!(why, ProposeError::Busy), "{why}"),
            }
        }
    });
}

/// Two attempts at one command race with a report that starts or ends the shortage.
fn duplicate(world: &World) {
    let (before, after) = world.choose([(Some(0), 1 << 20), (Some(1 << 20), 0), (None, 0)]);
    let leader = Leader::new(world, before);
    leader.spawn("caller", |it, outside| {
        it.call(outside, "caller", 1);
        it.commit(outside);
    });
    leader.spawn("duplicate", |it, outside| it.call(outside, "duplicate", 1));
    world.receive(&leader.node, "receiver", [leader.report(after)]);
    world.finally_with(move |world| {
        let (runs, results) = (leader.runs(), leader.results.lock().unwrap());
        for (caller, result) in results.iter() {
            match result {
                Ok(()) => assert_eq!(runs, 1, "the command of {caller} must run once"),
                Err(ProposeError::NoRoom { .. }) => assert_eq!(runs, 0, "a refused command runs"),
                Err(ProposeError::Busy) => world.reached("busy"),
                Err(why) => panic!("{why}"),
            }
        }
        world.reached(if runs == 0 { "refused" } else { "run" });
        let is_emptied = |entry: &Entry| entry.payload.command_len() == 0;
        if world.disk(1).log.get(SESSION + 2).is_some_and(is_emptied) {
            world.reached("answered from its session");
        }
    });
}

/// The reserve is enough for one of two entries, which race with a snapshot and the check after it.
fn reserve(world: &World) {
    let node = world.follower_with_command(NodeSpec::new(1, 3).instant());
    let check_space = |node: &NodeThreads, outside: &mut Outside| {
        node.run_section(outside, "check the space", |state, _| {
            let (left, ceiling) = (0, 0);
            state.raft.set_space(UsableSpace { left, ceiling });
            state.raft.set_reserve(Some(command(1, "b").size() as u64));
        });
    };
    let compact = move |node: &NodeThreads, outside: &mut Outside| {
        let asked = node.snapshot(outside, Responder::call(|_, _| ()));
        (asked.and_then(|()| node.apply_iteration(outside))).expect("it runs");
        check_space(node, outside);
    };
    check_space(&node, &mut Outside::claim("start"));
    let [first, second] = [(2, "b"), (3, "c")]
        .map(|(prev, name)| world.append((2, 1, 1), at(1, prev), vec![command(1, name)], 2));
    world.receive(&node, "receiver", [first, second.clone()]);
    let compacting = node.clone();
    world.thread("snapshot", move |outside| compact(&compacting, outside));
    world.finally_with(move |world| {
        let (outside, disk) = (&mut Outside::claim("receiver"), world.disk(1));
        let last = disk.log.last().index;
        assert_eq!(world.acked_index(1, 1), last, "the acknowledged index");
        world.reached(if last == 4 { "stored" } else { "dropped" });
        node.receive(outside, second);
        assert_eq!(
            world.acked_index(1, 1),
            4,
            "the follower drops entries for ever"
        );
    });
}
