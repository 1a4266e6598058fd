//! The bank: Alice and Bob transfer money, and an auditor reads both accounts.
//!
//! Both versions hold the lock for every access, but that is not enough. A lock must protect an
//! invariant, here that the two balances add up to four. The first version releases the lock
//! between a withdrawal and its deposit, so the auditor can see the invariant broken.

use biglock::lock::Outside;

use super::{Chapter, Lesson, Lock, State, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["lock-2", "invariants"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES
        .flawed(
            "course-bank-two-sections",
            "a transfer is two critical sections, and the auditor sees money missing",
            3,
            "money is missing",
            |world| open(world, in_two_sections),
        )
        .lecture("A lock around every access is not enough: it must cover the whole change."),
    RULES
        .lesson(
            "course-bank",
            "a transfer is one critical section, and no audit sees money missing",
            3,
            &["before any transfer", "between two transfers"],
            "course-bank-two-sections",
            |world| open(world, in_one_section),
        )
        .lecture(
            "Locks protect invariants: break them only while holding the lock, and restore them.",
        ),
];

#[derive(Clone, PartialEq)]
struct Bank {
    alice: u8,
    bob: u8,
}

impl State for Bank {
    fn show(&self) -> String {
        format!("alice {}, bob {}", self.alice, self.bob)
    }
}

/// Transfers one unit of money from Alice to Bob if `to_bob` is true, and otherwise from Bob to
/// Alice.
type Transfer = fn(&Lock<Bank>, &mut Outside, to_bob: bool);

fn in_two_sections(bank: &Lock<Bank>, outside: &mut Outside, to_bob: bool) {
    bank.enter(outside, "withdraw", |bank| {
        if to_bob {
            bank.alice -= 1
        } else {
            bank.bob -= 1
        }
    });
    bank.enter(outside, "deposit", |bank| {
        if to_bob {
            bank.bob += 1
        } else {
            bank.alice += 1
        }
    });
}

fn in_one_section(bank: &Lock<Bank>, outside: &mut Outside, to_bob: bool) {
    bank.enter(outside, "transfer", |bank| {
        if to_bob {
            bank.alice -= 1;
            bank.bob += 1;
        } else {
            bank.bob -= 1;
            bank.alice += 1;
        }
    });
}

fn open(world: &World, transfer: Transfer) {
    let bank = lock(world, "bank", Bank { alice: 2, bob: 2 });
    for (name, to_bob) in [("alice", true), ("bob", false)] {
        let bank = bank.clone();
        world.thread(name, move |outside| {
            transfer(&bank, outside, to_bob);
            transfer(&bank, outside, to_bob);
        });
    }
    let there = world.clone();
    world.thread("auditor", move |outside| {
        for _ in 0..2 {
            bank.enter(outside, "audit", |bank| {
                let both = bank.alice + bank.bob;
                assert_eq!(both, 4, "money is missing, or there is too much");
                there.reached(match bank.alice {
                    2 => "before any transfer",
                    _ => "between two transfers",
                });
            });
        }
    });
}
