//! Sending a request to several replicas, and using the first reply.
//!
//! Any one server may be slow, so a client asks three replicas at once, with one thread each, and
//! uses the first reply. Nobody receives the other two replies. If the reply channel is unbuffered,
//! the threads that send those replies block forever, so every request leaks two threads.

use super::channel::Channel;
use super::{Chapter, Lesson};
use crate::world::World;

const RULES: Chapter = Chapter(&["ends"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-replicas-unbuffered",
        "a client takes the first of three replies, and two senders wait for ever for a receiver",
        4,
        "? still waits for a receiver",
        |world| ask(world, 0),
    )
    .lecture("A sender whose item is never received waits for ever."),
    RULES.lesson(
        "course-replicas",
        "a client takes the first of three replies, and the others stay in the channel",
        4,
        &[
            "the reply of replica 1",
            "the reply of replica 2",
            "the reply of replica 3",
        ],
        "course-replicas-unbuffered",
        |world| ask(world, 3),
    )
    .lecture("Against slow servers, send a request to several replicas and use the first reply."),
];

fn ask(world: &World, capacity: usize) {
    let replies = Channel::new(world, "replies", capacity);
    let replicas = [
        ("replica 1", "the reply of replica 1"),
        ("replica 2", "the reply of replica 2"),
        ("replica 3", "the reply of replica 3"),
    ];
    for (name, reply) in replicas {
        let replies = replies.clone();
        world.thread(name, move |outside| replies.send(outside, reply));
    }
    let there = world.clone();
    world.thread("client", move |outside| {
        let first = replies.receive(outside).expect("it stays open");
        there.reached(first);
    });
}
