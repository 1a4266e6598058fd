//! Models of how a node serves watches. The node is real, and the client is a fake that never polls
//! again, so a lost notice is not repaired.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use biglock::node::{NodeThreads, Responder};
use biglock::{Outside, Payload, Stopped};
use biglock_udp::codec::{AnswerDigest, AnyAsk, CallOutcome, Notice, Outcome, QueryId, WatchPoll};
use bytes::Bytes;

use super::clients::Client;
use super::process::{COUNT, Process, UserCode, answer, config, count_reply};
use super::{UDP, receiver_thread};
use crate::harness::Model;
use crate::harness::conflicts::Conflict;
use crate::world::World;

pub(crate) const MODELS: &[Model] = &[
    Model {
        name: "udp-watch-batch",
        property: "a poll that races with a command gets the new answer, or a notice follows",
        rules: &["wake-up", "transport"],
        threads: 3,
        goals: &[ANSWERED, NOTICED],
        body: registration,
        ..UDP
    },
    Model {
        name: "udp-watch-listener",
        property: "a new listener that races with a command gets a notice after that command",
        rules: &["wake-up", "transport"],
        threads: 2,
        goals: &[NOTICED, TOLD_TO_POLL],
        body: new_listener,
        ..UDP
    },
    Model {
        name: "udp-watch-slices",
        property: "a command between two slices of a pass over the watches causes a notice",
        rules: &["wake-up", "transport"],
        threads: 2,
        goals: &[NOTICED],
        body: slices,
        ..UDP
    },
    Model {
        name: "udp-watch-stop",
        property: "a pass over the watches never sees half a batch, even while the node stops",
        threads: 3,
        goals: &[PASS_RUNS, PASS_CANCELLED],
        body: stop,
        ..UDP
    },
];

const ANSWERED: &str = "the poll gets the new answer";
const NOTICED: &str = "a notice follows the poll";
const TOLD_TO_POLL: &str = "the notice has no address, and the listener is told to poll";
const PASS_RUNS: &str = "the pass runs before the stop";
const PASS_CANCELLED: &str = "the stop cancels the pass";

const LISTENER: u64 = 5;

/// The time that a slow query takes, and the rest that follows it.
const WORK: Duration = Duration::from_millis(1);
const REST: Duration = WORK.saturating_mul(9);

/// The request IDs of the listener and of the poll that races.
const LISTEN_XID: u64 = 100;
const POLL_XID: u64 = 101;

/// A query whose answer no command changes.
const CONSTANT: &[u8] = b"constant";

fn poll(query: &'static [u8], known: &Bytes) -> AnyAsk {
    let (query, known) = (query.into(), AnswerDigest::of(known));
    let (listener, polls) = (LISTENER, vec![WatchPoll { query, known }]);
    AnyAsk::Watches { listener, polls }
}

fn decode<T: serde::de::DeserializeOwned>(reply: Outcome) -> T {
    match reply {
        Outcome::Value(value) => biglock::codec::decode(&value).expect("a valid reply"),
        other => panic!("a request is refused: {other:?}"),
    }
}

fn listening_client(world: &World) -> Client {
    let (mut client, _) = Client::of_leader(world, config(1, false));
    client.request(LISTEN_XID, &AnyAsk::Listen { listener: LISTENER });
    client.exchange();
    assert_eq!(take_notices(&mut client), [Notice::Missed]);
    client
}

fn take_notices(client: &mut Client) -> Vec<Notice> {
    let replies = client.take_outcomes(LISTEN_XID).into_iter();
    replies.map(decode).collect()
}

fn watch(client: &mut Client, query: &'static [u8], known: &Bytes) {
    let outcomes: Vec<CallOutcome> = decode(client.call(poll(query, known)));
    assert_eq!(outcomes, [CallOutcome::Unchanged]);
}

