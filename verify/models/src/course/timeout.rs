//! Waiting for a reply, but not too long.
//!
//! A client sends a request to a server that may have crashed, and waits for either the reply or a
//! timeout. The reply can still arrive after the timeout, when no thread is receiving. The reply
//! channel therefore needs a buffer, or the sending thread would block forever and leak.

use biglock::lock::Outside;

use super::channel::Channel;
use super::{Chapter, Lesson, State, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["ends"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES
        .flawed(
            "course-timeout-none",
            "a client waits only for the reply, and for ever if the server has crashed",
            3,
            "? still waits for an item",
            |world| request(world, 1, without_timer),
        )
        .lecture("A receive from a channel has no time limit of its own."),
    RULES
        .flawed(
            "course-timeout-unbuffered",
            "a reply comes after the timeout, and its sender waits for ever for a receiver",
            3,
            "? still waits for a receiver",
            |world| request(world, 0, with_timer),
        )
        .lecture("A sender whose receiver has given up is never woken, and its thread leaks."),
    RULES
        .lesson(
            "course-timeout",
            "a client waits for the reply or a timer, and a late reply stays in the channel",
            3,
            &["a reply", "too slow"],
            "course-timeout-unbuffered",
            |world| request(world, 1, with_timer),
        )
        .lecture("Select with a timer limits the wait; a buffered channel lets a late sender end."),
];

type Words = Channel<&'static str>;

/// Waits for the reply, and possibly for the timer. Returns the message that arrives first.
type Await = fn(&mut Outside, replies: &Words, timer: &Words) -> Option<&'static str>;

fn without_timer(outside: &mut Outside, replies: &Words, _: &Words) -> Option<&'static str> {
    replies.receive(outside)
}

fn with_timer(outside: &mut Outside, replies: &Words, timer: &Words) -> Option<&'static str> {
    Channel::select(outside, [replies, timer]).1
}

#[derive(Clone, PartialEq)]
struct Server {
    has_crashed: bool,
}

impl State for Server {
    fn show(&self) -> String {
        String::from(if self.has_crashed { "crashed" } else { "runs" })
    }
}

fn request(world: &World, capacity: usize, wait: Await) {
    let has_crashed = world.choose([false, true]);
    let server = lock(world, "server", Server { has_crashed });
    let [replies, timer] = Channel::group(world, "replies and timer", [capacity, 1]);
    let (reply, fires) = (replies.clone(), timer.clone());
    world.thread("server", move |outside| {
        if !server.enter(outside, "receive the request", |server| server.has_crashed) {
            reply.send(outside, "a reply");
        }
    });
    world.thread("timer", move |outside| fires.send(outside, "too slow"));
    let there = world.clone();
    world.thread("client", move |outside| {
        let first = wait(outside, &replies, &timer).expect("both stay open");
        there.reached(first);
    });
}
