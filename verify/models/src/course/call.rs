//! The first bug in the lecture's Raft: a lock is held during a call.
//!
//! Two servers campaign at the same time, and each calls the other to request its vote. The call
//! runs the other server's handler, which acquires that server's lock. A server that holds its own
//! lock during the call cannot reply, so both wait for each other. The rule: read what the call
//! needs under the lock, release the lock, and then call.

use biglock::lock::Outside;

use super::{Chapter, Lesson, Lock, State, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["lock-4"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-call-broken",
        "two candidates hold their locks while they call each other, and deadlock",
        2,
        "? wants server 2: handle a request",
        |world| both_campaign(world, with_the_lock),
    )
    .lecture("Two servers that call each other while holding their locks wait for ever."),
    RULES.lesson(
        "course-call-mended",
        "a candidate releases its lock before it calls, and two that call each other get replies",
        2,
        &["granted", "refused"],
        "course-call-broken",
        |world| both_campaign(world, without_the_lock),
    )
    .lecture("Never hold a lock during a call: prepare it under the lock, unlock, and then call."),
];

#[derive(Clone, PartialEq, Default)]
struct Server {
    term: u64,
    voted_for: Option<u64>,
}

impl State for Server {
    fn show(&self) -> String {
        match self.voted_for {
            Some(id) => format!("term {}, votes for {id}", self.term),
            None => format!("term {}, no vote", self.term),
        }
    }
}

impl Server {
    fn campaign(&mut self, id: u64) -> u64 {
        self.term += 1;
        self.voted_for = Some(id);
        self.term
    }

    fn handle(&mut self, term: u64, candidate: u64) -> bool {
        if term > self.term {
            self.term = term;
            self.voted_for = None;
        }
        term == self.term && *self.voted_for.get_or_insert(candidate) == candidate
    }
}

/// A remote procedure call. It returns when the other server's handler has returned.
fn call(other: &Lock<Server>, outside: &mut Outside, term: u64, candidate: u64) -> bool {
    other.enter(outside, "handle a request", |server| {
        server.handle(term, candidate)
    })
}

/// Starts an election and requests the other server's vote. Returns whether it was granted.
type Campaign = fn(&Lock<Server>, &Lock<Server>, &mut Outside, id: u64) -> bool;

/// The flawed version, which makes the RPC while holding its lock. The compiler normally prevents
/// this, because `enter` borrows the thread's `Outside` token, which `call` also needs. So this
/// function has to cheat by claiming a second token.
fn with_the_lock(own: &Lock<Server>, other: &Lock<Server>, outside: &mut Outside, id: u64) -> bool {
    let thread = outside.thread();
    own.enter(outside, "campaign and call", |server| {
        let term = server.campaign(id);
        call(other, &mut Outside::claim(thread), term, id)
    })
}

fn without_the_lock(
    own: &Lock<Server>,
    other: &Lock<Server>,
    outside: &mut Outside,
    id: u64,
) -> bool {
    let term = own.enter(outside, "campaign", |server| server.campaign(id));
    call(other, outside, term, id)
}

fn both_campaign(world: &World, campaign: Campaign) {
    let one = lock(world, "server 1", Server::default());
    let two = lock(world, "server 2", Server::default());
    for (name, id, own, other) in [
        ("server 1", 1, one.clone(), two.clone()),
        ("server 2", 2, two, one),
    ] {
        let there = world.clone();
        world.thread(name, move |outside| {
            let granted = campaign(&own, &other, outside, id);
            there.reached(if granted { "granted" } else { "refused" });
        });
    }
}