fn propose(process: &Process, outside: &mut Outside, commands: usize) {
    let command = |_| (Payload::Command("command".into()), Responder::promise().0);
    let proposals = Vec::from_iter((0..commands).map(command));
    let (_, proposed) = process.node.propose(outside, proposals);
    proposed.expect("the node leads");
}

/// A poll arrives while a command is proposed and applied. The passes have either started before,
/// or start with this poll.
fn registration(world: &World) {
    let mut client = listening_client(world);
    if world.choose([false, true]) {
        watch(&mut client, CONSTANT, &answer(CONSTANT));
    }
    client.request(POLL_XID, &poll(COUNT, &count_reply(0)));
    let process = client.net.process(1);
    process
        .record()
        .arrived
        .extend(client.net.in_flight.drain(..));
    process.register_locks();
    let receiver = receiver_thread(world, &mut client.net.peers[0]);
    let proposer = process.clone();
    world.thread("caller", move |outside| propose(&proposer, outside, 1));
    world.thread("apply", move |outside| {
        process
            .node
            .apply_iteration(outside)
            .expect("the node runs");
        while process.apply() {}
    });
    let there = world.clone();
    world.finally(move || {
        client.net.peers[0].receiver = receiver.take();
        client.net.pass(Duration::ZERO);
        client.exchange();
        let reply = client.take_outcomes(POLL_XID).pop();
        let outcomes: Vec<CallOutcome> = decode(reply.expect("a poll gets no reply"));
        let notices = take_notices(&mut client);
        if outcomes == [CallOutcome::Unchanged] {
            let expected = [Notice::Changed(vec![QueryId::of(COUNT)])];
            assert!(notices == expected, "a watch misses a change");
            there.reached(NOTICED);
        } else {
            assert_eq!(outcomes, [CallOutcome::Done(count_reply(1))]);
            assert_eq!(notices, [], "a notice is sent without a cause");
            there.reached(ANSWERED);
        }
        let node = client.net.process(1).node;
        node.stop(&mut Outside::caller(), Stopped::Shutdown);
    });
}

/// A client's first poll has been answered, and its listener arrives while a command is applied.
fn new_listener(world: &World) {
    let (mut client, _) = Client::of_leader(world, config(1, false));
    watch(&mut client, COUNT, &count_reply(0));
    client.request(LISTEN_XID, &AnyAsk::Listen { listener: LISTENER });
    let process = client.net.process(1);
    (process.record().arrived).extend(client.net.in_flight.drain(..));
    propose(&process, &mut Outside::caller(), 1);

    // If the listener's reply leaves before the command runs, the poll that it causes may still
    // find the old answer.
    let is_reply_early = Arc::new(AtomicBool::new(false));
    let (is_early, sender) = (is_reply_early.clone(), process.clone());
    process.record().on_user_code = Some(Arc::new(move |code, _| {
        if code == UserCode::StateMachine {
            is_early.store(!sender.record().sent.is_empty(), Ordering::Relaxed);
        }
    }));
    process.register_locks();
    let receiver = receiver_thread(world, &mut client.net.peers[0]);
    let applier = process.clone();
    world.thread("apply", move |_| while applier.apply() {});
    let there = world.clone();
    world.finally(move || {
        process.record().on_user_code = None;
        client.net.peers[0].receiver = receiver.take();
        client.net.pass(Duration::ZERO);
        client.exchange();
        let notices = take_notices(&mut client);
        let is_noticed = notices.contains(&Notice::Changed(vec![QueryId::of(COUNT)]));
        let is_told = notices.contains(&Notice::Missed) && !is_reply_early.load(Ordering::Relaxed);
        assert!(is_noticed || is_told, "a watch misses a change");
        there.reached(if is_noticed { NOTICED } else { TOLD_TO_POLL });
        (process.node).stop(&mut Outside::caller(), Stopped::Shutdown);
    });
}

fn pass_time(node: &NodeThreads, time: Duration) {
    let monitor = node.monitor();
    monitor.tick(&mut Outside::claim("time"), monitor.clock().now() + time);
}

