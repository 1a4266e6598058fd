//! Counting votes while waiting for them.
//!
//! A candidate asks three voters, with one thread each, and two votes win. The candidate must not
//! wait for a third vote when two have decided the election. The lecture improves its program step
//! by step: first the count gets a lock, then a busy wait becomes a sleep, and the sleep becomes a
//! condition variable. The last two versions here use a channel, which the lecture explains next.

use std::cell::Cell;
use std::time::Duration;

use biglock::Time;
use biglock::lock::Outside;

use super::channel::Channel;
use super::{Chapter, Lesson, Lock, Sleep, State, Wait, Waste, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["lock-1", "wake-up"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-tally-no-lock",
        "the count is read and written in two critical sections, and votes are lost",
        4,
        "a vote was lost",
        |world| count(world, without_lock, on_the_condvar),
    )
    .lecture("A read and a write that belong together need one lock around both."),
    RULES.flawed(
        "course-tally-busy",
        "the candidate looks again and again, although no vote has arrived",
        4,
        "waste: the candidate looks again at once, and nothing has changed",
        |world| count(world, with_lock, busily),
    )
    .lecture("A busy wait is correct, but it uses a whole core and slows down all other threads."),
    RULES.flawed(
        "course-tally-sleep",
        "the candidate sleeps for 50 ms between two looks, although the election is decided",
        4,
        "waste: the candidate learns the result late",
        |world| count(world, with_lock, with_sleep),
    )
    .lecture("Polling with a sleep works, but a magic number like 50 ms hints at a better design."),
    RULES.lesson(
        "course-tally-condvar",
        "the candidate sleeps on a condition variable, and each vote wakes it",
        4,
        &["won", "lost", "an end of the election"],
        "course-tally-sleep",
        |world| count(world, with_lock, on_the_condvar),
    )
    .rules(&["lock-1", "broadcast", "wake-up"])
    .lecture(
        "Wait for shared data in a loop on a condition variable, and broadcast after each change.",
    ),
    RULES.flawed(
        "course-tally-unbuffered",
        "votes arrive through an unbuffered channel, and a late voter waits for ever",
        4,
        "? still waits for a receiver",
        |world| through_channel(world, 0),
    )
    .lecture("A sender on an unbuffered channel waits until another thread receives."),
    RULES.lesson(
        "course-tally-channel",
        "votes arrive through a channel with capacity for all of them, and no voter waits for ever",
        4,
        &["won", "lost", "an item"],
        "course-tally-unbuffered",
        |world| through_channel(world, usize::from(VOTERS)),
    )
    .lecture("Channels suit threads that produce and one that collects; shared data needs a lock."),
];

const VOTERS: u8 = 3;
const MAJORITY: u8 = 2;
const NAMES: [&str; VOTERS as usize] = ["voter 1", "voter 2", "voter 3"];

#[derive(Clone, Copy, PartialEq, Default)]
struct Votes {
    granted: u8,
    answered: u8,
    /// When the election was decided. Used only by the model, to detect that the candidate learns
    /// the result late.
    decided_at: Option<Time>,
}

impl Votes {
    fn is_decided(&self) -> bool {
        self.granted >= MAJORITY || self.answered == VOTERS
    }

    /// Notes when the election was decided.
    fn note(&mut self, now: Time) {
        if self.is_decided() {
            self.decided_at.get_or_insert(now);
        }
    }
}

impl State for Votes {
    fn show(&self) -> String {
        format!("{} granted of {}", self.granted, self.answered)
    }
}

/// Handles the reply of a voter.
type Count = fn(&Lock<Votes>, &mut Outside, granted: bool);

/// Imitates counting without a lock, by reading and writing in separate critical sections. Each
/// access is still atomic here. Without any lock, Go would not even guarantee that, and Rust would
/// not compile the code.
fn without_lock(votes: &Lock<Votes>, outside: &mut Outside, granted: bool) {
    let seen = votes.enter(outside, "read granted", |votes| votes.granted);
    votes.enter(outside, "write granted", |votes| {
        votes.granted = seen + u8::from(granted);
        votes.answered += 1;
    });
}

