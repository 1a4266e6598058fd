//! Generated models that race each kind of client request against one event: a loop iteration of
//! the apply thread or the sender, a timeout, or the shutdown of the node or its transport.
//!
//! Two requests cannot race directly, because a single thread receives them all. Instead, an
//! earlier request leaves work for the other threads, which then race with the receiver.
//!
//! [`events`] races the transport's own events, such as the end of a DNS lookup, with each other
//! and with the requests. After every race, [`service`] checks that the node still serves clients,
//! and [`end`] checks that the transport's threads exit after a single stop. A stop races with only
//! one operation at a time, and never with a request to the failure detector.

mod cluster;
mod events;
mod reads;
mod service;

use std::time::Duration;

use biglock::lock::Guarded;
use biglock::raft::Change;
use biglock::{NodeId, Outside, SessionReply, SessionRequest, Stopped, Transport, backup};
use biglock_udp::codec::{self, AnyAsk, ClientReply, Outcome, Refused};
use biglock_udp::internals::{Lookup, Sender};
use bytes::Bytes;

use self::cluster::REPLAY;
use self::service::NEW_BACKUP;
use super::Shared;
use super::clients::{Client, command, done};
use super::network::{LONG, Network, bytes};
use super::process::{CLUSTER, COUNT, Process, address, config};
use crate::checker;
use crate::harness::{BarrierLock, Model, Size, Start, Topic};
use crate::pairs::race::{self, Racer};
use crate::world::{World, heartbeat};

const PAIRS: Model = Model {
    threads: 2,
    start: Start::Free,
    ..Model::about(Topic::Pairs, &["wake-up", "ends"])
};

pub(crate) const MODELS: &[Model] = &[
    Model {
        name: "pairs-udp-leader",
        property: "a leader answers each request that races with an event or follows a request",
        size: Size::Larger,
        goals: &["apply iteration", "sender iteration", "a copy"],
        body: |world| run(world, State::Leader.after_any(world), |_| true),
        ..PAIRS
    },
    Model {
        name: "pairs-udp-backup",
        property: "each request for a backup gets its answer, also while the backup ends",
        goals: &["a chunk", "an ended backup"],
        body: |world| run(world, (State::Backup, None), Request::is_for_backup),
        ..PAIRS
    },
    Model {
        name: "pairs-udp-backup-twice",
        property: "each request for a backup gets its answer, also if it follows another one",
        size: Size::Larger,
        goals: &["a chunk", "an ended backup"],
        body: |world| {
            let earlier = world.choose(REQUESTS.iter().filter(|it| it.is_for_backup()));
            run(
                world,
                (State::Backup, Some(earlier)),
                Request::is_for_backup,
            );
        },
        ..PAIRS
    },
    Model {
        name: "pairs-udp-backup-stop",
        property: "a stop ends the thread of an open backup, and the receiver joins it",
        goals: &[STOP_OF_TRANSPORT],
        body: |world| {
            let (mut client, _) = begin(world, State::Backup);
            world.explore();
            end(&mut client);
            world.reached(STOP_OF_TRANSPORT);
        },
        ..PAIRS
    },
    Model {
        name: "pairs-udp-beside-backup",
        property: "a node that sends a backup answers each other request",
        size: Size::Larger,
        goals: &[TIMER],
        body: |world| {
            run(world, State::Backup.after_any(world), |request| {
                !request.is_for_backup()
            })
        },
        ..PAIRS
    },
    Model {
        name: "pairs-udp-late-copies",
        property: "a late copy of any request changes nothing that belongs to another client",
        threads: 1,
        goals: &["a later chunk"],
        body: late_copies,
        ..PAIRS
    },
    Model {
        name: "pairs-udp-follower",
        property: "a follower answers each request, at the latest when it stops",
        goals: &["stop of the node"],
        body: |world| run(world, (State::Follower, None), |_| true),
        ..PAIRS
    },
    Model {
        name: "pairs-udp-events",
        property: "after two events, a node reaches members, refuses replays and serves clients",
        goals: &[
            events::LOOKUP_ENDS,
            events::RELOAD,
            events::PERIOD_ENDS,
            events::BACKUP_STARTS,
            events::MESSAGE_IS_DUE,
            events::SILENT_PEER,
            events::REPLY_IS_DUE,
            reads::AFTER_COMMAND,
            reads::AT_BARRIER,
            REPLAY,
            NEW_BACKUP,
        ],
        body: events::main_pairs,
        ..PAIRS
    },
    Model {
        name: "pairs-udp-leader-events",
        property: "a leader works as before after any two events or requests, with or without keys",
        size: Size::Larger,
        goals: &[
            events::LOOKUP_ENDS,
            events::BACKUP_STARTS,
            REPLAY,
            NEW_BACKUP,
        ],
        body: |world| events::all_pairs(world, &events::LEADERS),
        ..PAIRS
    },
    Model {
        name: "pairs-udp-follower-events",
        property: "a follower works as before after any two events or requests, also at its start",
        size: Size::Larger,
        goals: &[events::LOOKUP_ENDS, events::PERIOD_ENDS, REPLAY],
        body: |world| events::all_pairs(world, &events::FOLLOWERS),
        ..PAIRS
    },
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The node leads a single-node cluster.
    Leader,
    /// Like `Leader`, but a backup with the ID [`OPEN`] is in progress. The backup thread is
    /// waiting for the client to request a chunk.
    Backup,
    /// The node follows a leader that never replies.
    Follower,
}

