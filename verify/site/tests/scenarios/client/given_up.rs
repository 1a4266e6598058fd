//! Commands whose futures are dropped. [`World::audit`] checks that none of them runs after a
//! command that began after the drop.

use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use super::callers::{COMMAND, READ, World};
use super::{ALL, TIMEOUT};
use crate::ms;
use crate::testbed::{REMOTE, State, Testbed, listing};

const ROUND_TRIP: Duration = ms(20);

fn distant() -> World {
    World::remote(ROUND_TRIP, 1).warmed()
}

/// The network delivers the dropped command at the worst moment.
#[test]
fn a_dropped_command_does_not_run_after_a_later_one() {
    for is_warm in [false, true] {
        for has_earlier in [false, true] {
            for size in [0, 20_000] {
                for micros in [0, 500, 2500, 20_000] {
                    let mut world = if is_warm {
                        World::warm()
                    } else {
                        World::cold()
                    };
                    let first = world.calls.len();
                    world
                        .requests
                        .detains
                        .extend(first..=first + usize::from(has_earlier));
                    world.start_all(has_earlier.then_some(COMMAND));
                    let dropped = world.start(COMMAND.sized(size, 0));
                    world.run_for(Duration::from_micros(micros));
                    world.give_up(dropped);
                    let later = world.start(COMMAND);
                    world.run_for(ms(3000));
                    world.release();
                    world.expect_answers(&[later]);
                    world.finish();
                }
            }
        }
    }
}

#[test]
fn a_dropped_command_is_not_resent() {
    let mut world = World::warm();
    world.set_state(ALL, State::Hidden);
    let dropped = world.start(COMMAND);
    world.run_for(ms(100));
    world.give_up(dropped);
    world.run_for(ms(10));
    world.set_state(ALL, State::Runs);
    world.run_for(TIMEOUT);
    assert_eq!(world.appends(&[dropped]), [0]);
}

#[test]
fn callers_that_always_give_up_before_the_first_retry_still_find_a_new_leader() {
    let mut world = World::warm();
    world.depose(1, State::Silent);
    world.elect(2);
    let is_answered = (0..100).any(|_| {
        let call = world.start(COMMAND);
        world.run_for(ms(4));
        world.give_up(call);
        world.calls[call].result.is_some()
    });
    assert!(is_answered);
    world.finish();
}

/// The dropped command is small and lost, or is an unfinished upload itself.
#[test]
fn after_a_drop_later_commands_do_not_wait_for_an_upload() {
    for size in [0, 4 << 20] {
        let mut world = distant();
        let upload = world.start(COMMAND.sized(4 << 20, 0));
        world.run_for(ms(1));
        let dropped = world.start(COMMAND.sized(size, 0));
        world.requests.detains.insert(dropped);
        world.run_for(ms(5));
        world.give_up(dropped);
        let later = world.start(COMMAND);
        world.expect_answers(&[later]);
        assert!(
            world.latency(later) < 3 * ROUND_TRIP,
            "{:?}",
            world.latency(later)
        );
        assert!(world.calls[upload].result.is_none());
        world.expect_answers(&[upload]);
        world.finish();
    }
}

/// The dropped command has left in full, and acks arrive before its reply does.
#[test]
fn the_reply_to_a_dropped_large_command_frees_the_later_ones() {
    for wait in (10..120).step_by(10) {
        let mut world = distant();
        world.set_work(&[REMOTE[0]], ms(10));
        world.network.set_byte_time(Duration::from_nanos(200));
        let upload = world.start(COMMAND.sized(4 << 20, 0));
        world.run_for(ms(1));
        let dropped = world.start(COMMAND.sized(20_000, 0));
        world.run_for(ms(wait));
        world.give_up(dropped);
        let later = world.start(COMMAND);
        world.expect_answers(&[later]);
        let latency = world.latency(later);
        assert!(world.calls[upload].result.is_none(), "{wait}: {latency:?}");
    }
}

/// The first command is never answered, so `seen` cannot pass the dropped one.
#[test]
fn a_command_that_began_before_a_drop_does_not_wait() {
    let mut world = distant();
    let [_, dropped] = [(); 2].map(|()| {
        let call = world.start(COMMAND);
        world.requests.detains.insert(call);
        world.run_for(ms(15));
        call
    });
    let concurrent = world.start(COMMAND);
    world.give_up(dropped);
    let later = world.start(COMMAND);
    world.run_for(5 * ROUND_TRIP);
    assert_eq!(world.appends(&[concurrent, later]), [1, 0]);
    world.release();
    world.finish();
}

#[test]
fn dropping_one_command_in_a_hundred_at_most_doubles_the_p99_of_the_others() {
    let p99 = |drops: bool| {
        let (mut world, mut latencies) = (distant(), Vec::new());
        world.network.set_byte_time(Duration::from_nanos(200));
        let upload = world.start(COMMAND.sized(12 << 20, 0));
        world.start_all([COMMAND; 64]);
        let mut victims = Vec::new();
        while latencies.len() < 3000 {
            let until = victims.first().map_or(world.now() + TIMEOUT, |(_, at)| *at);
            let Some(call) = world.next_end(until) else {
                world.give_up(victims.remove(0).0);
                continue;
            };
            assert!(call != upload && world.error(call).is_none());
            latencies.push(world.latency(call));
            world.start(COMMAND);
            if drops && latencies.len() % 100 == 0 {
                let victim = world.start(COMMAND);
                let until = world.now() + ms(2);
                victims.push((victim, until));
            }
        }
        latencies.drain(..500);
        latencies.sort();
        latencies[latencies.len() * 99 / 100]
    };
    let (usual, with_drops) = (p99(false), p99(true));
    assert!(with_drops <= 2 * usual, "{usual:?}, {with_drops:?}");
}

/// One of the two listed servers is silent, so the choice of the cluster takes 300 ms.
#[test]
fn a_new_client_connects_although_its_callers_give_up_during_the_choice() {
    let mut world = World::new(Testbed::of(ALL, 1, listing(&[1, 2], TIMEOUT)));
    world.set_state(&[2], State::Silent);
    let is_answered = |_| {
        let call = world.start(COMMAND);
        world.run_for(ms(100));
        let is_answered = matches!(world.calls[call].result, Some(Ok(_)));
        world.give_up(call);
        is_answered
    };
    assert!((0..10).any(is_answered));
    world.audit().unwrap();
}

#[test]
fn a_watch_returns_the_answer_for_a_dropped_future_only_while_it_is_recent() {
    for (pause, is_resumed) in [(ms(500), true), (ms(1500), false)] {
        let mut world = distant();
        let read = world.start(READ);
        world.error(read);
        let mut watch = world.client.as_ref().unwrap().watch(READ.payload(read));
        let mut is_ready = || {
            let next = pin!(watch.next_async(TIMEOUT));
            next.poll(&mut Context::from_waker(Waker::noop()))
                .is_ready()
        };
        assert!(!is_ready());
        world.run_for(pause);
        assert_eq!(is_ready(), is_resumed);
    }
}
