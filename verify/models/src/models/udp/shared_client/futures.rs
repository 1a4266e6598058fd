//! Races of futures that are dropped or detached.

use biglock_udp::{Client, ClientError};

use super::program::{Past, Program, REFUSED, Scope};
use super::system::Fault;
use super::{
    ALREADY_SENT, CANCELLED, DROPPED_IN_FLIGHT, OTHER_CALL_RUNS, assert_session_closed, blocking,
};
use crate::world::World;

pub(super) fn dropped_future(world: &World, has_rival: bool) {
    let (program, client) = Program::new(world, Past::AsyncCall, 2);
    if has_rival {
        program.caller(&client, "caller", blocking(1));
    }
    program.caller(&client, "task", move |program, client| {
        program.give_up(program.start(&client, 2));
    });
    program.finally(client, Scope::Exit, move |program| {
        let goal = if program.has_run(2) {
            ALREADY_SENT
        } else {
            CANCELLED
        };
        program.world.reached(goal);
        assert_session_closed(program);
    });
}

/// The future of command 2 is dropped, and its request reaches the node only after command 3.
/// Command 1 may share its batch, or be pending on another lane.
pub(super) fn dropped_late(world: &World) {
    let past = world.choose([Past::AsyncCall, Past::Nothing]);
    let (program, client) = Program::new(world, past, 2);
    program.system.network().fault = Some((2, Fault::HeldUntil(3)));
    program.caller(&client, "caller", blocking(1));
    program.caller(&client, "task", |program, client| {
        program.give_up(program.start(&client, 2));
        if program.system.network().sent.contains(&2) && !program.has_run(2) {
            program.world.reached(DROPPED_IN_FLIGHT);
        }
        program.call(&client, 3);
    });
    program.finally(client, Scope::Exit, assert_session_closed);
}

/// The first `close` races with `detach`. The second one follows it, and so must know the outcome.
pub(super) fn detach(world: &World) {
    let (program, client) = Program::new(world, Past::BlockingCall, 2);
    let close = |program: &Program, client: &Client| match client.close() {
        Ok(()) => true,
        Err(ClientError::DetachedFailed {
            count: 1,
            may_have_run: false,
            ..
        }) => {
            assert!(!program.has_run(1), "close denies a command that has run");
            false
        }
        Err(error) => panic!("close fails without a cause: {error}"),
    };
    program.caller(&client, "closer", move |program, client| {
        close(program, &client);
    });
    program.caller(&client, "task", move |program, client| {
        program.detach(&client, 1);
        if close(program, &client) {
            assert!(program.has_run(1), "close hides a lost command");
            program.world.reached(OTHER_CALL_RUNS);
        } else {
            program.world.reached(REFUSED);
        }
    });
    program.finally(client, Scope::Exit, assert_session_closed);
}