impl State {
    /// This state with each earlier request, or with none. In `Backup`, it is a backup request.
    fn after_any(self, world: &World) -> (State, Option<&'static Request>) {
        let suits = |request: &&Request| request.is_for_backup() == (self == State::Backup);
        let earlier = REQUESTS.iter().filter(suits).map(Some);
        (self, world.choose([None].into_iter().chain(earlier)))
    }
}

const OPEN: u64 = 1;
const ABSENT: NodeId = NodeId(3);

/// A kind of request.
struct Request {
    name: &'static str,
    /// Builds the request from the client's session ID.
    ask: fn(u64) -> AnyAsk,
    /// Whether an outcome is a valid reply from a running leader.
    fits: fn(&Outcome) -> bool,
}

impl Request {
    fn is_for_backup(&self) -> bool {
        matches!((self.ask)(0), AnyAsk::Backup { .. })
    }

    /// Whether a follower answers only after its leader has.
    fn is_read(&self) -> bool {
        matches!((self.ask)(0), AnyAsk::Read(_) | AnyAsk::Members)
    }
}

const fn request(
    name: &'static str,
    ask: fn(u64) -> AnyAsk,
    fits: fn(&Outcome) -> bool,
) -> Request {
    Request { name, ask, fits }
}

fn chunk(number: u64, length: u32) -> AnyAsk {
    let offset = 0;
    AnyAsk::Backup {
        number,
        offset,
        length,
    }
}

fn learner() -> Change {
    let (id, address) = (NodeId(2), address(2).to_string());
    Change::AddLearner { id, address }
}

fn moving(_: u64) -> AnyAsk {
    let (id, address) = (NodeId(1), address(11).to_string());
    AnyAsk::Move { id, address }
}

fn is_change(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Changed | Outcome::Busy | Outcome::Refused(Refused::Change(_))
    )
}

fn is_no_voter(outcome: &Outcome) -> bool {
    *outcome == Outcome::Refused(Refused::NotAVoter(ABSENT))
}

fn is_of_backup(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Busy | Outcome::Value(_))
}

/// The lengths of two commands. The reply to the second one takes several datagrams.
const COMMANDS: [usize; 2] = [10, 500];