fn with_lock(votes: &Lock<Votes>, outside: &mut Outside, granted: bool) {
    votes.enter(outside, "count a vote", |votes| {
        votes.granted += u8::from(granted);
        votes.answered += 1;
        let now = votes.time();
        votes.note(now);
    });
}

/// Waits until the election is decided. Returns whether it is won.
type Await = fn(&Lock<Votes>, &mut Outside, &Polls) -> bool;

fn busily(votes: &Lock<Votes>, outside: &mut Outside, polls: &Polls) -> bool {
    with_pause(votes, outside, polls, Duration::ZERO)
}

fn with_sleep(votes: &Lock<Votes>, outside: &mut Outside, polls: &Polls) -> bool {
    with_pause(votes, outside, polls, Duration::from_millis(50))
}

fn with_pause(votes: &Lock<Votes>, outside: &mut Outside, polls: &Polls, pause: Duration) -> bool {
    loop {
        let (decided, won) = votes.enter(outside, "look", |votes| {
            polls.poll(votes, votes.time());
            (votes.is_decided(), votes.granted >= MAJORITY)
        });
        if decided {
            return won;
        }
        votes.sleep(outside, pause);
    }
}

fn on_the_condvar(votes: &Lock<Votes>, outside: &mut Outside, polls: &Polls) -> bool {
    votes.enter(outside, "await the votes", |votes| {
        votes.wait("an end of the election", |votes| votes.is_decided());
        polls.poll(votes, votes.time());
        votes.granted >= MAJORITY
    })
}

/// Detects whether the candidate busy-waits or learns the result late. This is the model's
/// instrumentation, not part of the example program.
struct Polls {
    waste: Waste,
    /// The time and the votes at the previous poll. If the next poll sees the same, the candidate
    /// is busy-waiting.
    in_vain: Cell<Option<(Time, Votes)>>,
}

impl Polls {
    /// Called whenever the candidate looks at the votes. Reports a late or redundant poll as waste.
    fn poll(&self, votes: &Votes, now: Time) {
        let is_late = votes.decided_at.is_some_and(|decided| decided < now);
        self.waste
            .check(is_late, "the candidate learns the result late");
        let is_idle = self.in_vain.replace(Some((now, *votes))) == Some((now, *votes));
        self.waste.check(
            is_idle,
            "the candidate looks again at once, and nothing has changed",
        );
    }
}

/// Chooses whether each of the three voters grants its vote. Also returns whether the candidate
/// should win with those votes.
fn answers(world: &World) -> ([bool; VOTERS as usize], bool) {
    let answers = NAMES.map(|_| world.choose([true, false]));
    let granted = answers.iter().filter(|&&granted| granted).count();
    (answers, granted >= usize::from(MAJORITY))
}

fn judge(world: &World, won: bool, should_win: bool) {
    assert_eq!(won, should_win, "a vote was lost, or one was made up");
    world.reached(if won { "won" } else { "lost" });
}

fn count(world: &World, count: Count, wait: Await) {
    let waste = Waste::search(world);
    let (answers, should_win) = answers(world);
    let votes = lock(world, "votes", Votes::default());
    for (name, granted) in NAMES.into_iter().zip(answers) {
        let votes = votes.clone();
        world.thread(name, move |outside| count(&votes, outside, granted));
    }
    let there = world.clone();
    world.thread("candidate", move |outside| {
        let in_vain = Cell::default();
        let won = wait(&votes, outside, &Polls { waste, in_vain });
        judge(&there, won, should_win);
    });
}

fn through_channel(world: &World, capacity: usize) {
    let (answers, should_win) = answers(world);
    let channel = Channel::new(world, "votes", capacity);
    for (name, granted) in NAMES.into_iter().zip(answers) {
        let channel = channel.clone();
        world.thread(name, move |outside| channel.send(outside, granted));
    }
    let there = world.clone();
    world.thread("candidate", move |outside| {
        // Only this thread counts, so no lock is needed: the channel delivers the votes.
        let mut votes = Votes::default();
        while !votes.is_decided() {
            let granted = channel.receive(outside).expect("it stays open");
            votes.granted += u8::from(granted);
            votes.answered += 1;
        }
        judge(&there, votes.granted >= MAJORITY, should_win);
    });
}
