//! Waiting for a timer while the lock is held.
//!
//! A simple way to avoid data races is for each thread to hold the server's lock from start to
//! finish. That fails for a thread that waits. Here one thread of a candidate waits for the
//! election timeout, and a second thread runs the timer. The first keeps the lock while it waits,
//! so the second can never start and signal the timeout.

use biglock::lock::Outside;

use super::channel::Channel;
use super::{Chapter, Lesson, Lock, State, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["lock-4"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-timer-locked",
        "a thread waits for a timer and keeps the lock, which the timer's own thread needs",
        2,
        "? wants server: handle the timer",
        |world| start(world, with_the_lock),
    )
    .lecture("If every thread holds the lock from start to end, one that waits stops all others."),
    RULES.lesson(
        "course-timer",
        "a thread releases the lock before it waits for a timer, and acquires it again afterwards",
        2,
        &["an item"],
        "course-timer-locked",
        |world| start(world, without_the_lock),
    )
    .lecture("Release the lock before anything that waits: a timer, a sleep, a channel or a call."),
];

#[derive(Clone, PartialEq, Default)]
struct Server {
    term: u8,
    timeouts: u8,
}

impl State for Server {
    fn show(&self) -> String {
        format!("term {}, {} timeouts", self.term, self.timeouts)
    }
}

/// Starts an election, waits for the timeout, and starts the next one.
type Campaign = fn(&Lock<Server>, &Channel<&'static str>, &mut Outside);

/// The flawed version, which waits while holding its lock. The compiler normally prevents this,
/// because `enter` borrows the thread's `Outside` token, which `receive` also needs. So this
/// function has to cheat by claiming a second token.
fn with_the_lock(server: &Lock<Server>, timer: &Channel<&'static str>, outside: &mut Outside) {
    let thread = outside.thread();
    server.enter(outside, "campaign twice", |server| {
        server.term += 1;
        timer.receive(&mut Outside::claim(thread));
        server.term += 1;
    });
}

fn without_the_lock(server: &Lock<Server>, timer: &Channel<&'static str>, outside: &mut Outside) {
    server.enter(outside, "campaign", |server| server.term += 1);
    timer.receive(outside);
    server.enter(outside, "campaign again", |server| server.term += 1);
}

fn start(world: &World, campaign: Campaign) {
    let server = lock(world, "server", Server::default());
    let timer = Channel::new(world, "timer", 1);
    let (own, fires) = (server.clone(), timer.clone());
    world.thread("candidate", move |outside| campaign(&own, &timer, outside));
    world.thread("timer", move |outside| {
        server.enter(outside, "handle the timer", |server| server.timeouts += 1);
        fires.send(outside, "timeout");
    });
}
