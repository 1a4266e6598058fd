//! Models of `Monitor` (a mutex with condition variables) and of the oneshot channel. They include
//! waits in which a thread spins briefly before it sleeps.
//!
//! No shutdown or fallback timeout rescues a waiting thread here, so a lost wake-up shows up as a
//! deadlock.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use biglock::lock::sync::set_spinning;
use biglock::lock::{Guarded, Monitor, Section, WaitState, promise};
use biglock::{Outside, Time};

use super::replies::block_on;
use crate::harness::{Model, Topic};
use crate::world::{NodeSpec, World};

const LOCK: Model = Model::about(Topic::Lock, &["wake-up"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "lock-turns",
        property: "threads that change the state and wait in one section wake each other",
        threads: 3,
        goals: &["its turn"],
        body: |world| turns(world, 3),
        ..LOCK
    },
    Model {
        name: "lock-spinning-turns",
        property: "two threads that spin before they sleep miss no broadcast of each other",
        threads: 2,
        goals: &["its turn"],
        body: |world| {
            set_spinning(true);
            turns(world, 2);
        },
        ..LOCK
    },
    Model {
        name: "lock-panic",
        property: "a section that panics gives up, releases the lock and wakes every thread",
        threads: 3,
        goals: &["its turn"],
        body: panics,
        ..LOCK
    },
    Model {
        name: "lock-timers",
        property: "each sleeper wakes at its own time, also if its deadline moves closer",
        threads: 3,
        goals: &["its deadline"],
        body: timers,
        ..LOCK
    },
    Model {
        name: "lock-spinning-apply",
        property: "a leader's apply thread, which spins first, notices a commit at any moment",
        threads: 3,
        goals: &["committed entries"],
        body: spinning_apply,
        ..LOCK
    },
    Model {
        name: "lock-spinning-reply",
        property: "a caller gets its reply, however it has polled, timed out or spun before",
        threads: 2,
        goals: &["at the first attempt", "at the second attempt", "woken"],
        body: spinning_reply,
        ..LOCK
    },
];

/// The value of `Shared::turn` after a critical section has panicked.
const GIVEN_UP: u8 = u8::MAX;

struct Shared {
    turn: u8,
    deadline: Option<Time>,
}

impl Guarded for Shared {
    type Digest = u8;
    type Audience = u8;
    const AUDIENCES: &'static [u8] = &[0, 1];

    fn digest(&self) -> u8 {
        self.turn
    }

    fn alarm(&self, _: u8) -> Option<Time> {
        self.deadline
    }

    fn is_due_soon(&self, _: u8) -> bool {
        true
    }

    fn check(&self, _: &u8) -> Result<(), String> {
        Ok(())
    }

    fn give_up(&mut self, section: &'static str) {
        assert!(
            section == "panic",
            "the monitor gives up after the section {section}"
        );
        self.turn = GIVEN_UP;
    }
}

fn monitor(world: &World) -> Arc<Monitor<Shared>> {
    let show = |shared: &Shared| format!("turn {}, deadline {:?}", shared.turn, shared.deadline);
    world.monitor(
        Shared {
            turn: 0,
            deadline: None,
        },
        show,
    )
}

fn await_turn(section: &mut Section<'_, Shared>, kind: u8, turn: u8) {
    section.wait_checked(kind, "its turn", move |shared, _| {
        if shared.turn == turn {
            WaitState::Ready(())
        } else {
            WaitState::NotBefore(None)
        }
    });
    assert_eq!(
        section.turn, turn,
        "a wait ends while its predicate is false"
    );
}

/// Each thread waits for the shared `turn` field to reach a given value, and then sets the next
/// value. The field takes the values 0, 1, 0 and 2, in that order.
fn turns(world: &World, count: usize) {
    let (monitor, other) = (monitor(world), world.choose([0, 1]));
    let threads: [(_, _, &[(u8, u8)]); 3] = [
        ("first", 0, &[(0, 1), (0, 2)]),
        ("second", 0, &[(1, 0)]),
        ("third", other, &[(2, 2)]),
    ];
    for (name, kind, moves) in threads.into_iter().take(count) {
        let monitor = monitor.clone();
        world.thread(name, move |outside| {
            monitor.enter(outside, "take turns", |section| {
                for &(own, next) in moves {
                    await_turn(section, kind, own);
                    section.turn = next;
                }
            });
        });
    }
}

