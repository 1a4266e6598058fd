//! Go's `select`, which waits on several channels at once, and its use for fan-in.
//!
//! Fan-in merges several channels into one. Here Joe and Ann each send words on their own channel,
//! and a third thread forwards them. If that thread alternates between the channels, it blocks on
//! Joe's channel after Joe has finished, while Ann still has words to send. With select, it
//! receives from whichever channel is ready.
//!
//! Select needs one lock for all its channels. Otherwise an item could arrive on the first channel
//! while the thread looks at the second, and the thread would go to sleep without noticing the
//! item.

use biglock::lock::Outside;

use super::channel::Channel;
use super::{Chapter, Lesson, State, Wait};
use crate::world::World;

const RULES: Chapter = Chapter(&["lock-4"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-fan-in-turns",
        "a thread combines two channels: it receives in turns, and waits for the silent one",
        3,
        "? still waits for an item",
        |world| combine(world, in_turns),
    )
    .lecture("A receiver that takes turns waits for a silent sender while another one is ready."),
    RULES.lesson(
        "course-fan-in",
        "a thread combines two channels: it receives from the one that is ready, and loses no word",
        3,
        &["Joe is first", "Ann is first"],
        "course-fan-in-turns",
        |world| combine(world, as_they_come),
    )
    .lecture("Fan-in: combine several channels into one, so that each sender has its own speed."),
];

impl<T: State> Channel<T> {
    /// Waits until one of `channels` is ready, and returns its index and the received item (`None`
    /// if it is closed). The channels must come from one call of `Channel::group`. If several are
    /// ready, this picks the first, whereas Go picks one at random.
    pub fn select<const N: usize>(
        outside: &mut Outside,
        channels: [&Channel<T>; N],
    ) -> (usize, Option<T>) {
        channels[0].group.enter(outside, "select", |group| {
            group.wait("any item", |group| {
                channels.iter().any(|channel| group[channel.at].is_ready())
            });
            let mut ready = channels.iter();
            let which = ready.position(|channel| group[channel.at].is_ready());
            let which = which.expect("the wait is over");
            (which, group[channels[which].at].take())
        })
    }

    /// A select between sending `item` on this unbuffered channel and receiving from `other`.
    /// Returns true if a receiver took `item`, and false if `other` became ready first. No other
    /// thread may send on this channel.
    pub fn send_unless(&self, outside: &mut Outside, item: T, other: &Channel<T>) -> bool {
        let (own, other) = (self.at, other.at);
        self.group.enter(outside, "select", |group| {
            let number = group[own].push(item);
            group.wait("a receiver or an item", |group| {
                group[own].took(number) || group[other].is_ready()
            });
            let is_sent = group[own].took(number);
            if !is_sent {
                group[own].take_back();
                group[other].take();
            }
            is_sent
        })
    }
}

/// Receives the next word.
type Receive = fn(&mut Outside, turn: usize, joe: &Words, ann: &Words) -> Option<&'static str>;
type Words = Channel<&'static str>;

fn in_turns(outside: &mut Outside, turn: usize, joe: &Words, ann: &Words) -> Option<&'static str> {
    [joe, ann][turn % 2].receive(outside)
}

fn as_they_come(outside: &mut Outside, _: usize, joe: &Words, ann: &Words) -> Option<&'static str> {
    Channel::select(outside, [joe, ann]).1
}

fn combine(world: &World, receive: Receive) {
    // The buffers hold all the words, so no sender blocks. This keeps the search small.
    let [joe, ann] = Channel::group(world, "Joe and Ann", [1, 2]);
    let all = Channel::new(world, "all", 3);
    let senders: [(_, &Words, &[_]); 2] = [
        ("Joe", &joe, &["hello from Joe"]),
        ("Ann", &ann, &["hello from Ann", "bye from Ann"]),
    ];
    for (name, channel, words) in senders {
        let channel = channel.clone();
        world.thread(name, move |outside| {
            for word in words {
                channel.send(outside, *word);
            }
        });
    }
    let combined = all.clone();
    world.thread("fan-in", move |outside| {
        for turn in 0..3 {
            let word = receive(outside, turn, &joe, &ann).expect("both stay open");
            combined.send(outside, word);
        }
    });
    let there = world.clone();
    world.finally(move || {
        let outside = &mut Outside::claim("receiver");
        let words = [(); 3].map(|()| all.receive(outside).expect("it stays open"));
        let at = |word| words.iter().position(|other| *other == word);
        let joe = at("hello from Joe");
        let (hello, bye) = (at("hello from Ann"), at("bye from Ann"));
        let is_complete = joe.is_some() && hello.is_some() && hello < bye;
        assert!(is_complete, "a word is lost: {words:?}");
        there.reached(if joe < hello {
            "Joe is first"
        } else {
            "Ann is first"
        });
    });
}
