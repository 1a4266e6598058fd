//! Models of a watch on the client: its polls, its rests and the listener. The clock stands still
//! unless a model moves it, so a wait that has lost its notice is a deadlock.

use std::sync::{Arc, Mutex};
use std::task::Wake;
use std::time::Duration;

use biglock::Time;
use biglock_udp::ClientError;

use super::program::{NO_THREAD, Past, Program, REFUSED, Scope};
use super::system::Signal;
use super::{SHARED, bounded, close_client};
use crate::checker;
use crate::harness::{Model, locked};
use crate::models::udp::CHECKED;
use crate::world::{Task, World};

pub(crate) const MODELS: &[Model] = &[
    Model {
        name: "shared-client-watch",
        property: "a watch gets a change, whether that races with a poll, a notice or the listener",
        threads: 1,
        goals: &[CHECKED, NOTICED, LISTENS],
        body: |world| {
            let world = bounded(world);
            watch(
                world,
                world.choose([Event::Change, Event::PollAndChange]),
                3,
            );
        },
        ..SHARED
    },
    Model {
        name: "shared-client-watch-end",
        property: "a watch's wait ends at its timeout or with close, even with only one thread",
        threads: 1,
        goals: &[CHECKED, REFUSED, LISTENS, ONE_THREAD],
        body: |world| {
            let world = bounded(world);
            let event = world.choose([Event::Timeout, Event::Close]);
            watch(world, event, world.choose([3, 1]));
        },
        ..SHARED
    },
];

const NOTICED: &str = "the node sends a notice";
const LISTENS: &str = "a thread becomes the listener";
const ONE_THREAD: &str = "the listener gives up its thread";

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_millis(1500);

/// What happens while the watch waits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Event {
    Change,
    /// The watch rests and has its listener before the race, in which its next poll becomes due.
    PollAndChange,
    Timeout,
    Close,
}

fn watch(world: &World, event: Event, threads: usize) {
    let (program, client) = Program::new(world, Past::AsyncCall, threads);
    let mut watch = client.watch(vec![1]);
    let first = watch.next(TIMEOUT).expect("the node answers");
    let (result, ended) = (Arc::new(Mutex::new(None)), Arc::new(Signal::default()));
    let (slot, signal) = (result.clone(), ended.clone());
    let task = Task::new(async move {
        let next = watch.next_async(TIMEOUT).await;
        drop(watch);
        *locked(&slot) = Some(next);
        signal.raise();
    });
    if event == Event::PollAndChange {
        task.wake_by_ref();
        // The client's threads wake each other a few times before all of them sleep.
        (0..10).for_each(|_| checker::yield_now());
    }
    program.caller(&client, "task", move |program, client| {
        if event == Event::PollAndChange {
            program.pass(Time::ZERO + POLL_INTERVAL);
        } else {
            task.wake();
        }
        match event {
            Event::Timeout => program.pass(Time::ZERO + TIMEOUT),
            Event::Close => close_client(program, &client, false),
            _ => (program.system).change_answers(|| program.world.reached(NOTICED)),
        }
        ended.wait();
        match (event, locked(&result).take().expect("the wait has ended")) {
            (Event::Change | Event::PollAndChange, Ok(Some(answer))) => {
                assert_ne!(Some(answer), first)
            }
            (Event::Timeout, Ok(None)) => {}
            (Event::Close, Err(ClientError::Closed)) => program.world.reached(REFUSED),
            (_, other) => panic!("a watch ends with {other:?}"),
        }
    });
    program.finally(client, Scope::Calls, move |program| {
        if program.has_entered("stop listening") {
            let is_starved = threads == 1 && program.has_entered(NO_THREAD);
            (program.world).reached(if is_starved { ONE_THREAD } else { LISTENS });
        }
    });
}