/// One thread panics in a critical section, either immediately or after a wait. Two other threads
/// wait on the same monitor, and the panic must wake both.
fn panics(world: &World) {
    let (monitor, waits) = (monitor(world), world.choose([false, true]));
    for (name, kind) in [("first", 0), ("second", 1)] {
        let monitor = monitor.clone();
        world.thread(name, move |outside| {
            monitor.enter(outside, "wait", |section| {
                section.turn = section.turn.max(1);
                await_turn(section, kind, GIVEN_UP);
            });
        });
    }
    world.thread("third", move |outside| {
        panic_in_section(&monitor, outside, |section| {
            if waits {
                await_turn(section, 0, 1);
            }
        });
    });
}

/// Enters a critical section, runs `before`, and panics. Asserts that the panic reaches the caller.
pub(crate) fn panic_in_section<S: Guarded>(
    monitor: &Monitor<S>,
    outside: &mut Outside,
    before: impl FnOnce(&mut Section<'_, S>),
) {
    let ended = catch_unwind(AssertUnwindSafe(|| {
        monitor.enter(outside, "panic", |section| {
            before(section);
            // The harness's panic hook would report a failure and end the search. Unlike `panic!`,
            // `resume_unwind` does not run the hook.
            resume_unwind(Box::new("on purpose"))
        })
    }));
    assert!(ended.is_err(), "a panic does not reach the caller");
}

fn timers(world: &World) {
    let (monitor, other) = (monitor(world), world.choose([0, 1]));
    let [early, moved, late] = [10, 20, 30].map(Time::from_millis);
    for (name, kind, own) in [("early", 0, early), ("late", other, late)] {
        let monitor = monitor.clone();
        world.thread(name, move |outside| {
            monitor.enter(outside, "sleep", |section| {
                section.wait_checked(kind, "its deadline", move |shared, now| {
                    match shared.deadline.unwrap_or(own).min(own) {
                        deadline if deadline <= now => WaitState::Ready(()),
                        deadline => WaitState::NotBefore(Some(deadline)),
                    }
                });
                assert_eq!(
                    section.now(),
                    monitor.clock().now(),
                    "a section has the current time"
                );
            });
            // The "late" thread's deadline has moved to 20 ms, and only this line advances the
            // clock that far. So the model deadlocks unless the "early" thread wakes at 10 ms and
            // gets here.
            monitor.tick(outside, moved);
        });
    }
    world.thread("time", move |outside| {
        monitor.enter(outside, "move the deadline", |section| {
            section.deadline = Some(moved)
        });
        monitor.tick(outside, early);
    });
}

fn spinning_apply(world: &World) {
    set_spinning(true);
    let node = world.leader(NodeSpec::new(1, 3).instant_disk(), 1);
    let replies = [2, 3].map(|follower| world.acknowledged(follower, 1, 1, 1));
    world.receive(&node, "receiver", replies);
    world.disturb(&node, 1);
    world.thread_with(&node, "apply", |_, node, outside| {
        node.apply_iteration(outside).expect("it runs");
        assert_eq!(node.status(outside).applied_index, 1, "the first entry");
    });
}

fn spinning_reply(world: &World) {
    set_spinning(true);
    let reply = world.choose([Some(1), None]);
    let first = world.choose(["nothing", "poll", "timeout"]);
    let second = world.choose(["wait", "wait with a timeout", "await"]);
    let (monitor, (promise, mut awaited)) = (monitor(world), promise::<u64>());
    let (there, started) = (world.clone(), monitor.clone());
    world.thread("caller", move |outside| {
        started.enter(outside, "start", |_| ());
        let attempt = match first {
            "poll" => match Pin::new(&mut awaited).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(got) => Ok(got),
                Poll::Pending => Err(awaited),
            },
            "timeout" => awaited.wait_for(outside, Duration::ZERO),
            _ => Err(awaited),
        };
        there.reached(if attempt.is_ok() {
            "at the first attempt"
        } else {
            "at the second attempt"
        });
        let got = attempt.unwrap_or_else(|awaited| match second {
            "wait" => awaited.wait(outside),
            "await" => block_on(&there, awaited),
            _ => awaited
                .wait_for(outside, Duration::MAX)
                .expect("the timeout has not passed"),
        });
        assert_eq!(got, reply, "the caller gets the reply");
    });
    world.thread("keeper", move |outside| {
        monitor.enter(outside, "start", |_| ());
        if let Some(reply) = reply {
            promise.fulfill(outside, reply);
        }
    });
}
