//! A Go-style channel, built from a lock, a condition variable and a queue so that loom can check
//! it. Crossbeam's channels use atomics that loom cannot see.
//!
//! Without capacity ("unbuffered"), a sender waits until a receiver has taken the item. With
//! capacity, it waits only while the channel is full.
//!
//! In a diagram, "in the channel" includes items whose senders are still waiting for a receiver,
//! although an unbuffered channel stores nothing itself.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use biglock::lock::Outside;

use super::{Chapter, Lesson, Lock, State, Wait, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["lock-4"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-channel-alone",
        "two threads both send into an unbuffered channel before they receive",
        2,
        "? still waits for a receiver",
        |world| to_itself(world, 0),
    )
    .lecture("An unbuffered channel stores nothing: a sender waits until another thread receives."),
    RULES.lesson(
        "course-channel-capacity",
        "two threads both send into a buffered channel before they receive, and both get an item",
        2,
        &[],
        "course-channel-alone",
        |world| to_itself(world, 2),
    )
    .lecture("A buffered channel only postpones the wait until it is full: the lecture avoids it."),
    RULES.flawed(
        "course-channel-open",
        "the sender does not close the channel, and the consumer waits for ever",
        2,
        "? still waits for an item",
        |world| pipe(world, 0, &["consumer"], false),
    )
    .lecture("A consumer that drains a channel blocks forever unless a sender closes the channel."),
    RULES.lesson(
        "course-channel-closed",
        "the sender closes the channel: the consumer gets all items in order, and then the end",
        2,
        &["an item", "a receiver"],
        "course-channel-open",
        |world| pipe(world, 0, &["consumer"], true),
    )
    .lecture("Channels are good for a producer that hands its items to a consumer."),
    RULES.lesson(
        "course-channel-shared",
        "with two consumers, each item in the channel goes to one of them, and both get the end",
        3,
        &["an item"],
        "course-channel-open",
        |world| pipe(world, 2, &["consumer 1", "consumer 2"], true),
    )
    .lecture("Several threads can use one channel without a lock: it has its own."),
];

/// A handle to a Go-style channel. Clones refer to the same channel.
pub struct Channel<T: State> {
    /// The queues of all channels that share a lock with this one, so that `select` can wait on
    /// them together.
    pub(super) group: Lock<Vec<Queue<T>>>,
    /// The index of this channel's queue in `group`.
    pub(super) at: usize,
}

/// The items of one channel.
#[derive(Clone, PartialEq)]
pub struct Queue<T> {
    capacity: usize,
    items: VecDeque<T>,
    sent: u64,
    taken: u64,
    is_closed: bool,
}

impl<T: State> Queue<T> {
    fn new(capacity: usize) -> Queue<T> {
        Queue {
            capacity,
            items: VecDeque::new(),
            sent: 0,
            taken: 0,
            is_closed: false,
        }
    }

    /// Adds an item, and returns its sequence number.
    pub(super) fn push(&mut self, item: T) -> u64 {
        self.items.push_back(item);
        self.sent += 1;
        self.sent
    }

    /// Removes the item that was added last.
    pub(super) fn take_back(&mut self) {
        self.items.pop_back();
        self.sent -= 1;
    }

    /// Whether a receiver took the item with this number.
    pub(super) fn took(&self, number: u64) -> bool {
        self.taken >= number
    }

    /// Whether a receive would return without blocking: there is an item, or the channel is closed.
    pub(super) fn is_ready(&self) -> bool {
        !self.items.is_empty() || self.is_closed
    }

    /// Takes the first item.
    pub(super) fn take(&mut self) -> Option<T> {
        let item = self.items.pop_front()?;
        self.taken += 1;
        Some(item)
    }
}

impl<T: State> State for Vec<Queue<T>> {
    fn show(&self) -> String {
        let queues = self.iter().map(|queue| {
            let items: Vec<String> = queue.items.iter().map(T::show).collect();
            let end = if queue.is_closed { ", closed" } else { "" };
            format!("[{}]{end}", items.join(", "))
        });
        let queues: Vec<String> = queues.collect();
        format!("in the channel: {}", queues.join(" and "))
    }
}

