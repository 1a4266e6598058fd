//! Models of a client that several threads share. They run the production client, with its lock and
//! its own threads, on fake sockets (module `system`) against a small fake leader (module `node`).
//!
//! The `program` module checks the same properties in every model: each call gets its own reply, a
//! command runs at most once, each error is true, and all of the client's threads exit.
//!
//! Races of three or more busy threads have too many interleavings for the default run, so their
//! searches are [`bounded`].

mod futures;
mod node;
mod program;
mod system;
mod threads;
pub(crate) mod watches;

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use biglock::{Outside, Time};
use biglock_udp::{Client, ClientConfig, ClientError};

use self::futures::{detach, dropped_future, dropped_late};
use self::node::Node;
use self::program::{
    BATCH, EXPIRED, IN_DOUBT, NOT_SENT, Past, Program, REFUSED, RESENT, STARVED, STRANGER, Scope,
    Started, TWO_LANES,
};
use self::system::{DEADLINE, Fault};
use self::threads::{no_thread, panic, panic_during_close, retire};
use super::process::CLUSTER;
use super::{CHECKED, HOST, UDP};
use crate::harness::{Model, Preemptions};
use crate::world::{World, block_on};

/// `threads` counts the callers. The client starts further threads of its own.
const SHARED: Model = Model {
    rules: &["section-8-once", "wake-up"],
    threads: 2,
    ..UDP
};

