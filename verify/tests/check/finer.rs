//! Tests the *finer search*, which also switches threads after an unlock and before a `KvStore`
//! read, and delays wake-ups. The checks are bugs that only this search finds, and their fixes.

use std::sync::{Arc, Mutex, mpsc};

use biglock::Time;
use biglock::kv::{Command, KvStore};
use biglock::lock::WaitState;
use biglock_verify::user_checks::{Check, Scenario, Setup};

use crate::around_node::sum;

/// Each check's property holds its expected output, as in [`crate::around_node::CHECKS`].
#[rustfmt::skip]
pub const CHECKS: &[Check] = &[
    Check::new("sends-inside", "holds in every interleaving;budget is 200", 2, tickets::<true>),
    Check::new("sends-after", "FAILED;overtaken;after an unlock;`Check::without_finer_search`", 2,
        tickets::<false>),
    Check::new("opts-out", "holds in the searched part;turns off the finer search;!budget", 2,
        tickets::<false>).without_finer_search(),
    Check::new("sends-inside-unfound", "FAILED;no execution failed", 2, tickets::<true>)
        .finds("overtaken"),
    Check::new("sends-after-found", "1 expected failure found", 2, tickets::<false>)
        .finds("overtaken"),
    Check::new("sends-after-scripted", "FAILED;overtaken", 3, |s| {
        tickets::<false>(s);
        let there = s.clone();
        s.thread("clock", move |outside| there.pass_time(outside, Time::from_millis(1)));
    }),
    Check::new("last-choice", "FAILED;overtaken", 2, |s| match s.choose(0..40) {
        39 => tickets::<false>(s),
        _ => busy(s),
    }),
    Check::new("looks-at-the-clock", "holds in every interleaving", 2, permit::<true>),
    Check::new("trusts-the-clock", "FAILED;expired;1 ms before", 2, permit::<false>),
    Check::new("reads-once", "holds in every interleaving", 2, |s| reader(s, once, true)),
    Check::new("reads-twice", "FAILED;has changed;before a read", 2, |s| reader(s, twice, true)),
    Check::new("reads-once-first", "holds in every interleaving", 2, |s| reader(s, once, false)),
    Check::new("reads-twice-first", "FAILED;has changed", 2, |s| reader(s, twice, false)),
    Check::new("reads-under-locks", "holds in every interleaving", 2, reads_under_locks),
    Check::new("holds-std-lock", "holds in the searched part;blocks on std", 2, holds_std_lock),
];

/// Two threads each take a ticket number under a lock, and send it on a channel. The buggy version
/// sends after unlocking, so the tickets can arrive out of order.
fn tickets<const RIGHT: bool>(scenario: &Scenario) {
    let (drawn, (sender, queue)) = (sum(scenario), mpsc::channel());
    for name in ["ann", "bob"] {
        let (drawn, sender) = (drawn.clone(), sender.clone());
        scenario.thread(name, move |outside| {
            let unsent = drawn.enter(outside, "draw", |drawn| {
                drawn.0 += 1;
                Some(drawn.0).filter(|&ticket| !RIGHT || sender.send(ticket).is_err())
            });
            unsent.inspect(|&ticket| sender.send(ticket).unwrap());
        });
    }
    scenario.finally(move || assert!(queue.try_iter().is_sorted(), "a ticket is overtaken"));
}

/// A correct program with many interleavings. In `last-choice`, it must not use up the finer
/// search's execution budget before the search reaches the last choice, which has the bug.
fn busy(scenario: &Scenario) {
    let sum = sum(scenario);
    for name in ["ann", "bob"] {
        let sum = sum.clone();
        scenario.thread(name, move |outside| {
            (0..3).for_each(|_| sum.enter(outside, "add", |sum| sum.0 += 1));
        });
    }
}

/// A seller waits up to 50 ms for an order, but its permit expires after 40 ms. The buggy version
/// assumes that the permit is still valid if the wait did not time out.
fn permit<const RIGHT: bool>(scenario: &Scenario) {
    let (expiry, deadline) = (Time::from_millis(40), Time::from_millis(50));
    let orders = sum(scenario);
    let placed = orders.clone();
    scenario.thread("buyer", move |outside| {
        placed.enter(outside, "order", |orders| orders.0 += 1);
    });
    scenario.thread("seller", move |outside| {
        orders.enter(outside, "sell", |orders| {
            orders.wait_until((), "an order", |orders, now| {
                WaitState::ready_if(orders.0 > 0 || now >= deadline, Some(deadline))
            });
            let sells = orders.now() < if RIGHT { expiry } else { deadline };
            assert!(!sells || orders.now() < expiry, "the permit has expired");
        });
    });
}

fn once(store: &KvStore) {
    assert!(store.len() <= 1);
}

/// Wrongly assumes that two reads see the same state. A command may be applied between them.
fn twice(store: &KvStore) {
    assert!(
        store.is_empty() == store.get("key").is_none(),
        "the store has changed"
    );
}

/// Races `read` against a writer. The reading thread calls `read` after its first critical section
/// if `locks_first` is set, and otherwise before it has taken any lock.
fn reader(scenario: &Scenario, read: fn(&KvStore), locks_first: bool) {
    let (store, own) = (writer(scenario), sum(scenario));
    scenario.thread("reader", move |outside| {
        if locks_first {
            own.enter(outside, "begin", |_| ());
        }
        read(&store);
        own.enter(outside, "end", |_| ());
    });
}

fn writer(scenario: &Scenario) -> KvStore {
    let store = KvStore::new();
    let node = scenario.leader(Setup::default(), store.clone());
    scenario.thread("writer", move |_| {
        node.propose(Command::put("key", "a"))
            .unwrap()
            .wait()
            .unwrap();
    });
    store
}

/// Reads the store twice inside a critical section, an invariant and the final check. This must
/// pass, because the checker does not switch threads at a read in any of those places.
fn reads_under_locks(scenario: &Scenario) {
    let (store, own) = (writer(scenario), sum(scenario));
    let [always, last] = [store.clone(), store.clone()];
    scenario.invariant(move || twice(&always));
    scenario.finally(move || twice(&last));
    scenario.thread("reader", move |outside| {
        own.enter(outside, "read", |_| twice(&store));
    });
}

/// A correct program that hangs the finer search. Each thread still holds a std mutex when it
/// leaves the monitor. If the search switches threads there, the other thread blocks for ever on
/// that mutex, which loom cannot see.
fn holds_std_lock(scenario: &Scenario) {
    let (sum, plain) = (sum(scenario), Arc::new(Mutex::new(())));
    for name in ["ann", "bob"] {
        let (sum, plain) = (sum.clone(), plain.clone());
        scenario.thread(name, move |outside| {
            drop(sum.enter(outside, "take", |_| plain.lock()));
        });
    }
}