impl<T: State> Clone for Channel<T> {
    fn clone(&self) -> Channel<T> {
        Channel {
            group: self.group.clone(),
            at: self.at,
        }
    }
}

impl<T: State> Channel<T> {
    /// Creates a channel with capacity `capacity`, which appears as `name` in the diagram.
    pub fn new(world: &World, name: &'static str, capacity: usize) -> Channel<T> {
        let [channel] = Channel::group(world, name, [capacity]);
        channel
    }

    /// Creates one channel for each capacity in `capacities`. The channels share a lock, so that a
    /// thread can wait on several of them at once.
    pub fn group<const N: usize>(
        world: &World,
        name: &'static str,
        capacities: [usize; N],
    ) -> [Channel<T>; N] {
        let group = lock(world, name, capacities.map(Queue::new).to_vec());
        std::array::from_fn(|at| Channel {
            group: group.clone(),
            at,
        })
    }

    /// Sends an item. A buffered channel blocks while it is full, and an unbuffered channel blocks
    /// until a receiver has taken the item.
    pub fn send(&self, outside: &mut Outside, item: T) {
        let at = self.at;
        self.group.enter(outside, "send", |group| {
            let capacity = group[at].capacity;
            if capacity > 0 {
                group.wait("room", |group| group[at].items.len() < capacity);
            }
            let number = group[at].push(item);
            if capacity == 0 {
                group.wait("a receiver", |group| group[at].took(number));
            }
        });
    }

    /// Waits for an item. Returns `None` when the channel is closed and empty.
    pub fn receive(&self, outside: &mut Outside) -> Option<T> {
        let at = self.at;
        self.group.enter(outside, "receive", |group| {
            group.wait("an item", |group| group[at].is_ready());
            group[at].take()
        })
    }

    /// Closes the channel, which tells the receivers that no more items will follow.
    pub fn close(&self, outside: &mut Outside) {
        let at = self.at;
        self.group
            .enter(outside, "close", |group| group[at].is_closed = true);
    }
}

impl State for bool {
    fn show(&self) -> String {
        self.to_string()
    }
}

impl State for u8 {
    fn show(&self) -> String {
        self.to_string()
    }
}

impl State for &'static str {
    fn show(&self) -> String {
        self.to_string()
    }
}

/// Two threads that each send first and receive afterwards.
fn to_itself(world: &World, capacity: usize) {
    let channel = Channel::new(world, "channel", capacity);
    for name in ["thread 1", "thread 2"] {
        let channel = channel.clone();
        world.thread(name, move |outside| {
            channel.send(outside, 1);
            assert_eq!(channel.receive(outside), Some(1));
        });
    }
}

/// A producer sends two items to the `consumers`, and then closes the channel if `closes` is true.
/// Closing is the producer's job, because only the producer knows that no more items follow.
fn pipe(world: &World, capacity: usize, consumers: &[&'static str], closes: bool) {
    let channel = Channel::new(world, "channel", capacity);
    // All received items. Used only by the final assertion, not by the example program.
    let taken = Arc::new(Mutex::new(Vec::new()));
    for &name in consumers {
        let (channel, taken) = (channel.clone(), taken.clone());
        world.thread(name, move |outside| {
            let mut own = Vec::new();
            while let Some(item) = channel.receive(outside) {
                own.push(item);
            }
            assert!(
                own.is_sorted(),
                "items come in the order in which they were sent"
            );
            taken.lock().expect("no thread panics").extend(own);
        });
    }
    world.thread("producer", move |outside| {
        for item in 1..=2 {
            channel.send(outside, item);
        }
        if closes {
            channel.close(outside);
        }
    });
    world.finally(move || {
        let mut taken = taken.lock().expect("no thread panics").clone();
        taken.sort_unstable();
        assert_eq!(taken, [1, 2], "each item is taken once");
    });
}