pub(crate) const MODELS: &[Model] = &[
    Model {
        name: "shared-client-callers",
        property: "two blocking calls each get their own reply, whichever thread sends them",
        goals: &[CHECKED, DISPATCHER_SLEEPS, TWO_LANES, OPENS_SESSION],
        body: |world| callers(world, &["blocking", "read"], Scope::Calls),
        ..SHARED
    },
    Model {
        name: "shared-client-future",
        property: "a future and a blocking call each get their own reply",
        goals: &[CHECKED, DISPATCHER_SLEEPS, OPENS_SESSION],
        body: |world| callers(bounded(world), &["async"], Scope::Exit),
        ..SHARED
    },
    Model {
        name: "shared-client-batch",
        property: "each call of a batch runs once, even if the node accepts only the first",
        goals: &[CHECKED, BATCH, RESENT],
        body: |world| batch(bounded(world)),
        ..SHARED
    },
    Model {
        name: "shared-client-deadline",
        property: "a call whose deadline races with its request and its reply has a true result",
        threads: 1,
        goals: &[CHECKED, NOT_SENT, IN_DOUBT],
        body: |world| deadline(world, false),
        ..SHARED
    },
    Model {
        name: "shared-client-deadline-queued",
        property: "a deadline has a true result while another caller's command is in flight",
        goals: &[CHECKED, NOT_SENT, IN_DOUBT],
        body: |world| deadline(bounded(world), true),
        ..SHARED
    },
    Model {
        name: "shared-client-deadline-batch",
        property: "if one call of a batch times out, the other one continues and runs once",
        threads: 1,
        goals: &[CHECKED, IN_DOUBT, GIVES_UP],
        body: |world| batch_deadline(bounded(world)),
        ..SHARED
    },
    Model {
        name: "shared-client-late-command",
        property: "a command that has timed out never runs after its caller's next command",
        goals: &[CHECKED, TWO_LANES, FENCED],
        body: |world| late_command(bounded(world)),
        ..SHARED
    },
    Model {
        name: "shared-client-expiry",
        property: "a late reply from an expired session does not end the session that follows it",
        goals: &[CHECKED, TWO_LANES, EXPIRED],
        body: expiry,
        ..SHARED
    },
    Model {
        name: "shared-client-late-start",
        property: "a call whose deadline passes after a thread has taken it is not sent",
        goals: &[CHECKED, NOT_SENT],
        body: late_start,
        ..SHARED
    },
    Model {
        name: "shared-client-dropped-future",
        property: "a future can be dropped at any moment before its reply, or after it",
        threads: 1,
        goals: &[CHECKED, CANCELLED, ALREADY_SENT],
        body: |world| dropped_future(world, false),
        ..SHARED
    },
    Model {
        name: "shared-client-dropped-queued",
        property: "a future can be dropped while another caller's command is in flight",
        goals: &[CHECKED, CANCELLED, ALREADY_SENT],
        body: |world| dropped_future(bounded(world), true),
        ..SHARED
    },
    Model {
        name: "shared-client-dropped-late",
        property: "a command whose future was dropped never runs after its caller's next command",
        goals: &[CHECKED, DROPPED_IN_FLIGHT],
        body: |world| dropped_late(bounded(world)),
        ..SHARED
    },
    Model {
        name: "shared-client-detach",
        property: "close succeeds only if each command that was detached before it has run",
        goals: &[CHECKED, REFUSED, OTHER_CALL_RUNS],
        body: |world| detach(bounded(world)),
        ..SHARED
    },
    Model {
        name: "shared-client-close",
        property: "close lets a blocking call finish or refuses it, and refuses later calls",
        goals: &[CHECKED, REFUSED, OTHER_CALL_RUNS],
        body: close,
        ..SHARED
    },
    Model {
        name: "shared-client-close-futures",
        property: "close waits for a future that is kept or detached, and settles a dropped one",
        threads: 1,
        goals: &[CHECKED, CANCELLED, IN_DOUBT],
        body: close_futures,
        ..SHARED
    },
    Model {
        name: "shared-client-close-both",
        property: "close waits for a future of its own caller while another thread makes a call",
        goals: &[CHECKED, REFUSED],
        body: |world| close_with_both(bounded(world)),
        ..SHARED
    },
    Model {
        name: "shared-client-two-closes",
        property: "two concurrent calls of close both return after the session is closed",
        goals: &[CHECKED],
        body: two_closes,
        ..SHARED
    },
    Model {
        name: "shared-client-last-clone",
        property: "after the last clone is dropped, a future finishes and the session is closed",
        threads: 1,
        goals: &[CHECKED, DISPATCHER_SLEEPS],
        body: |world| last_clone(world, false),
        ..SHARED
    },
    Model {
        name: "shared-client-last-clones",
        property: "the session is closed after both calls, whichever caller drops the last clone",
        goals: &[CHECKED, DISPATCHER_SLEEPS],
        body: |world| last_clone(bounded(world), true),
        ..SHARED
    },
    Model {
        name: "shared-client-lookup",
        property: "two lanes that need one host name share one lookup, and both get its result",
        goals: &[CHECKED, TWO_LANES, "a lookup"],
        body: lookup,
        ..SHARED
    },
    Model {
        name: "shared-client-binding",
        property: "a new client uses one cluster, even if its first two lanes reach different ones",
        goals: &[CHECKED, TWO_LANES, STRANGER],
        body: |world| binding(bounded(world)),
        ..SHARED
    },
    Model {
        name: "shared-client-admin",
        property: "an administrative request gets its answer beside a call, or beside close",
        goals: &[CHECKED, TWO_LANES, REFUSED],
        body: admin,
        ..SHARED
    },
    Model {
        name: "shared-client-admin-future",
        property: "an async membership call ends beside close, or without a thread, and can be dropped",
        goals: &[CHECKED, REFUSED, STARVED],
        body: |world| admin_future(bounded(world)),
        ..SHARED
    },
    Model {
        name: "shared-client-no-thread",
        property: "if the client cannot start a thread, each call still ends",
        threads: 1,
        goals: &[CHECKED, STARVED, DOES_WITHOUT],
        body: no_thread,
        ..SHARED
    },
    Model {
        name: "shared-client-retire",
        property: "a call is sent although it races with the exit of the idle dispatcher",
        goals: &[CHECKED],
        body: |world| retire(bounded(world)),
        ..SHARED
    },
    Model {
        name: "shared-client-panic",
        property: "a panic during a call closes the client, and all of its threads exit",
        goals: &[CHECKED, REFUSED],
        body: panic,
        ..SHARED
    },
    Model {
        name: "shared-client-panic-close",
        property: "close reports the panic of a call, even if it is already waiting for that call",
        goals: &[CHECKED, REFUSED, CLOSE_IS_WOKEN],
        body: panic_during_close,
        ..SHARED
    },
];

const DISPATCHER_SLEEPS: &str = "a batch or a deadline";
const OPENS_SESSION: &str = "a call opens the session";
const FENCED: &str = "a command times out while an earlier one is pending";
const GIVES_UP: &str = "a batch continues after one of its calls has timed out";
const CANCELLED: &str = "a dropped future's call is cancelled";
const ALREADY_SENT: &str = "a future is dropped after its call was sent";
const DROPPED_IN_FLIGHT: &str = "a future is dropped while the network holds its command";
const OTHER_CALL_RUNS: &str = "a call that races with close runs";
const CLOSE_IS_WOKEN: &str = "a panic ends the wait of close";
const DOES_WITHOUT: &str = "all calls run although a thread cannot be started";