#[rustfmt::skip]
const REQUESTS: &[Request] = &[
    request("command", |session| command(session, 1, &bytes(1, COMMANDS[0])),
        |outcome| *outcome == done(&bytes(1, COMMANDS[0]))),
    request("long reply", |session| command(session, 2, &bytes(1, COMMANDS[1])),
        |outcome| *outcome == done(&bytes(1, COMMANDS[1]))),
    request("too long command", |session| command(session, 3, &bytes(1, LONG)),
        |outcome| matches!(outcome, Outcome::TooLarge { .. })),
    request("new session", |_| AnyAsk::Session(SessionRequest::Open { patience: Duration::MAX }),
        |outcome| matches!(outcome, Outcome::Session(SessionReply::Opened { .. }))),
    request("read", |_| AnyAsk::Read(COUNT.into()),
        |outcome| matches!(outcome, Outcome::Value(reply) if reply.starts_with(COUNT))),
    request("members", |_| AnyAsk::Members,
        |outcome| matches!(outcome, Outcome::Members { leader: Some(NodeId(1)), .. })),
    request("change", |_| AnyAsk::Change(learner()), is_change),
    request("forced change", |_| AnyAsk::ForceChange(learner()), is_change),
    request("move", moving, is_change),
    request("transfer", |_| AnyAsk::Transfer(ABSENT), is_no_voter),
    request("forced transfer", |_| AnyAsk::ForceTransfer(ABSENT), is_no_voter),
    request("snapshot", |_| AnyAsk::Snapshot, |outcome| matches!(outcome, Outcome::Snapshot(_))),
    request("backup", |_| chunk(OPEN, 1000), is_of_backup),
    request("other backup", |_| chunk(OPEN + 1, 1000), is_of_backup),
    request("end of a backup", |_| chunk(OPEN, 0), is_of_backup),
];

/// The ID of the backup that the second client downloads in `late_copies`.
const RUNNING: u64 = OPEN + 2;

#[rustfmt::skip]
const LATER_CHUNK: Request = request("later chunk",
    |_| AnyAsk::Backup { number: OPEN, offset: 10, length: 1000 }, is_of_backup);

const RUNNING_CHUNK: Request = request("chunk", |_| chunk(RUNNING, 1000), is_chunk);

fn is_chunk(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Value(reply) if reply.starts_with(&[0; 4]))
}

/// The events that race with the receiver thread. A backup thread, if there is one, runs
/// concurrently with both. There is no disk event, because writes complete instantly.
const EVENTS: [&str; 5] = [
    "apply iteration",
    "sender iteration",
    TIMER,
    STOP_OF_NODE,
    STOP_OF_TRANSPORT,
];

/// The event that advances the clock past every timeout of the transport.
const TIMER: &str = "timer";
const STOP_OF_NODE: &str = "stop of the node";
const STOP_OF_TRANSPORT: &str = "stop of the transport";

fn begin(world: &World, state: State) -> (Client, u64) {
    if state == State::Follower {
        let mut client = Client::new(Network::pair(world, false));
        client.net.send(&[heartbeat(2, 1, 1)]);
        client.net.settle();
        return (client, 1);
    }
    let (mut client, session) = Client::of_leader(world, config(1, false));
    if state == State::Backup {
        assert_eq!(client.ask(9, &chunk(OPEN, 1000)), Some(Outcome::Busy));
        work(&client.net.process(1));
    }
    (client, session)
}

/// Runs the thread "backup" and the apply thread until neither has work.
fn work(process: &Process) {
    checker::yield_now();
    while process.apply() {
        checker::yield_now();
    }
}

/// Puts a request into the socket of the node.
fn arrive(client: &mut Client, xid: u64, ask: &AnyAsk) {
    client.request(xid, ask);
    for datagram in std::mem::take(&mut client.net.in_flight) {
        client.net.deliver(datagram, false);
    }
}