/// Makes each query take `WORK`, which fills a slice of a pass.
fn slow_down_queries(process: &Process) {
    let node = process.node.clone();
    process.record().on_user_code = Some(Arc::new(move |code, _| {
        if code == UserCode::Reader {
            pass_time(&node, WORK);
        }
    }));
}

/// A pass rests after the first of its two queries. The rest ends while a command changes the
/// answer to that query.
fn slices(world: &World) {
    let mut client = listening_client(world);
    let (process, outside) = (client.net.process(1), &mut Outside::caller());
    watch(&mut client, COUNT, &count_reply(0));
    watch(&mut client, b"second", &answer(b"second"));
    slow_down_queries(&process);
    let no_op = (Payload::Noop, Responder::promise().0);
    (process.node.propose(outside, [no_op]).1).expect("the node leads");
    while process.apply() {}
    process.record().on_user_code = None;
    process.register_locks();
    let (applier, leader) = (process.clone(), process.node.clone());
    world.thread("apply", move |outside| {
        propose(&applier, outside, 1);
        while applier.apply() {}
    });
    world.thread("time", move |_| pass_time(&leader, REST));
    world.finally_with(move |world| {
        let (node, outside) = (&process.node, &mut Outside::claim("leader"));
        let is_rest_due = node.monitor().enter(outside, "read the timer", |state| {
            state.tick_due().is_some_and(|due| due <= state.now())
        });
        if is_rest_due {
            node.leader_iteration(outside).expect("the node runs");
        }
        while process.apply() {}
        client.net.pass(Duration::ZERO);
        client.exchange();
        let expected = [Notice::Changed(vec![QueryId::of(COUNT)])];
        assert!(
            take_notices(&mut client) == expected,
            "a watch misses a change"
        );
        world.reached(NOTICED);
        node.stop(outside, Stopped::Shutdown);
    });
}

/// The rest between two passes ends while the apply thread runs a batch of two commands, and the
/// node stops.
fn stop(world: &World) {
    let mut client = listening_client(world);
    let (process, outside) = (client.net.process(1), &mut Outside::caller());
    // `register_locks` adds one holder.
    let holders = Arc::strong_count(&process.node) + 1;
    watch(&mut client, CONSTANT, &answer(CONSTANT));

    // The pass after the first command takes time, so the pass after the second one has to wait.
    slow_down_queries(&process);
    for _ in 0..2 {
        propose(&process, outside, 1);
        while process.apply() {}
    }

    // The state machine shares its state with the reader, which loom cannot see otherwise.
    let (state, has_run) = (Conflict::default(), Arc::new(AtomicBool::new(false)));
    let runs = has_run.clone();
    process.record().on_user_code = Some(Arc::new(move |code, applied| {
        state.begin_step();
        if code == UserCode::Reader {
            assert!(applied() % 2 == 0, "a query sees half a batch");
            runs.store(true, Ordering::Relaxed);
        }
    }));
    propose(&process, outside, 2);
    process.register_locks();
    let [applier, leader, stopper] = [(); 3].map(|()| process.node.clone());
    world.thread(
        "apply",
        move |outside| {
            while applier.apply_iteration(outside).is_ok() {}
        },
    );
    world.thread("leader", move |outside| {
        pass_time(&leader, REST);
        let _ = leader.leader_iteration(outside);
    });
    world.thread("shutdown", move |outside| {
        stopper.stop(outside, Stopped::Shutdown);
    });
    let there = world.clone();
    world.finally(move || {
        let has_run = has_run.load(Ordering::Relaxed);
        there.reached(if has_run { PASS_RUNS } else { PASS_CANCELLED });
        process.record().on_user_code = None;
        let is_released = Arc::strong_count(&process.node) == holders;
        assert!(is_released, "the passes keep a stopped node alive");
        drop(client);
    });
}
