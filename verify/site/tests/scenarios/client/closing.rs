//! What `close` reports, and how long it takes.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use biglock_udp::ClientError;

use super::callers::{COMMAND, READ, World};
use super::{ALL, TIMEOUT};
use crate::ms;
use crate::testbed::State;

/// Closes the client within `time`, and checks that a second `close` gives the same report.
#[track_caller]
pub fn close_within(world: &mut World, time: Duration) -> Result<(), ClientError> {
    let [first, second] = [time, Duration::ZERO].map(|time| {
        let mut closed = world.close();
        world.run_for(time);
        match Pin::new(&mut closed).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending => panic!("close has not returned"),
        }
    });
    assert_eq!(format!("{first:?}"), format!("{second:?}"));
    first
}

#[test]
fn close_counts_the_detached_commands_that_have_failed_at_any_time() {
    for has_outage in [false, true] {
        let mut world = World::warm();
        world.detach(COMMAND.sized(17 << 20, 0));
        if has_outage {
            world.set_state(ALL, State::Hidden);
            world.detach(COMMAND.within(ms(300)));
            world.detach(READ.within(ms(300)));
            world.run_for(ms(1000));
            world.set_state(ALL, State::Runs);
        }
        world.detach(COMMAND);
        let Err(ClientError::DetachedFailed {
            count,
            first,
            may_have_run,
        }) = close_within(&mut world, ms(100))
        else {
            panic!("close hides a failure");
        };
        assert_eq!(
            (count, may_have_run),
            (1 + usize::from(has_outage), has_outage)
        );
        assert!(matches!(
            first.downcast_ref(),
            Some(ClientError::TooLarge { .. })
        ));
    }
}

#[test]
fn without_a_cluster_close_fails_only_if_a_command_could_still_run() {
    for past in ["answered", "dropped", "timed out", "dropped and passed"] {
        let mut world = World::warm();
        let call = world.start(COMMAND.within(ms(300)));
        world
            .requests
            .detains
            .extend((past != "answered").then_some(call));
        world.run_for(ms(if past == "timed out" { 400 } else { 10 }));
        world.give_up(call);
        if past == "dropped and passed" {
            world.start(COMMAND);
        }
        world.run_for(ms(1000));
        world.set_state(ALL, State::Silent);
        if matches!(past, "dropped" | "timed out") {
            let error = close_within(&mut world, TIMEOUT + ms(1)).unwrap_err();
            assert!(matches!(error, ClientError::SessionNotClosed(_)) && error.may_have_run());
        } else {
            close_within(&mut world, ms(1000)).unwrap();
        }
    }
}

#[test]
fn after_a_successful_close_a_dropped_command_cannot_run() {
    let mut world = World::warm();
    let call = world.start(COMMAND);
    world.requests.detains.insert(call);
    world.run_for(ms(10));
    world.give_up(call);
    close_within(&mut world, ms(1000)).unwrap();
    world.audit().unwrap();
    assert!(!world.ran().contains(&call));
}

#[test]
fn while_a_client_closes_a_short_timeout_of_one_call_costs_no_other_call() {
    let mut world = World::cold();
    world.set_state(ALL, State::Hidden);
    world.start(READ.within(ms(50)));
    let unawaited = Vec::from_iter((0..10).map(|_| world.detach(COMMAND)));
    world.after(ms(500), |bed| bed.set_state(ALL, State::Runs));
    close_within(&mut world, TIMEOUT).unwrap();
    assert_eq!(world.appends(&unawaited), [1; 10]);
}

#[test]
fn close_fails_if_a_new_client_cannot_send_its_only_call() {
    let mut world = World::cold();
    world.set_state(ALL, State::Hidden);
    world.detach(COMMAND);
    let error = close_within(&mut world, 2 * TIMEOUT).unwrap_err();
    assert!(matches!(error, ClientError::DetachedFailed { count: 1, .. }) && !error.may_have_run());
}
