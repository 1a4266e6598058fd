//! Example programs from lectures 2 and 5 of the course MIT 6.824, as loom models.
//! `cargo verify course` classifies each as wrong, correct but wasteful, or good, and prints the
//! lecture's conclusion. `--show` adds the diagrams.
//!
//! Each file is one lesson that can be read from top to bottom. The programs use Biglock's lock,
//! [`Monitor`], so a program that passes here is correct in every interleaving of the real lock.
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
//! Many of these mistakes can also be planted in Biglock's own source, as can the bugs from the
//! lecture's debugging session: see the patches K1 to K17 in `verify/bugs`.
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
    /// For a correct program, the name of the flawed version that it fixes. `None` if this program
    /// is itself flawed.
    pub twin: Option<&'static str>,
    /// For a flawed program, a substring of the message that its search must fail with.
    pub finds: Option<&'static str>,
}

impl Lesson {
    /// Sets the conclusion that the lecture draws from this program.
    const fn lecture(mut self, conclusion: &'static str) -> Lesson {
        self.conclusion = conclusion;
        self
    }

    /// Sets the IDs of the rules that this program covers, overriding the default for its file.
    const fn rules(mut self, rules: &'static [&'static str]) -> Lesson {
        self.model.rules = rules;
        self
    }

    /// Marks the program as single-threaded, so that the harness spawns no threads for it.
    const fn serial(mut self) -> Lesson {
        self.model.start = Start::Free;
        self
    }
}

/// All programs of the course, in the order of the table in this module's documentation.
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

/// A builder for the example programs of one file. The field lists the rules that those programs
/// cover, by their IDs in `verify/report/data/rules.json`.
struct Chapter(&'static [&'static str]);

impl Chapter {
    /// Declares a correct program, which must pass in every execution. `twin` names the flawed
    /// version that lacks the fix taught in the lecture.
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

    /// Declares a deliberately flawed program. Some execution must fail with a message that
    /// contains `finds`.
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
    /// In some execution, the program's result is wrong or a thread never ends.
    Wrong,
    /// The result is always correct, but some execution does needless work or is needlessly slow.
    Wasteful,
    /// The result is always correct, and no [`Waste`] was found.
    Good,
}

impl Verdict {
    /// Derives the verdict from a search's failure message, which is `None` if the search passed.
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

/// The prefix of failure messages that report inefficiency rather than a wrong result.
const WASTE: &str = "waste: ";

/// Detects *waste*: needless work or delay, such as busy waiting.
///
/// A program that uses this type is searched twice. The first search ignores waste, and fails only
/// on a wrong result or a thread that never ends. The second also fails on any waste. A program is
/// therefore reported as wasteful only after it has been shown to be correct.
#[derive(Clone, Copy)]
pub struct Waste {
    is_allowed: bool,
}

impl Waste {
    /// Makes the harness search the model twice: first for wrong results only, and then for
    /// needless work or delay (waste) as well.
    ///
    /// Call this before any other `World::choose`. The first choice acts as the outermost loop, so
    /// every case is then checked for correctness before any is checked for waste.
    pub fn search(world: &World) -> Waste {
        let is_allowed = world.choose([true, false]);
        Waste { is_allowed }
    }

    /// Panics if `is_waste` is true and the current search forbids waste. `what` describes the
    /// waste.
    #[track_caller]
    pub fn check(self, is_waste: bool, what: &str) {
        assert!(self.is_allowed || !is_waste, "{WASTE}{what}");
    }
}

/// Creates a lock that guards `state`, and appears as `name` in the diagram. The harness holds the
/// lock until it has spawned all of the program's threads.
pub fn lock<S: State>(world: &World, name: &'static str, state: S) -> Lock<S> {
    world.named_monitor(name, Held::new(state), Held::show)
}
