//! At-most-once RPC: a client retries when it gets no reply, and the server must not execute the
//! request twice.
//!
//! The server remembers its replies. It must look for an earlier reply, execute the request and
//! record the new reply in one critical section, because the original and the retry may arrive at
//! the same time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use biglock::lock::Outside;

use super::{Chapter, Lesson, Lock, State, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["lock-3", "section-8-once"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES
        .flawed(
            "course-once-forgets",
            "the server does not remember replies, and a repeated request runs again",
            3,
            "a request ran twice",
            |world| serve(world, forgets),
        )
        .lecture("Without a reply, a client cannot know whether its request ran."),
    RULES
        .flawed(
            "course-once-two-sections",
            "the search for an earlier reply and the request are two sections, and both copies run",
            3,
            "a request ran twice",
            |world| serve(world, in_two_sections),
        )
        .lecture(
            "The check for a duplicate and the record of the reply need one lock around both.",
        ),
    RULES
        .lesson(
            "course-once",
            "two copies of a request arrive together: it runs once, and both get the same reply",
            3,
            &["the request runs", "its copy runs"],
            "course-once-two-sections",
            |world| serve(world, in_one_section),
        )
        .lecture("At most once: a server that finds a duplicate sends the earlier reply again."),
];

/// A server that keeps a counter. Each request adds to the counter, and gets the new sum as its
/// reply.
#[derive(Clone, PartialEq, Default)]
struct Server {
    sum: u8,
    answers: BTreeMap<Id, u8>,
}

/// A request ID: the client's name and a sequence number.
type Id = (&'static str, u8);

impl State for Server {
    fn show(&self) -> String {
        let answers: Vec<String> = self
            .answers
            .iter()
            .map(|((client, number), answer)| format!("{client} {number}: {answer}"))
            .collect();
        format!("sum {}, answered [{}]", self.sum, answers.join(", "))
    }
}

impl Server {
    fn run(&mut self, id: Id, add: u8) -> u8 {
        self.sum += add;
        self.answers.insert(id, self.sum);
        self.sum
    }
}

type Handler = fn(&Lock<Server>, &mut Outside, Id, u8) -> u8;

fn forgets(server: &Lock<Server>, outside: &mut Outside, id: Id, add: u8) -> u8 {
    server.enter(outside, "run the request", |server| server.run(id, add))
}

fn in_two_sections(server: &Lock<Server>, outside: &mut Outside, id: Id, add: u8) -> u8 {
    let known = server.enter(outside, "look for an answer", |server| {
        server.answers.get(&id).copied()
    });
    match known {
        Some(answer) => answer,
        None => server.enter(outside, "run the request", |server| server.run(id, add)),
    }
}

fn in_one_section(server: &Lock<Server>, outside: &mut Outside, id: Id, add: u8) -> u8 {
    server.enter(outside, "handle the request", |server| {
        match server.answers.get(&id).copied() {
            Some(answer) => answer,
            None => server.run(id, add),
        }
    })
}

/// Races a request, its duplicate, and another client's request. The original and the duplicate
/// must get the same reply. `first_answer` exists only for that assertion.
fn serve(world: &World, handle: Handler) {
    let server = lock(world, "server", Server::default());
    let first_answer = Arc::new(Mutex::new(None));
    for (name, goal) in [
        ("the request", "the request runs"),
        ("its copy", "its copy runs"),
    ] {
        let (there, server, first_answer) = (world.clone(), server.clone(), first_answer.clone());
        world.thread(name, move |outside| {
            let answer = handle(&server, outside, ("x", 1), 10);
            let mut first_answer = first_answer.lock().expect("no thread panics");
            if first_answer.is_none() {
                there.reached(goal);
            }
            let first = *first_answer.get_or_insert(answer);
            assert_eq!(answer, first, "a request ran twice, or it has two answers");
        });
    }
    world.thread("another client", move |outside| {
        let answer = handle(&server, outside, ("y", 1), 1);
        assert!(
            [1, 11].contains(&answer),
            "a request ran twice: {answer} is no sum"
        );
    });
}
