//! How long must a server remember its replies?
//!
//! A server that remembers its replies can recognise a duplicate request, but its table must not
//! grow forever. So each client numbers its requests, and includes a cumulative ack in each: "I
//! have all replies up to request N". The server can then forget those replies. It must still
//! remember N, because a delayed duplicate would otherwise look like a new request.

use std::collections::BTreeMap;

use biglock::lock::Outside;

use super::{Chapter, Lesson, State, Waste, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["section-8-once"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-replies-kept",
        "the server remembers every reply, and its table only grows",
        2,
        "waste: the server keeps a reply that its client has",
        |world| add(world, Server::keep_all),
    )
    .lecture("A server must forget old replies at some time; the question is when this is safe."),
    RULES.flawed(
        "course-replies-forgotten",
        "the server forgets old replies and their numbers, and an old copy of a request runs again",
        2,
        "a request ran twice",
        |world| add(world, Server::forget_all),
    )
    .lecture("A reply may be forgotten when the client has it, but the request must stay known."),
    RULES.lesson(
        "course-replies",
        "the server keeps one number instead of a client's old replies, and no old copy runs",
        2,
        &[
            "the copy is recognized by its reply",
            "the copy is recognized by its number",
        ],
        "course-replies-forgotten",
        |world| add(world, Server::keep_number),
    )
    .lecture("Each request carries a cumulative ack of the client's replies, as in TCP."),
];

/// A request to add `add` to the server's sum. The reply is the new sum.
#[derive(Clone, Copy)]
struct Request {
    number: u8,
    add: u8,
    /// A cumulative ack: the client has received the replies to all requests up to this number.
    has_up_to: u8,
}

#[derive(Clone, PartialEq, Default)]
struct Server {
    sum: u8,
    /// The replies, by the number of their request.
    replies: BTreeMap<u8, u8>,
    /// The highest request number up to which the client has acknowledged all replies.
    has_up_to: u8,
}

impl State for Server {
    fn show(&self) -> String {
        let replies: Vec<u8> = self.replies.keys().copied().collect();
        format!("sum {}, replies to {replies:?}", self.sum)
    }
}

/// A policy for discarding stored replies once the client has acknowledged all replies up to
/// request `has_up_to`.
type Forget = fn(&mut Server, has_up_to: u8);

impl Server {
    fn keep_all(&mut self, _: u8) {}

    fn forget_all(&mut self, has_up_to: u8) {
        self.replies.retain(|&number, _| number > has_up_to);
    }

    fn keep_number(&mut self, has_up_to: u8) {
        self.has_up_to = self.has_up_to.max(has_up_to);
        self.forget_all(has_up_to);
    }

    /// Handles a request and returns its reply, or `None` if the client has already acknowledged
    /// that reply.
    fn handle(&mut self, request: Request, forget: Forget) -> Option<u8> {
        forget(self, request.has_up_to);
        if request.number <= self.has_up_to {
            return None;
        }
        if let Some(reply) = self.replies.get(&request.number) {
            return Some(*reply);
        }
        self.sum += request.add;
        self.replies.insert(request.number, self.sum);
        Some(self.sum)
    }
}

/// The client adds 1 and then 10. At an arbitrary moment, the network delivers a duplicate of the
/// first request.
fn add(world: &World, forget: Forget) {
    let waste = Waste::search(world);
    let server = lock(world, "server", Server::default());
    let first = Request {
        number: 1,
        add: 1,
        has_up_to: 0,
    };
    let second = Request {
        number: 2,
        add: 10,
        has_up_to: 1,
    };
    let (there, late) = (world.clone(), server.clone());
    world.thread("network", move |outside| {
        late.enter(outside, "copy of request 1", |server| {
            let is_known = !server.replies.is_empty();
            there.reached(match server.handle(first, forget) {
                None => "the copy is recognized by its number",
                Some(_) if is_known => "the copy is recognized by its reply",
                Some(_) => "the copy runs first",
            });
        });
    });
    let judged = server.clone();
    world.thread("client", move |outside| {
        server.enter(outside, "request 1", |server| server.handle(first, forget));
        server.enter(outside, "request 2", |server| {
            server.handle(second, forget);
            let keeps = server.replies.contains_key(&first.number);
            waste.check(keeps, "the server keeps a reply that its client has");
        });
    });
    world.finally(move || {
        judged.enter(&mut Outside::claim("judge"), "judge", |server| {
            assert_eq!(server.sum, 11, "a request ran twice");
        });
    });
}
