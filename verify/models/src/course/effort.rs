//! Best-effort RPC: a client retries when it gets no reply, and the server executes every
//! duplicate.
//!
//! A client stores 10, and then overwrites it with 20. The network delays the first request, so the
//! client retries it and gets a reply to the retry. The delayed original arrives after the 20 was
//! stored, and the server executes it too. The client then reads 10, although all its requests
//! succeeded.
//!
//! Retries are safe if a duplicate request has no effect. The example here is an insert, which
//! stores a value only if there is none yet.

use biglock::lock::Outside;

use super::{Chapter, Lesson, State, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["section-8-once"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-effort-put",
        "a delayed copy of an old request overwrites a newer value",
        2,
        "the client stored 20 and reads 10",
        |world| store(world, Server::put),
    )
    .lecture("With best effort, a request that was sent again can undo a later one."),
    RULES.lesson(
        "course-effort-insert",
        "a delayed copy of an insertion finds a value and does nothing, so the newer value stays",
        2,
        &["the copy comes first", "the copy comes later"],
        "course-effort-put",
        |world| store(world, Server::insert),
    )
    .lecture("Best effort is enough for reads, and for any other request that is idempotent."),
];

#[derive(Clone, PartialEq, Default)]
struct Server {
    value: Option<u8>,
}

impl State for Server {
    fn show(&self) -> String {
        match self.value {
            Some(value) => format!("the value is {value}"),
            None => "no value".into(),
        }
    }
}

impl Server {
    fn put(&mut self, value: u8) {
        self.value = Some(value);
    }

    fn insert(&mut self, value: u8) {
        self.value.get_or_insert(value);
    }
}

/// The handler of the client's first request, which reaches the server twice.
type First = fn(&mut Server, u8);

fn store(world: &World, first: First) {
    let server = lock(world, "server", Server::default());
    let (there, delayed) = (world.clone(), server.clone());
    world.thread("network", move |outside| {
        delayed.enter(outside, "delayed request: 10", |server| {
            there.reached(match server.value {
                None => "the copy comes first",
                Some(_) => "the copy comes later",
            });
            first(server, 10);
        });
    });
    world.thread("client", move |outside: &mut Outside| {
        server.enter(outside, "same request again: 10", |server| {
            first(server, 10);
        });
        server.enter(outside, "put 20", |server| server.put(20));
        let value = server.enter(outside, "get", |server| server.value);
        assert_eq!(value, Some(20), "the client stored 20 and reads 10");
    });
}
