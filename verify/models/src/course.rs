//! Programs from the course MIT 6.824, lectures 2 and 5, as models. `cargo verify course` measures
//! whether each is wrong, correct but wasteful, or good, and prints the conclusion of the lecture.
//!
//! Each file is one lesson that can be read from top to bottom. `cargo verify course` runs all of
//! them, and `--show` prints the diagrams. They use Biglock's lock, [`Monitor`], so a program that
//! holds here holds in every interleaving of the real lock.
//!
//! | lesson | topic |
//! |---|---|
//! | [`data_race`] | what Rust refuses to compile, and what the race detector of Go reports |
//! | [`bank`] | locks protect invariants, not accesses |
//! | [`tally`] | six ways to count votes while waiting for them |
//! | [`periodic`] | a periodic loop, and how to end it |
//! | [`timer`] | waiting for a timer while the lock is held |
//! | [`crawler`] | checking and marking a page must be one critical section |
//! | [`group`] | to wait for threads, count them before they start |
//! | [`channel`] | a channel is a lock and a condition variable |
//! | [`select`] | waiting for several channels at once; fan-in |
//! | [`timeout`] | waiting for a reply, but not too long |
//! | [`quit`] | ending a thread, and waiting until it has cleaned up |
//! | [`replicas`] | the first reply of several replicas |
//! | [`effort`] | best effort: a repeated request can undo a later one |
//! | [`once`] | at most once: a repeated request must not run again |
//! | [`replies`] | how long a server must remember its replies |
//! | [`pending`] | a repeated request arrives while the original still runs |
//! | [`restart`] | a server restarts, and has forgotten its replies |
//! | [`call`] | the first bug in the lecture's Raft: a lock is held during a call |
//! | [`ballot`] | the second bug in the lecture's Raft: after locking again, check again |
//!
//! Many of these mistakes, and those of the lecture's debugging session, can also be planted in the
//! real source: K1 to K17 in `verify/bugs`.
//!
//! [`Monitor`]: biglock::lock::Monitor

pub mod ballot;
pub mod bank;
pub mod call;
pub mod channel;
pub mod crawler;
pub mod data_race;
pub mod effort;
pub mod group;
pub mod once;
pub mod pending;
pub mod periodic;
pub mod quit;
pub mod replicas;
pub mod replies;
pub mod restart;
pub mod select;
pub mod shared;
pub mod tally;
pub mod timeout;
pub mod timer;

use std::fmt;

use crate::harness::{Model, Start, Topic};
use crate::world::World;

pub use self::shared::{Held, Lock, Sleep, State, Wait};

/// A program of the course.
pub struct Lesson {
    /// The program as a model.
    pub model: Model,
    /// What the lecture concludes, as one sentence.
    pub conclusion: &'static str,
    /// The lesson without the line that this one teaches. `None` if this one lacks it.
    pub twin: Option<&'static str>,
    /// If it lacks the line: a part of the message with which the search must fail.
    pub finds: Option<&'static str>,
}

impl Lesson {
    /// With this conclusion of the lecture.
    const fn lecture(mut self, conclusion: &'static str) -> Lesson {
        self.conclusion = conclusion;
        self
    }

    /// With these rules in place of those of its chapter.
    const fn rules(mut self, rules: &'static [&'static str]) -> Lesson {
        self.model.rules = rules;
        self
    }

    /// In one thread, without any lock.
    const fn serial(mut self) -> Lesson {
        self.model.start = Start::Free;
        self
    }
}

/// All of them, in the order of the table.
pub fn all() -> impl Iterator<Item = &'static Lesson> {
    [
        bank::LESSONS,
        tally::LESSONS,
        periodic::LESSONS,
        timer::LESSONS,
        crawler::LESSONS,
        group::LESSONS,
        channel::LESSONS,
        select::LESSONS,
        timeout::LESSONS,
        quit::LESSONS,
        replicas::LESSONS,
        effort::LESSONS,
        once::LESSONS,
        replies::LESSONS,
        pending::LESSONS,
        restart::LESSONS,
        call::LESSONS,
        ballot::LESSONS,
    ]
    .into_iter()
    .flatten()
}

/// The programs of one file, with the rules that they check.
struct Chapter(&'static [&'static str]);

impl Chapter {
    /// A program with the line that the lecture teaches. No execution may fail. `twin` is the
    /// lesson without this line.
    const fn lesson(
        self,
        name: &'static str,
        property: &'static str,
        threads: usize,
        goals: &'static [&'static str],
        twin: &'static str,
        body: fn(&World),
    ) -> Lesson {
        Lesson {
            model: Model {
                name,
                property,
                threads,
                goals,
                body,
                ..Model::about(Topic::Course, self.0)
            },
            conclusion: "",
            twin: Some(twin),
            finds: None,
        }
    }

    /// A program without this line. An execution must fail with this message.
    const fn flawed(
        self,
        name: &'static str,
        property: &'static str,
        threads: usize,
        finds: &'static str,
        body: fn(&World),
    ) -> Lesson {
        Lesson {
            twin: None,
            finds: Some(finds),
            ..self.lesson(name, property, threads, &[], "", body)
        }
    }
}

/// What the search has shown about a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// In some execution, its result is wrong or a thread never ends.
    Wrong,
    /// Its result is right in every execution, but in some it works for nothing or loses time.
    Wasteful,
    /// It is right in every execution, and the search for [`Waste`] found none.
    Good,
}

impl Verdict {
    /// The verdict after a complete search, or after one that ended with this message.
    pub fn of(failure: Option<&str>) -> Verdict {
        match failure {
            None => Verdict::Good,
            Some(message) if message.contains(WASTE) => Verdict::Wasteful,
            Some(_) => Verdict::Wrong,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Verdict::Wrong => "wrong",
            Verdict::Wasteful => "correct but wasteful",
            Verdict::Good => "good",
        })
    }
}

/// How a message about waste starts.
const WASTE: &str = "waste: ";

/// Searches for waste.
///
/// A program that measures its waste is searched twice. The first search allows waste, so only a
/// wrong result or a thread that never ends can fail it. In the second one, the first waste fails.
/// So a wasteful program is proven right before its waste is shown, and a good program has none.
#[derive(Clone, Copy)]
pub struct Waste {
    is_allowed: bool,
}

impl Waste {
    /// Starts both searches. Must be the first choice of a body: all combinations of the later ones
    /// are searched before this one changes.
    pub fn search(world: &World) -> Waste {
        let is_allowed = world.choose([true, false]);
        Waste { is_allowed }
    }

    /// Fails in the second search if there is waste. `what` describes it.
    #[track_caller]
    pub fn check(self, is_waste: bool, what: &str) {
        assert!(self.is_allowed || !is_waste, "{WASTE}{what}");
    }
}

/// The lock of a program, with a name for the diagram. Its threads wait there until all of them
/// have started.
pub fn lock<S: State>(world: &World, name: &'static str, state: S) -> Lock<S> {
    world.named_monitor(name, Held::new(state), Held::show)
}
