//! Checks of ordinary programs: several monitors, timeouts, assertions and hash maps.

use std::collections::HashSet;
use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use biglock::lock::{Monitor, WaitState, promise};
use biglock::{Outside, Time};
use biglock_verify::user_checks::{Check, Scenario, Setup};

use crate::misused::{Slow, Sum};

/// Checks that must all pass: each either holds, or fails with the message that `finds` declares.
pub const JUDGED: &[Check] = &[
    Check::new("two-monitors", "", 2, |s| workers(s, || sum(s), 0)).finds("both are busy"),
    Check::new("own-monitors", "", 2, |s| {
        workers(s, || Monitor::new(Sum(0)).into(), 0)
    })
    .finds("both are busy"),
    Check::new("assertion", "", 2, |s| {
        both(s, |n| debug_assert!(n < 2, "two"))
    })
    .finds("two"),
    Check::new("overflow", "", 2, |s| both(s, |n| _ = black_box(1 - n))).finds("overflow"),
    Check::new("hash-order", "", 2, hash_order).finds("executions differ"),
    Check::new("large-frame", "", 2, |s| {
        both(s, |_| _ = black_box([0u8; 1 << 20]))
    }),
    Check::new("deadline", "", 2, |s| waits(s, None, false))
        .reaches(&["in time", "too late", "both"]),
    Check::new("before-the-stop", "", 2, |scenario| {
        workers(scenario, || sum(scenario), 4)
    })
    .finds("both are busy"),
    Check::new("reply", "", 2, reply).reaches(&["in time", "too late"]),
    Check::new("leadership", "", 1, |scenario| {
        let node = scenario.leader(Setup::default(), ());
        scenario.thread("ann", move |_| {
            let seen = node.wait_for_leader(SECOND).unwrap();
            assert!(node.wait_for_change(seen, Some(SECOND)).is_err());
        });
    }),
];

/// Checks whose printed output is examined by the tests in the `output` module.
pub const PRINTED: &[Check] = &[
    Check::new("crowd", "", 3, |s| _ = crowd(s)),
    Check::new("polls", "", 2, |s| waits(s, None, true)),
    Check::new("scripted", "", 2, |s| {
        waits(s, Some(Time::from_millis(1)), false)
    }),
    Check::new("recursion", "", 2, |s| {
        both(s, |_| _ = black_box([0u8; 9 << 20]))
    }),
    Check::new("prints", "", 2, |scenario| {
        let sum = sum(scenario);
        for (name, more) in [("ann", 1), ("bob", 2)] {
            let sum = sum.clone();
            scenario.thread(name, move |outside| {
                if sum.enter(outside, "add", |sum| std::mem::replace(&mut sum.0, more)) == 0 {
                    print!("{name} is first");
                    assert!(name == "ann", "the order is wrong");
                }
            });
        }
    }),
];

const SECOND: Duration = Duration::from_secs(1);

fn sum(scenario: &Scenario) -> Arc<Monitor<Sum>> {
    scenario.monitor(Sum(0), |sum| sum.0.to_string())
}

fn add(sum: &Monitor<Sum>, outside: &mut Outside) -> u64 {
    sum.enter(outside, "add", |sum| {
        sum.0 += 1;
        sum.0
    })
}

fn both(scenario: &Scenario, then: fn(u64)) {
    let sum = sum(scenario);
    for name in ["ann", "bob"] {
        let sum = sum.clone();
        scenario.thread(name, move |outside| then(add(&sum, outside)));
    }
}

/// Three threads with too many interleavings for a complete search.
pub fn crowd(scenario: &Scenario) -> Arc<Monitor<Sum>> {
    let sum = sum(scenario);
    for name in ["ann", "bob", "cy"] {
        let sum = sum.clone();
        scenario.thread(name, move |outside| {
            (0..6).for_each(|_| _ = add(&sum, outside))
        });
    }
    sum
}

fn workers(scenario: &Scenario, monitor: impl Fn() -> Arc<Monitor<Sum>>, timeouts: usize) {
    let busy = Arc::new(AtomicU64::new(0));
    for (name, timeouts) in [("ann", timeouts), ("bob", 0)] {
        let (start, own, busy) = (sum(scenario), monitor(), busy.clone());
        scenario.thread(name, move |outside| {
            add(&start, outside);
            own.enter(outside, "begin", |_| busy.fetch_add(1, Relaxed));
            own.enter(outside, "end", |_| busy.fetch_sub(1, Relaxed));
            for (_open, reply) in (0..timeouts).map(|_| promise::<()>()) {
                assert!(reply.wait_for(outside, SECOND).is_err());
            }
        });
    }
    scenario.invariant(move || assert!(busy.load(Relaxed) < 2, "both are busy"));
}

fn hash_order(scenario: &Scenario) {
    let sums = [(); 8].map(|()| sum(scenario));
    for name in ["ann", "bob"] {
        let any = HashSet::<usize>::from_iter(0..8).into_iter().next();
        let sum = sums[any.unwrap()].clone();
        scenario.thread(name, move |outside| _ = add(&sum, outside));
    }
}

/// Ann waits for Bob's increment with a one-second timeout, and retries after a timeout if
/// `repeats` is set. If `moves_to` is given, Bob first advances the clock to that time.
fn waits(scenario: &Scenario, moves_to: Option<Time>, repeats: bool) {
    let (there, sum) = (scenario.clone(), sum(scenario));
    let other = sum.clone();
    scenario.thread("bob", move |outside| {
        moves_to.inspect(|&to| there.pass_time(outside, to));
        add(&other, outside);
    });
    let there = scenario.clone();
    scenario.thread("ann", move |outside| {
        let mut has_come = || {
            sum.enter(outside, "wait", |section| {
                let end = section.now() + SECOND;
                section.wait_until((), "bob", |sum, now| match sum.0 {
                    0 if now < end => WaitState::NotBefore(Some(end)),
                    1 if now >= end => {
                        there.reached("both");
                        WaitState::Ready(true)
                    }
                    sum => WaitState::Ready(sum > 0),
                })
            })
        };
        while !has_come() {
            assert!(moves_to.is_none(), "a second has passed");
            if !repeats {
                return there.reached("too late");
            }
        }
        there.reached("in time");
    });
}

fn reply(scenario: &Scenario) {
    let (there, node) = (scenario.clone(), scenario.leader(Setup::default(), Slow));
    scenario.thread("ann", move |_| {
        let reply = node.propose("x").unwrap().wait_for(SECOND);
        there.reached(reply.map_or("too late", |_| "in time"));
    });
}
