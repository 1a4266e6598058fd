//! Which threads the monitor wakes: the audience that can observe a difference, threads that would
//! sleep too long, and those whose time has come.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use biglock::lock::{Guarded, Monitor, WaitState};
use biglock::{Clock, Outside, Time};
use biglock_doubles::watchdog;

/// How long a test waits for an event before it fails.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Two numbers, with an audience each. For the second audience, time alone may change something.
#[derive(Default)]
struct Two {
    left: u64,
    right: u64,
    alarm: Option<Time>,
    /// The step of the test. No audience observes it.
    round: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Side {
    Left,
    Right,
}

impl Guarded for Two {
    type Digest = (u64, u64);
    type Audience = Side;
    const AUDIENCES: &'static [Side] = &[Side::Left, Side::Right];

    fn digest(&self) -> (u64, u64) {
        (self.left, self.right)
    }

    fn concerns(side: Side, before: &(u64, u64), now: &(u64, u64)) -> bool {
        match side {
            Side::Left => before.0 != now.0,
            Side::Right => before.1 != now.1,
        }
    }

    fn alarm(&self, side: Side) -> Option<Time> {
        self.alarm.filter(|_| side == Side::Right)
    }

    fn check(&self, _: &(u64, u64)) -> Result<(), String> {
        Ok(())
    }

