//! A retry arrives while the server is still executing the original request.
//!
//! The request is slow because the server writes to its disk, without holding the lock. The client
//! retries, and the server finds no stored reply, because there is none yet. To avoid executing the
//! request twice, the server must mark it as pending before releasing the lock. The retry can then
//! wait for the reply, or be ignored, since the client will get the reply to the original.

use std::sync::{Arc, Mutex};

use biglock::lock::Outside;

use super::{Chapter, Lesson, Lock, State, Wait, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["section-8-once"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES
        .flawed(
            "course-pending-unmarked",
            "the server remembers only finished requests, and a copy of a running one runs too",
            2,
            "the request ran twice",
            |world| serve(world, unmarked),
        )
        .lecture(
            "While the original runs there is no reply yet, so a table of replies is not enough.",
        ),
    RULES
        .lesson(
            "course-pending-waits",
            "the server marks a running request, and a copy waits for the reply of the original",
            2,
            &["the reply"],
            "course-pending-unmarked",
            |world| serve(world, waits),
        )
        .lecture("Mark each request as pending while it runs; a duplicate can wait for its reply."),
    RULES
        .lesson(
            "course-pending-ignored",
            "the server marks a running request, and ignores a copy of it",
            2,
            &["a reply", "no reply"],
            "course-pending-unmarked",
            |world| serve(world, ignores),
        )
        .lecture(
            "A duplicate of a pending request can also be ignored: the original gets the reply.",
        ),
];

/// What the server knows about the request.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Request {
    Unknown,
    Pending,
    Done { reply: u8 },
}

impl State for Request {
    fn show(&self) -> String {
        match self {
            Request::Unknown => "unknown request".into(),
            Request::Pending => "pending request".into(),
            Request::Done { reply } => format!("reply {reply}"),
        }
    }
}

/// Counts the disk writes, so that the model can assert that the request ran only once.
type Writes = Arc<Mutex<u8>>;

/// Simulates a slow disk write. The `Outside` token proves that the caller holds no lock.
fn write(_: &Outside, writes: &Writes) -> u8 {
    let mut writes = writes.lock().expect("no thread panics");
    *writes += 1;
    *writes
}

/// Handles the request or its duplicate. Returns the reply, or `None` if the request is ignored.
type Handler = fn(&Lock<Request>, &mut Outside, &Writes) -> Option<u8>;

fn unmarked(request: &Lock<Request>, outside: &mut Outside, writes: &Writes) -> Option<u8> {
    let known = request.enter(outside, "look for a reply", |request| ***request);
    if let Request::Done { reply } = known {
        return Some(reply);
    }
    Some(run(request, outside, writes))
}

fn waits(request: &Lock<Request>, outside: &mut Outside, writes: &Writes) -> Option<u8> {
    let known = request.enter(outside, "look for a reply", |request| {
        request.wait("the reply", |request| *request != Request::Pending);
        mark(request)
    });
    match known {
        Request::Done { reply } => Some(reply),
        _ => Some(run(request, outside, writes)),
    }
}

fn ignores(request: &Lock<Request>, outside: &mut Outside, writes: &Writes) -> Option<u8> {
    match request.enter(outside, "look for a reply", |request| mark(request)) {
        Request::Done { reply } => Some(reply),
        Request::Pending => None,
        Request::Unknown => Some(run(request, outside, writes)),
    }
}

/// Marks the request as pending if it is new. Returns its previous state.
fn mark(request: &mut Request) -> Request {
    let known = *request;
    if known == Request::Unknown {
        *request = Request::Pending;
    }
    known
}

fn run(request: &Lock<Request>, outside: &mut Outside, writes: &Writes) -> u8 {
    let reply = write(outside, writes);
    request.enter(outside, "store the reply", |request| {
        ***request = Request::Done { reply };
    });
    reply
}

fn serve(world: &World, handle: Handler) {
    let request = lock(world, "server", Request::Unknown);
    let writes = Writes::default();
    for name in ["request", "its copy"] {
        let (there, request, writes) = (world.clone(), request.clone(), writes.clone());
        world.thread(name, move |outside| {
            let reply = handle(&request, outside, &writes);
            there.reached(match reply {
                Some(_) => "a reply",
                None => "no reply",
            });
        });
    }
    world.finally(move || {
        let writes = *writes.lock().expect("no thread panics");
        assert_eq!(writes, 1, "the request ran twice");
    });
}