/// Returns the thread that performs `event`, or `None` if that thread would have no work.
fn prepare(event: &'static str, process: Process, sender: Shared<Sender>) -> Option<Racer> {
    let outside = || Outside::claim("operator");
    Some(match event {
        "apply iteration" => {
            process.record().has_apply_work.then_some(())?;
            ("apply", Box::new(move || _ = process.apply()))
        }
        "sender iteration" => {
            while process.apply() {}
            process.due().0.is_zero().then_some(())?;
            let outside = || Outside::claim("sender");
            let iteration =
                move || sender.with(|sender| _ = sender.run_once(&mut outside(), Lookup::run));
            ("sender", Box::new(iteration))
        }
        TIMER => (
            "time",
            Box::new(move || process.tick(Duration::from_secs(30))),
        ),
        STOP_OF_NODE => {
            let stop = move || _ = process.node.stop(&mut outside(), Stopped::Shutdown);
            ("operator", Box::new(stop))
        }
        _ => ("operator", Box::new(move || process.udp.stop(&outside()))),
    })
}

/// Races one event against the receiver thread, which handles a request that matches `wanted`. An
/// `earlier` request is delivered first, to give the other threads work.
fn run(
    world: &World,
    (state, earlier): (State, Option<&'static Request>),
    wanted: fn(&Request) -> bool,
) {
    let event = world.choose(EVENTS);
    let (mut client, session) = begin(world, state);
    let process = client.net.process(1);
    let mut asked = Vec::new();
    if let Some(earlier) = earlier {
        arrive(&mut client, 10, &(earlier.ask)(session));
        client.net.peers[0].receive();
        asked.push((10, earlier));
    }
    let sender = Shared::new(client.net.peers[0].sender.take());
    let Some(other) = prepare(event, process.clone(), sender.clone()) else {
        return end(&mut client);
    };
    let request = world.choose(REQUESTS.iter().filter(|request| wanted(request)));
    let ask = (request.ask)(session);
    let is_command = ["command", "long reply"].contains(&request.name);
    let is_copy = is_command && earlier.is_some_and(|earlier| earlier.name == request.name);
    asked.push((if is_copy { 10 } else { 11 }, request));
    arrive(&mut client, asked[asked.len() - 1].0, &ask);

    world.run.forget();
    for name in asked.iter().map(|(_, request)| request.name) {
        world.note("receiver", name);
    }
    world.reached(event);
    if is_copy {
        world.reached("a copy");
    }
    let receiver = Shared::new(client.net.peers[0].receiver.take());
    let lent = receiver.clone();
    let receive =
        move || lent.with(|receiver| _ = receiver.run_once(&mut Outside::claim("receiver")));
    let locks: [&dyn BarrierLock; 2] = [&*process.udp, &*process.node];
    race::run(world, &locks, [("receiver", Box::new(receive)), other]);
    work(&process);
    let peer = &mut client.net.peers[0];
    (peer.receiver, peer.sender) = (receiver.take(), sender.take());
    check(world, (&mut client, session), (state, event), &asked);
}

/// Checks that a delayed duplicate of one client's request does not affect a later client.
///
/// The first client makes a request and leaves. The second client starts a backup, and then makes a
/// request that reuses the first client's request ID. The duplicate can arrive after any step of
/// the second client. The threads run on a fixed schedule.
fn late_copies(world: &World) {
    let earlier = world.choose(REQUESTS.iter().chain([&LATER_CHUNK]));
    let others = REQUESTS.iter().filter(|request| !request.is_for_backup());
    let (own, moment) = (
        world.choose(others.chain([&RUNNING_CHUNK])),
        world.choose(0..4),
    );
    let (mut client, session) = begin(world, State::Leader);
    let process = client.net.process(1);
    let settle = |client: &mut Client, xid| {
        work(&process);
        client.net.pass(Duration::ZERO);
        client.outcome(xid)
    };
    let send = |client: &mut Client, xid, ask: &AnyAsk| {
        arrive(client, xid, ask);
        client.net.peers[0].receive();
    };
    client.request(10, &(earlier.ask)(session));
    let copy = client.net.in_flight.clone();
    client.outcome(10);
    settle(&mut client, 10);
    for number in [OPEN, OPEN + 1] {
        send(&mut client, 20 + number, &chunk(number, 0));
        settle(&mut client, 20 + number);
    }
    let (session, applied) = (client.replace(), process.record().applied.len());

    world.run.forget();
    world.note("receiver", earlier.name);
    world.note("receiver", own.name);
    let copy_at = |client: &mut Client, now| {
        if now == moment {
            process.record().arrived.extend(copy.iter().cloned());
            client.net.peers[0].receive();
        }
    };
    send(&mut client, 9, &chunk(RUNNING, 1000));
    copy_at(&mut client, 0);
    assert_eq!(settle(&mut client, 9), Some(Outcome::Busy));
    copy_at(&mut client, 1);
    let ask = (own.ask)(session);
    send(&mut client, 10, &ask);
    copy_at(&mut client, 2);
    let outcome = settle(&mut client, 10);
    copy_at(&mut client, 3);
    settle(&mut client, 10);
    let fitting = |request: &Request, outcome: Option<Outcome>| match outcome {
        Some(outcome) if (request.fits)(&outcome) => outcome,
        other => panic!(
            "a request of another client changes an outcome: {} gets {other:?}",
            request.name
        ),
    };
    fitting(own, outcome);
    let mut xid = 10;
    service::download(world, RUNNING, |ask| {
        xid += 1;
        send(&mut client, xid, ask);
        Some(fitting(&RUNNING_CHUNK, settle(&mut client, xid)))
    });
    assert_eq!(
        process.record().applied.len() - applied,
        usize::from(["command", "long reply"].contains(&own.name)),
        "the command of the running client runs once, and no other"
    );
    end(&mut client);
    assert!(is_answered(&process), "a request gets no answer");
    world.explore();
}

/// Checks that each request gets one correct reply, and that no request stays pending.
fn check(
    world: &World,
    (client, session): (&mut Client, u64),
    (state, event): (State, &str),
    asked: &[(u64, &Request)],
) {
    let process = client.net.process(1);
    let check_service = |client: &mut Client| {
        if ![STOP_OF_NODE, STOP_OF_TRANSPORT].contains(&event) {
            service::check(world, client, session, asked);
            cluster::check_sends(&process, [(2, address(2))].into());
        }
    };
    let mut sent = Vec::new();
    if state == State::Follower {
        sent = std::mem::take(&mut process.record().sent);
        check_service(client);
        // Stop the follower, because its reads would wait forever for the silent leader.
        let outside = &mut Outside::claim("operator");
        process.node.stop(outside, Stopped::Shutdown);
        work(&process);
    }
    sent.extend_from_slice(&process.record().sent);
    let replies = (sent.iter()).flat_map(|sent| codec::decode_client_reply(&sent.bytes, CLUSTER));
    let replies = Vec::from_iter(replies.map(|(_, reply)| reply));
    for (xid, request) in asked {
        // A request may get several `NotLeader` replies, because the node reports leader changes.
        let is_final = |reply: &&ClientReply| !matches!(reply.outcome, Outcome::NotLeader { .. });
        let own = Vec::from_iter(replies.iter().filter(|reply| reply.xid == *xid));
        let finals = own.iter().copied().filter(is_final).count();
        let copies = asked.iter().filter(|(other, _)| other == xid).count();
        assert!(
            finals == 0 || own.len() <= copies,
            "{} gets the replies {own:?}",
            request.name
        );
    }
    assert!(is_answered(&process), "a request gets no answer");
    // Expect no reply in two cases: the transport has stopped, or the timer has made the node
    // abandon a fragmented reply before the client could acknowledge it.
    let is_lost = |request: &Request| event == TIMER && request.name == "long reply";
    let answered = asked
        .iter()
        .filter(|(_, request)| event != STOP_OF_TRANSPORT && !is_lost(request));
    for (xid, request) in answered {
        client.net.pass(Duration::ZERO);
        let short = replies.iter().find(|reply| reply.xid == *xid);
        let short = short.map(|reply| reply.outcome.clone());
        let Some(outcome) = short.or_else(|| client.outcome(*xid)) else {
            panic!("a request gets no answer: {}", request.name);
        };
        let may_refuse = state == State::Follower || event == STOP_OF_NODE;
        let is_refusal = matches!(outcome, Outcome::NotLeader { .. } | Outcome::Undecided);
        assert!(
            (request.fits)(&outcome) || may_refuse && is_refusal,
            "{} gets {outcome:?}",
            request.name
        );
        // Skip this check for a refused request that was sent twice: the node may have refused one
        // copy and run the other.
        if asked[0].0 != asked[asked.len() - 1].0 || asked.len() == 1 || !is_refusal {
            check_effect(world, &process, &(request.ask)(0), &outcome);
        }
    }
    if state != State::Follower {
        check_service(client);
    }
    check_end(client);
}

/// Stops the node, and checks that no request stays pending and that no command has run twice.
fn check_end(client: &mut Client) {
    end(client);
    let process = client.net.process(1);
    assert!(is_answered(&process), "a request gets no answer");
    let applied = &process.record().applied;
    let is_repeated = |at: usize| applied[..at].contains(&applied[at]);
    assert!(!(0..applied.len()).any(is_repeated), "a command runs twice");
}

fn is_answered(process: &Process) -> bool {
    let (monitor, outside) = (process.udp.monitor(), &mut Outside::caller());
    monitor.enter(outside, "read the state", |section| {
        section.pending_requests().is_empty()
    })
}

/// Checks that a command was applied if it succeeded, and not if it was refused. A backup chunk
/// must verify as a complete backup, because the backups here fit into one chunk.
fn check_effect(world: &World, process: &Process, ask: &AnyAsk, outcome: &Outcome) {
    match (ask, outcome) {
        (_, Outcome::Undecided) => {}
        (AnyAsk::Session(SessionRequest::Call { command, .. }), _) => assert_eq!(
            process.record().applied.contains(command),
            matches!(outcome, Outcome::Session(_)),
            "whether a command has run, and whether it has a reply"
        ),
        (AnyAsk::Backup { .. }, Outcome::Value(reply)) if reply.starts_with(&[0; 4]) => {
            let reply = biglock::codec::decode::<(u32, u64, Bytes)>(reply);
            let (.., chunk) = reply.expect("the reply is a chunk");
            backup::verify(&chunk[..]).expect("the chunk is the whole backup");
            world.reached("a chunk");
        }
        (AnyAsk::Backup { .. }, Outcome::Value(_)) => world.reached("an ended backup"),
        _ => {}
    }
}

/// Stops the node and the transport, and checks that every thread of the transport ends. The clock
/// stands still, so loom reports a deadlock if a thread waits for a timeout instead.
fn end(client: &mut Client) {
    let (process, outside) = (client.net.process(1), &mut Outside::caller());
    process.node.stop(outside, Stopped::Shutdown);
    // If a stop took part in the race, a second one could end a thread that the first has missed.
    let monitor = process.udp.monitor();
    let is_stopping = monitor.enter(outside, "read the state", |state| state.digest());
    if !is_stopping {
        process.udp.stop(outside);
    }
    let peer = &mut client.net.peers[0];
    let continues = [
        (peer.sender.take()).map(|sender| sender.run_once(outside, Lookup::run)),
        (peer.checks.take()).map(|checks| checks.run_once(outside)),
        // Dropping the receiver joins the backup thread.
        (peer.receiver.take()).map(|mut receiver| receiver.run_once(outside)),
    ];
    assert!(
        !continues.contains(&Some(true)),
        "a thread of the transport continues after the stop"
    );
}