    fn give_up(&mut self, _: &'static str) {}
}

/// A thread checked its predicate, in this round.
type Checked = (Side, u64);

/// A thread that checks its predicate whenever it wakes. The predicate is false until round 9.
fn sleeper(monitor: &Arc<Monitor<Two>>, checks: &Sender<Checked>, side: Side, until: Option<Time>) {
    let (monitor, checks) = (monitor.clone(), checks.clone());
    let sleep = move || {
        monitor.enter(&mut Outside::claim("sleeper"), "wait", |section| {
            section.wait_until(side, "round 9", |two, _| {
                let _ = checks.send((side, two.round));
                if two.round == 9 {
                    WaitState::Ready(())
                } else {
                    // Like every waiting thread, it sleeps no longer than the alarm of its
                    // audience.
                    let alarm = two.alarm.filter(|_| side == Side::Right);
                    WaitState::NotBefore(until.into_iter().chain(alarm).min())
                }
            });
        });
    };
    thread::Builder::new().spawn(sleep).expect("a thread");
}

/// Checks which threads `act` wakes, while one thread of each side sleeps until `until` at the
/// latest.
fn wakes(expected: &[Side], until: Option<Time>, act: impl FnOnce(&Monitor<Two>, &mut Outside)) {
    wakes_of(&[Side::Left, Side::Right], expected, until, act);
}

/// Checks which of the threads `asleep` are woken by `act`. Waits for the `expected` ones, and
/// fails if another one wakes.
fn wakes_of(
    asleep: &[Side],
    expected: &[Side],
    until: Option<Time>,
    act: impl FnOnce(&Monitor<Two>, &mut Outside),
) {
    let (sender, checks) = channel();
    let monitor = watchdog::monitor(Monitor::with_clock(Two::default(), Clock::manual()));
    for &side in asleep {
        sleeper(&monitor, &sender, side, until);
        assert_eq!(checks.recv_timeout(TIMEOUT), Ok((side, 0)));
    }
    let mut outside = Outside::claim("test");
    // All threads sleep when this one has the lock.
    monitor.enter(&mut outside, "begin", |two| two.round = 1);
    act(&monitor, &mut outside);
    let mut woken = Vec::new();
    while woken.len() < expected.len() {
        woken.push(next_check(&checks, 1));
    }
    monitor.enter(&mut outside, "end", |two| two.round = 9);
    monitor.disturb(&mut outside);
    for _ in asleep {
        next_check(&checks, 9);
    }
    let same = woken.len() == expected.len() && expected.iter().all(|side| woken.contains(side));
    assert!(same, "{woken:?} were woken, and not {expected:?}");
}

fn next_check(checks: &Receiver<Checked>, round: u64) -> Side {
    let (side, when) = checks.recv_timeout(TIMEOUT).expect("a thread wakes");
    assert_eq!(when, round, "{side:?} was woken too");
    side
}

#[test]
fn the_audience_that_can_see_a_difference_is_woken() {
    let enter = |monitor: &Monitor<Two>, outside: &mut Outside, by: (u64, u64)| {
        monitor.enter(outside, "act", |two| {
            two.left += by.0;
            two.right += by.1;
        });
    };
    wakes(&[], None, |monitor, outside| {
        enter(monitor, outside, (0, 0))
    });
    wakes(&[Side::Left], None, |monitor, outside| {
        enter(monitor, outside, (1, 0))
    });
    wakes(&[Side::Right], None, |monitor, outside| {
        enter(monitor, outside, (0, 1))
    });
    wakes(&[Side::Left, Side::Right], None, |monitor, outside| {
        enter(monitor, outside, (1, 1))
    });
}

#[test]
fn a_thread_that_would_sleep_too_long_is_woken() {
    let alarm = |at: u64| {
        move |monitor: &Monitor<Two>, outside: &mut Outside| {
            monitor.enter(outside, "act", |two| {
                two.alarm = Some(Time::from_millis(at))
            });
        }
    };
    let until = Some(Time::from_millis(10));
    wakes(&[Side::Right], until, alarm(9));
    wakes(&[], until, alarm(10));
    wakes(&[], until, alarm(11));
    wakes(&[Side::Right], None, alarm(11));
    wakes_of(&[Side::Right], &[Side::Right], None, alarm(11));
    wakes_of(&[Side::Left], &[], None, alarm(11));
}

#[test]
fn the_clock_wakes_threads_whose_time_has_come() {
    let tick = |to: u64| {
        move |monitor: &Monitor<Two>, outside: &mut Outside| {
            monitor.tick(outside, Time::from_millis(to))
        }
    };
    let until = Some(Time::from_millis(10));
    wakes(&[], until, tick(9));
    wakes(&[Side::Left, Side::Right], until, tick(10));
    wakes(&[Side::Left, Side::Right], until, tick(99));
    wakes(&[], None, tick(99));
}

#[test]
fn disturb_wakes_every_audience() {
    wakes(&[Side::Left, Side::Right], None, |monitor, outside| {
        monitor.disturb(outside)
    });
}

/// A section that panics wakes every thread, whatever it waits for.
#[test]
fn a_panic_wakes_every_audience() {
    wakes(&[Side::Left, Side::Right], None, |monitor, outside| {
        let act = || monitor.enter(outside, "act", |_| panic!("on purpose"));
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(act));
        assert!(panic.is_err());
    });
}

/// The alarm and the predicate are in two places. A thread that would sleep past the alarm of its
/// own audience shows that they differ.
#[test]
#[should_panic(expected = "would sleep past")]
fn sleeping_past_the_alarm_panics() {
    let monitor = watchdog::monitor(Monitor::with_clock(Two::default(), Clock::manual()));
    monitor.enter(&mut Outside::claim("sleeper"), "wait", |two| {
        two.alarm = Some(Time::from_millis(9));
        let late = Some(Time::from_millis(10));
        two.wait_until(Side::Right, "too long", |_, _| {
            WaitState::<()>::NotBefore(late)
        });
    });
}

/// A section that waits counts as two. Later changes are compared with the state at the wake-up, so
/// reverting a change wakes threads too.
#[test]
fn a_change_back_after_a_wait_is_a_change() {
    let monitor = watchdog::monitor(Monitor::with_clock(Two::default(), Clock::manual()));
    let (checked, checks) = channel();
    let (checked_too, woken) = (checked.clone(), monitor.clone());
    let change_back = move || {
        woken.enter(&mut Outside::claim("changer"), "change back", |section| {
            section.wait_until(Side::Left, "a sign", |two, _| {
                let _ = checked_too.send("changer");
                match two.left {
                    0 => WaitState::NotBefore(None),
                    _ => WaitState::Ready(()),
                }
            });
            section.right = 0;
        });
    };
    thread::Builder::new().spawn(change_back).expect("a thread");
    assert_eq!(checks.recv_timeout(TIMEOUT), Ok("changer"));
    let mut outside = Outside::claim("test");
    monitor.enter(&mut outside, "change", |two| two.right = 1);
    let sleeper = monitor.clone();
    let wait = move || {
        sleeper.enter(&mut Outside::claim("sleeper"), "wait", |section| {
            section.wait_until(Side::Right, "the change back", |two, _| {
                let _ = checked.send(if two.right == 0 { "woken" } else { "sleeper" });
                match two.right {
                    0 => WaitState::Ready(()),
                    _ => WaitState::NotBefore(None),
                }
            });
        });
    };
    thread::Builder::new().spawn(wait).expect("a thread");
    assert_eq!(checks.recv_timeout(TIMEOUT), Ok("sleeper"));
    monitor.enter(&mut outside, "give the sign", |two| two.left = 1);
    assert_eq!(checks.recv_timeout(TIMEOUT), Ok("changer"));
    assert_eq!(
        checks.recv_timeout(TIMEOUT),
        Ok("woken"),
        "a thread wakes when a change is reverted"
    );
}

/// No audience observes the round, and the left one has no alarm. So neither change broadcasts.
#[test]
#[cfg(debug_assertions)]
fn a_lost_wake_up_fails_in_the_section_that_loses_it() {
    let changes: [fn(&mut Two); 2] = [
        |two| two.round = 9,
        |two| two.alarm = Some(Time::from_millis(5)),
    ];
    for change in changes {
        let monitor = watchdog::monitor(Monitor::with_clock(Two::default(), Clock::manual()));
        let (own, (entered, has_entered)) = (monitor.clone(), channel());
        let timeout = Time::from_millis(10);
        let sleep = move || {
            own.enter(&mut Outside::claim("sleeper"), "wait", |section| {
                entered.send(()).expect("the test waits");
                section.wait_checked(Side::Left, "round 9", move |two, now| {
                    let by = two.alarm.unwrap_or(timeout);
                    if two.round == 9 || by <= now {
                        WaitState::Ready(())
                    } else {
                        WaitState::NotBefore(Some(by))
                    }
                });
            });
        };
        let sleeper = thread::Builder::new().spawn(sleep).expect("a thread");
        has_entered.recv().expect("it sleeps when the lock is free");
        let outside = &mut Outside::claim("test");
        monitor.enter(outside, "change another value", |two| two.round = 1);
        let section = || monitor.enter(outside, "lose it", |two| change(two));
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(section)).unwrap_err();
        let message: &String = panic.downcast_ref().expect("a message");
        assert!(
            message.starts_with("lost wake-up: sleeper still waits for round 9"),
            "{message}"
        );
        monitor.tick(outside, timeout);
        sleeper.join().expect("it ends");
    }
}
