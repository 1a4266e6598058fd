//! A server restarts, and has forgotten its replies.
//!
//! A server adds a number and stores the sum on its disk. It remembers the reply only in memory.
//! Then it crashes before the reply reaches the client, and restarts. The client sends the request
//! again, and the server adds the number again.
//!
//! There are two remedies. The server can store the reply on disk together with the sum. Or it can
//! refuse requests that were first sent before its restart, in which case the request never runs
//! twice, but the client does not learn whether it ran.

use biglock::lock::Outside;

use super::{Chapter, Lesson, State, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["section-8-once"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES
        .flawed(
            "course-restart-forgets",
            "the replies are only in memory, and after a restart a repeated request runs again",
            2,
            "the request ran twice",
            |world| serve(world, Server::remember_in_memory),
        )
        .lecture("A server that keeps its replies in memory accepts duplicates after a restart."),
    RULES
        .lesson(
            "course-restart-durable",
            "the reply is on the disk together with the sum, and survives a restart",
            2,
            &["the same reply after a restart"],
            "course-restart-forgets",
            |world| serve(world, Server::remember_on_disk),
        )
        .lecture("Write what is needed to recognize duplicates to the disk, or replicate it."),
    RULES
        .lesson(
            "course-restart-refuses",
            "the server refuses requests from before its restart, so none of them runs twice",
            2,
            &["refused after a restart"],
            "course-restart-forgets",
            |world| serve(world, Server::refuse_earlier),
        )
        .lecture(
            "Go never retries a call: without a reply, the client gets an error and must decide.",
        ),
];

#[derive(Clone, PartialEq, Default)]
struct Server {
    disk: Disk,
    memory: Memory,
}

/// The server's state that survives a restart.
#[derive(Clone, PartialEq, Default)]
struct Disk {
    sum: u8,
    reply: Option<u8>,
    restarts: u8,
}

/// The server's state that is lost in a restart.
#[derive(Clone, PartialEq, Default)]
struct Memory {
    reply: Option<u8>,
}

impl State for Server {
    fn show(&self) -> String {
        let reply = match self.memory.reply.or(self.disk.reply) {
            Some(reply) => format!("reply {reply}"),
            None => "no reply".into(),
        };
        format!("sum {}, {reply}", self.disk.sum)
    }
}

/// The error for a request that was first sent before the server's latest restart.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Refused;

/// Handles a request to add 10. `connected` is the server's restart count at the time when the
/// client connected.
type Handler = fn(&mut Server, connected: u8) -> Result<u8, Refused>;

impl Server {
    fn restart(&mut self) {
        self.memory = Memory::default();
        self.disk.restarts += 1;
    }

    fn add(&mut self) -> u8 {
        self.disk.sum += 10;
        self.disk.sum
    }

    fn remember_in_memory(&mut self, _: u8) -> Result<u8, Refused> {
        if let Some(reply) = self.memory.reply {
            return Ok(reply);
        }
        let reply = self.add();
        self.memory.reply = Some(reply);
        Ok(reply)
    }

    fn remember_on_disk(&mut self, _: u8) -> Result<u8, Refused> {
        if let Some(reply) = self.disk.reply {
            return Ok(reply);
        }
        let reply = self.add();
        self.disk.reply = Some(reply);
        Ok(reply)
    }

    fn refuse_earlier(&mut self, connected: u8) -> Result<u8, Refused> {
        if connected == self.disk.restarts {
            self.remember_in_memory(connected)
        } else {
            Err(Refused)
        }
    }
}

fn serve(world: &World, handle: Handler) {
    let server = lock(world, "server", Server::default());
    let crashing = server.clone();
    world.thread("crash", move |outside| {
        crashing.enter(outside, "crash and restart", |server| server.restart());
    });
    let there = world.clone();
    world.thread("client", move |outside: &mut Outside| {
        let connected = server.enter(outside, "connect", |server| server.disk.restarts);
        // This reply is lost.
        let lost = server.enter(outside, "request", |server| handle(server, connected));
        let restarts = server.enter(outside, "no reply", |server| server.disk.restarts);
        let reply = server.enter(outside, "same request again", |server| {
            let reply = handle(server, connected);
            assert!(server.disk.sum <= 10, "the request ran twice");
            reply
        });
        match reply {
            Err(Refused) => there.reached("refused after a restart"),
            Ok(_) if lost == reply && restarts > connected => {
                there.reached("the same reply after a restart");
            }
            Ok(_) => {}
        }
    });
}
