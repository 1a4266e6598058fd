//! Races with a thread that cannot start, retires or panics.

use std::panic::{AssertUnwindSafe, catch_unwind};

use biglock::Time;
use biglock_udp::ClientError;

use super::program::{NO_THREAD, Past, Program, Scope};
use super::system::Fault;
use super::{CLOSE_IS_WOKEN, DOES_WITHOUT, assert_refuses, assert_session_closed, two_futures};
use crate::world::World;

pub(super) fn no_thread(world: &World) {
    let (program, client) = Program::new(world, Past::BlockingCall, world.choose([0, 1]));
    program.caller(&client, "task", two_futures);
    program.finally(client, Scope::Calls, |program| {
        if program.has_entered(NO_THREAD) && program.has_run(1) && program.has_run(2) {
            program.world.reached(DOES_WITHOUT);
        }
    });
}

pub(super) fn retire(world: &World) {
    let (program, client) = Program::new(world, Past::AsyncCall, 2);
    program.caller(&client, "time", |program, _client| {
        program.pass(Time::from_millis(5000))
    });
    program.caller(&client, "task", |program, client| {
        program.finish(program.start(&client, 1))
    });
    program.finally(client, Scope::Exit, assert_session_closed);
}

pub(super) fn panic(world: &World) {
    let (program, client) = Program::new(world, Past::AsyncCall, 2);
    program.system.network().fault = Some((1, Fault::Panic));
    program.expect_closing();
    program.caller(&client, "caller", |program, client| {
        let result = catch_unwind(AssertUnwindSafe(|| program.call(&client, 1)));
        assert!(result.is_err(), "the panic does not reach the caller");
        assert_refuses(program, &client);
        let closed = client.close();
        assert!(
            matches!(closed, Err(ClientError::Panicked)),
            "close hides a panic"
        );
    });
    program.caller(&client, "task", |_, client| {
        client.read_async(vec![2]).detach();
    });
    program.finally(client, Scope::Calls, |_| ());
}

/// The call panics, unless `close` comes first and refuses it.
pub(super) fn panic_during_close(world: &World) {
    let (program, client) = Program::new(world, Past::BlockingCall, 2);
    program.system.network().fault = Some((1, Fault::Panic));
    program.expect_closing();
    program.caller(&client, "caller", |program, client| {
        let _ = catch_unwind(AssertUnwindSafe(|| program.call(&client, 1)));
    });
    program.caller(&client, "closer", |program, client| {
        let is_reported = matches!(client.close(), Err(ClientError::Panicked));
        let has_panicked = program.has_entered("give up");
        assert_eq!(is_reported, has_panicked, "close is wrong about a panic");
    });
    program.finally(client, Scope::Calls, |program| {
        if program.has_entered("report a panic") {
            program.world.reached(CLOSE_IS_WOKEN);
        }
    });
}