/// By this time, a request from time zero no longer holds back later calls.
const GAP_END: Time = Time::from_millis(10);

/// Limits the search to three preemptions. A bound applies only from the next combination of
/// choices on, so this adds a first combination that runs on one schedule.
fn bounded(world: &World) -> &World {
    world.run.bound_preemptions(Preemptions::Three);
    if world.choose([true, false]) {
        loom::skip_branch();
    }
    world
}

fn poll(started: &mut Started) -> Poll<Result<bytes::Bytes, ClientError>> {
    Pin::new(&mut started.1).poll(&mut Context::from_waker(Waker::noop()))
}

fn assert_session_closed(program: &Program) {
    assert!(!program.has_session(), "the session stays open");
}

fn blocking(number: u8) -> impl FnOnce(&Program, Client) + Send {
    move |program, client| program.call(&client, number)
}

/// A blocking command races with another blocking command, with a future, or with a read.
fn callers(world: &World, kinds: &[&'static str], scope: Scope) {
    let past = world.choose([Past::BlockingCall, Past::AsyncCall, Past::Nothing]);
    let second = world.choose(kinds.iter().copied());
    let (program, client) = Program::new(world, past, 2);
    program.caller(&client, "caller 1", blocking(1));
    program.caller(&client, "caller 2", move |program, client| match second {
        "blocking" => program.call(&client, 2),
        "async" => program.finish(program.start(&client, 2)),
        _ => program.read(&client, 2),
    });
    program.finally(client, scope, move |program| {
        assert_session_closed(program);
        if past == Past::Nothing {
            program.world.reached(OPENS_SESSION);
        }
    });
}

fn two_futures(program: &Program, client: Client) {
    let futures = [1, 2].map(|number| program.start(&client, number));
    futures.into_iter().for_each(|it| program.finish(it));
}

fn batch(world: &World) {
    let (program, client) = Program::new(world, Past::AsyncCall, 2);
    program.system.network().nodes[0].is_busy = world.choose([false, true]);
    program.caller(&client, "task", two_futures);
    program.caller(&client, "caller", blocking(3));
    program.finally(client, Scope::Exit, assert_session_closed);
}

/// A future's deadline passes at any moment. If it `has_rival`, its call may be queued behind a
/// blocking call.
fn deadline(world: &World, has_rival: bool) {
    let (program, client) = Program::new(world, Past::AsyncCall, 2);
    program.make_impatient(2);
    if has_rival {
        program.caller(&client, "caller", blocking(1));
    }
    program.caller(&client, "task", |program, client| {
        let future = program.start(&client, 2);
        program.pass(DEADLINE);
        program.finish(future);
    });
    program.finally(client, Scope::Exit, assert_session_closed);
}

/// Command 2 times out, and its request reaches the node only after its caller's command 3. If
/// command 1 is still pending, the client cannot yet acknowledge the number of command 2.
fn late_command(world: &World) {
    let (program, client) = Program::new(world, Past::BlockingCall, 2);
    program.make_impatient(2);
    program.system.network().fault = Some((2, Fault::HeldUntil(3)));
    program.caller(&client, "caller 1", blocking(1));
    program.caller(&client, "caller 2", |program, client| {
        program.pass(GAP_END);
        program.call(&client, 2);
        if program.system.network().sockets.len() > 1 && !program.has_run(1) {
            program.world.reached(FENCED);
        }
        program.call(&client, 3);
    });
    program.finally(client, Scope::Exit, assert_session_closed);
}

/// Commands 1 and 2 have found the session expired, and ask for their outcomes on a lane each.
/// Command 3 opens the next session, perhaps before the lane of command 1 has finished.
fn expiry(world: &World) {
    let (program, client) = Program::new(world, Past::BlockingCall, 0);
    program.expire_sessions();
    let threads = client.manual_threads();
    let next_job = || threads.take_job().expect("a request is due");
    let futures = [1, 2].map(|number| program.start(&client, number));
    next_job().run();
    for (name, future) in ["caller 1", "caller 2"].into_iter().zip(futures) {
        let inquiry = next_job();
        program.caller(&client, name, move |program, client| {
            let goes_on = future.0 == 2;
            inquiry.run();
            program.finish(future);
            if goes_on {
                program.call(&client, 3);
            }
        });
    }
    program.finally(client, Scope::Exit, assert_session_closed);
}

/// Commands 1 and 2 may share a batch, which gets no reply before the deadline of command 1.
fn batch_deadline(world: &World) {
    let (program, client) = Program::new(world, Past::AsyncCall, 2);
    program.make_impatient(1);
    let fault = world.choose([Fault::ReplyLost, Fault::HeldUntil(3)]);
    program.system.network().fault = Some((1, fault));
    program.caller(&client, "task", |program, client| {
        let [first, second] = [1, 2].map(|number| program.start(&client, number));
        program.finish(first);
        program.call(&client, 3);
        program.finish(second);
    });
    program.finally(client, Scope::Exit, |program| {
        if program.has_entered("give up calls") {
            program.world.reached(GIVES_UP);
        }
    });
}

/// Closes the client, and checks that its session has ended.
fn close_client(program: &Program, client: &Client, is_async: bool) {
    program.expect_closing();
    let result = if is_async {
        block_on(client.close_async())
    } else {
        client.close()
    };
    result.expect("close fails without a cause");
    assert!(!program.has_session(), "close leaves the session open");
}

fn assert_refuses(program: &Program, client: &Client) {
    let result = client.call(vec![9]);
    let is_refused = matches!(result, Err(ClientError::Closed));
    assert!(is_refused, "a closed client accepts a call");
    program.world.reached(REFUSED);
}

/// Checks that a future has its result, without waiting for it.
fn assert_ended(program: &Program, mut future: Started) {
    match poll(&mut future) {
        Poll::Ready(result) => program.end(future.0, result),
        Poll::Pending => panic!("close returns before a call has its result"),
    }
}

/// If `close` ended the session too early, the other call would fail with `SessionExpired`.
fn close(world: &World) {
    let past = world.choose([Past::BlockingCall, Past::AsyncCall, Past::Nothing]);
    let (program, client) = Program::new(world, past, 2);
    program.caller(&client, "caller", blocking(1));
    program.caller(&client, "closer", |program, client| {
        close_client(program, &client, false);
        assert_refuses(program, &client);
    });
    program.finally(client, Scope::Exit, |program| {
        assert_session_closed(program);
        if program.has_run(1) {
            program.world.reached(OTHER_CALL_RUNS);
        }
    });
}

fn close_futures(world: &World) {
    let fate = world.choose(["kept", "times out", "detached", "dropped"]);
    let (program, client) = Program::new(world, Past::BlockingCall, 3);
    if fate == "times out" {
        program.make_impatient(1);
        program.system.network().fault = Some((1, Fault::ReplyLost));
    }
    program.caller(&client, "task", move |program, client| {
        if fate == "detached" {
            program.detach(&client, 1);
            close_client(program, &client, false);
            return assert!(program.has_run(1), "a detached command does not run");
        }
        let future = program.start(&client, 1);
        if fate == "dropped" {
            program.give_up(future);
            close_client(program, &client, false);
            if !program.has_run(1) {
                program.world.reached(CANCELLED);
            }
        } else {
            close_client(program, &client, false);
            assert_ended(program, future);
        }
    });
    program.finally(client, Scope::Exit, assert_session_closed);
}

fn close_with_both(world: &World) {
    let (program, client) = Program::new(world, Past::AsyncCall, 2);
    program.caller(&client, "caller", blocking(1));
    program.caller(&client, "closer", |program, client| {
        let future = program.start(&client, 2);
        close_client(program, &client, false);
        assert_ended(program, future);
    });
    program.finally(client, Scope::Exit, assert_session_closed);
}

fn two_closes(world: &World) {
    let (program, client) = Program::new(world, Past::BlockingCall, 2);
    for (name, is_async) in [
        ("closer 1", false),
        ("closer 2", world.choose([false, true])),
    ] {
        program.caller(&client, name, move |program, client| {
            close_client(program, &client, is_async);
        });
    }
    program.finally(client, Scope::Exit, assert_session_closed);
}

/// The task drops its clone before its future has a result. If it `has_rival`, either caller may
/// drop the last clone.
fn last_clone(world: &World, has_rival: bool) {
    let awaits = world.choose([true, false]);
    let (program, client) = Program::new(world, Past::BlockingCall, 2);
    if has_rival {
        program.caller(&client, "caller", blocking(1));
    }
    program.caller(&client, "task", move |program, client| {
        if !awaits {
            return program.detach(&client, 2);
        }
        let future = program.start(&client, 2);
        drop(client);
        program.finish(future);
    });
    program.finally(client, Scope::Exit, |program| {
        assert!(program.has_run(2), "a detached command does not run");
        assert_session_closed(program);
    });
}

/// Asks for the members. The client may refuse only if it `may_be_closed`.
fn list_members(program: &Program, client: &Client, may_be_closed: bool) {
    match client.members() {
        Ok((members, leader)) => assert_eq!((members.len(), leader), (1, Some(node::ID))),
        Err(ClientError::Closed) if may_be_closed => program.world.reached(REFUSED),
        Err(error) => panic!("an administrative request fails without a cause: {error}"),
    }
}

fn lookup(world: &World) {
    let config = ClientConfig::from_addresses(CLUSTER, [HOST.parse().expect("a host name")]);
    let (program, client) = Program::with_config(world, config, 2);
    program.caller(&client, "reader", |program, client| {
        program.read(&client, 1);
    });
    program.caller(&client, "operator", |program, client| {
        list_members(program, &client, false);
    });
    program.finally(client, Scope::Exit, |program| {
        let lookups = program.system.network().lookups;
        assert_eq!(lookups, 1, "the lanes do not share a lookup");
    });
}

/// A read and a command take one lane each. The address may belong to another cluster by the time
/// that the second lane uses it.
fn binding(world: &World) {
    let (program, client) = Program::new(world, Past::Nothing, 2);
    if world.choose([false, true]) {
        program.system.network().nodes.push(Node::new(20));
        [1, 2].into_iter().for_each(|it| program.make_impatient(it));
    }
    program.caller(&client, "caller", blocking(1));
    program.caller(&client, "reader", |program, client| {
        program.read(&client, 2);
    });
    program.finally(client, Scope::Exit, |_| ());
}

fn admin(world: &World) {
    let other = world.choose(["blocking", "async", "close"]);
    let (program, client) = Program::new(world, Past::BlockingCall, 2);
    program.caller(&client, "operator", move |program, client| {
        list_members(program, &client, other == "close");
    });
    program.caller(&client, "caller", move |program, client| match other {
        "blocking" => program.call(&client, 1),
        "async" => program.finish(program.start(&client, 1)),
        _ => close_client(program, &client, false),
    });
    program.finally(client, Scope::Calls, assert_session_closed);
}

fn admin_future(world: &World) {
    let (threads, is_dropped) = world.choose([(2, false), (2, true), (0, false)]);
    let (program, client) = Program::new(world, Past::Nothing, threads);
    program.caller(&client, "operator", move |program, client| {
        // A model's thread must begin with a monitor, but this call begins with a new thread.
        client.monitor().disturb(&mut Outside::caller());
        let mut listed = client.members_async();
        if is_dropped {
            return drop(Pin::new(&mut listed).poll(&mut Context::from_waker(Waker::noop())));
        }
        match block_on(listed) {
            Ok((members, leader)) => assert_eq!((members.len(), leader), (1, Some(node::ID))),
            Err(ClientError::Closed) => program.world.reached(REFUSED),
            Err(ClientError::Thread(_)) if threads == 0 => program.world.reached(STARVED),
            Err(error) => panic!("an async membership call fails without a cause: {error}"),
        }
    });
    program.caller(&client, "closer", |program, client| {
        close_client(program, &client, false);
    });
    program.finally(client, Scope::Exit, assert_session_closed);
}

/// Loom cannot switch threads between taking a batch and checking its deadline, because no lock is
/// taken there. This model therefore does a thread's work itself, and lets time pass in between.
fn late_start(world: &World) {
    let (program, client) = Program::new(world, Past::BlockingCall, 0);
    program.make_impatient(1);
    program.caller(&client, "caller", |program, client| {
        program.read(&client, 2);
    });
    program.caller(&client, "task", |program, client| {
        let threads = client.manual_threads();
        let future = program.start(&client, 1);
        let job = threads.take_job().expect("the call is due");
        program.pass(DEADLINE);
        job.run();
        program.finish(future);
        assert!(!program.has_run(1), "a call is sent after its deadline");
    });
    program.finally(client, Scope::Exit, assert_session_closed);
}
