//! A thread that does something every 100 ms until it is stopped.
//!
//! A leader sends heartbeats until its server is killed. The lecture recommends the simplest loop:
//! check a flag under the lock, send, sleep. If the server is killed during the sleep, the loop
//! notices at most 100 ms later, which is soon enough. A thread that must exit immediately waits on
//! a condition variable instead, so that the kill can wake it.
//!
//! Even a one-bit flag needs the lock. Otherwise the compiler may assume that no other thread
//! changes the flag, and read it only once, before the loop.

use std::time::Duration;

use biglock::Time;
use biglock::lock::Outside;

use super::{Chapter, Lesson, Lock, Sleep, State, Wait, Waste, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["wait", "ends"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-periodic-looks-once",
        "the flag is read only once, as a compiler may do without a lock, and the loop never ends",
        2,
        "? still waits for a change",
        |world| {
            start(world, checks_once, PERIOD);
        },
    )
    .lecture("Shared data is read and written under a lock, even if it is only a flag."),
    RULES.lesson(
        "course-periodic-looks-before",
        "the flag is checked under the lock before each heartbeat, and the loop ends within 100 ms",
        2,
        &["no heartbeat", "a heartbeat"],
        "course-periodic-looks-once",
        |world| {
            start(world, checks_before, PERIOD);
        },
    )
    .lecture("To do something periodically: check a flag, do it, sleep. No more is needed."),
    RULES.flawed(
        "course-periodic-sleeps-on",
        "the same loop where it must end at once: it sleeps for up to 100 ms after the kill",
        3,
        "waste: the loop ends late",
        |world| at_once(world, checks_before),
    )
    .lecture("If a loop must end at once, it must not sleep: a sleeping thread notices no kill."),
    RULES.lesson(
        "course-periodic",
        "the loop waits for the flag or the next heartbeat, and the kill ends it at once",
        3,
        &["the next heartbeat", "no heartbeat", "a heartbeat"],
        "course-periodic-sleeps-on",
        |world| at_once(world, checks_while_waiting),
    )
    .lecture("A thread that must notice a change at once waits on a condition variable."),
];

const PERIOD: Duration = Duration::from_millis(100);

#[derive(Clone, PartialEq, Default)]
struct Server {
    is_killed: bool,
    /// When the server was killed. Used only by the model, to measure how late the loop ends.
    killed_at: Time,
}

impl State for Server {
    fn show(&self) -> String {
        String::from(if self.is_killed { "killed" } else { "alive" })
    }
}

/// Sends heartbeats until the server is killed. Returns how many were sent.
type Heartbeats = fn(&Lock<Server>, &mut Outside) -> u8;

fn checks_once(server: &Lock<Server>, outside: &mut Outside) -> u8 {
    let mut sent = 0;
    if server.enter(outside, "check the flag", |server| server.is_killed) {
        return sent;
    }
    loop {
        send_heartbeat(outside, &mut sent);
        server.sleep(outside, PERIOD);
    }
}

fn checks_before(server: &Lock<Server>, outside: &mut Outside) -> u8 {
    let mut sent = 0;
    while !server.enter(outside, "check the flag", |server| server.is_killed) {
        send_heartbeat(outside, &mut sent);
        server.sleep(outside, PERIOD);
    }
    sent
}

fn checks_while_waiting(server: &Lock<Server>, outside: &mut Outside) -> u8 {
    let mut sent = 0;
    let mut next = Time::ZERO;
    loop {
        let is_killed = server.enter(outside, "wait", |server| {
            server.wait_until_time("the next heartbeat", next, |server| server.is_killed);
            server.is_killed
        });
        if is_killed {
            return sent;
        }
        send_heartbeat(outside, &mut sent);
        next = next + PERIOD;
    }
}

/// Simulates a slow network send. The `Outside` token proves that the caller holds no lock.
fn send_heartbeat(_: &Outside, sent: &mut u8) {
    *sent += 1;
}

/// Starts the heartbeat loop `run`, and a thread that kills the server at an arbitrary moment. The
/// loop is reported as wasteful unless it ends within `allowed` of the kill.
fn start(world: &World, run: Heartbeats, allowed: Duration) -> Lock<Server> {
    let waste = Waste::search(world);
    let server = lock(world, "server", Server::default());
    let killed = server.clone();
    world.thread("killer", move |outside| {
        killed.enter(outside, "kill", |server| {
            server.is_killed = true;
            server.killed_at = server.time();
        });
    });
    let (there, own) = (world.clone(), server.clone());
    world.thread("heartbeats", move |outside| {
        let sent = run(&own, outside);
        // This critical section is the model's assertion, not part of the example program.
        own.enter(outside, "end", |server| {
            let is_late = server.time() > server.killed_at + allowed;
            waste.check(is_late, "the loop ends late");
        });
        there.reached(match sent {
            0 => "no heartbeat",
            _ => "a heartbeat",
        });
    });
    server
}

/// Runs the heartbeat loop `run`, and requires it to end as soon as the server is killed.
fn at_once(world: &World, run: Heartbeats) {
    let server = start(world, run, Duration::ZERO);
    world.thread("time", move |outside| {
        // Do not advance the clock after the kill, so that any delay measured from then on comes
        // from the heartbeat loop's own sleep.
        server.enter(outside, "let time pass", |server| {
            if !server.is_killed {
                server.pass(PERIOD);
            }
        });
    });
}
