//! How to stop a thread that sends on a channel, and wait until it has cleaned up.
//!
//! A sender thread sends one word after the other. The main thread receives two words and then
//! wants the sender to quit. The sender may be about to send the next word, which no thread will
//! receive. So the sender must wait for two things at once: a receiver for the word, and the
//! request to quit.
//!
//! A program ends when its main thread ends, whatever the others do. So the sender replies when it
//! has cleaned up, and the main thread waits for this reply.

use biglock::lock::Outside;

use super::channel::Channel;
use super::{Chapter, Lesson, Lock, State, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["ends"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-quit-lost",
        "a thread that waits for a receiver does not notice the request to quit",
        2,
        "? still waits for a receiver",
        |world| talk(world, without_quit, true),
    )
    .lecture("A thread that only sends never learns that it should quit."),
    RULES.flawed(
        "course-quit-no-reply",
        "the program ends when the request to quit is sent, before the thread has cleaned up",
        2,
        "the program ends before the cleanup",
        |world| talk(world, or_quit, false),
    )
    .lecture("When the main thread ends, the program ends, and the other threads are cut off."),
    RULES.lesson(
        "course-quit",
        "a thread waits for a receiver or the quit, cleans up and replies; then the program ends",
        2,
        &["an item"],
        "course-quit-no-reply",
        |world| talk(world, or_quit, true),
    )
    .lecture("Use the quit channel in both directions: request it, and wait for the reply."),
];

type Words = Channel<&'static str>;

/// Sends a word. Returns false if the thread should quit.
type Send = fn(&mut Outside, words: &Words, quit: &Words) -> bool;

fn without_quit(outside: &mut Outside, words: &Words, _: &Words) -> bool {
    words.send(outside, "word");
    true
}

fn or_quit(outside: &mut Outside, words: &Words, quit: &Words) -> bool {
    words.send_unless(outside, "word", quit)
}

/// A file that the sender deletes before it ends.
#[derive(Clone, PartialEq)]
struct File {
    exists: bool,
}

impl State for File {
    fn show(&self) -> String {
        String::from(if self.exists { "exists" } else { "deleted" })
    }
}

/// Runs the sender and the main thread. If `replies` is true, the sender confirms the quit request
/// after cleaning up, and the main thread waits for that confirmation.
fn talk(world: &World, send: Send, replies: bool) {
    let file: Lock<File> = lock(world, "file", File { exists: true });
    let [words, quit] = Channel::group(world, "channels", [0, 0]);
    let (own, to_main, from_main) = (file.clone(), words.clone(), quit.clone());
    world.thread("sender", move |outside| {
        while send(outside, &to_main, &from_main) {}
        own.enter(outside, "clean up", |file| file.exists = false);
        if replies {
            from_main.send(outside, "done");
        }
    });
    world.thread("main", move |outside| {
        words.receive(outside);
        words.receive(outside);
        quit.send(outside, "quit");
        if replies {
            quit.receive(outside);
        }
        file.enter(outside, "end the program", |file| {
            assert!(!file.exists, "the program ends before the cleanup");
        });
    });
}
