//! Small services built on a node. Each has a correct version and one with a common mistake.

use std::time::Duration;

use biglock::kv::{Command, KvStore};
use biglock::lock::WaitState;
use biglock_verify::user_checks::{Check, Scenario, Setup};

use crate::around_node::{sum, timely};

/// Each check's property holds its expected output, as in [`crate::around_node::CHECKS`].
#[rustfmt::skip]
pub const CHECKS: &[Check] = &[
    Check::new("redirects", "holds in the searched part;timers", 2, redirect::<true>),
    Check::new("trusts-is-leader", "FAILED;the leader has refused", 2, redirect::<false>),
    Check::new("caches-by-index", "holds in every interleaving", 2, cache::<true>),
    Check::new("caches-by-arrival", "FAILED;the cache is stale", 2, cache::<false>),
    Check::new("keeps-its-proposal", "holds in every listed case", 1, retry::<true>),
    Check::new("repeats-its-proposal", "FAILED;has run twice;timed out", 1, retry::<false>),
    Check::new("registers-first", "holds in every listed case", 1, register::<true>),
    Check::new("registers-last", "FAILED;deadlock", 1, register::<false>),
    Check::new("awaits-the-last", "holds in the searched part;timely_replies", 1, batch::<true>),
    Check::new("awaits-the-first", "FAILED;a write is missing", 1, batch::<false>),
];

// The states of a request.
const REGISTERED: u64 = 1;
const ANSWERED: u64 = 2;

/// The buggy version assumes that `propose` succeeds after `is_leader` has returned true, but the
/// node may lose its leadership between the two calls.
fn redirect<const RIGHT: bool>(scenario: &Scenario) {
    let store = KvStore::new();
    let node = scenario.leader(Setup::default(), store.clone());
    let (rival, deposed) = (scenario.clone(), node.clone());
    scenario.thread("rival", move |outside| rival.depose(outside, &deposed));
    scenario.thread("server", move |_| {
        if !node.is_leader() {
            return;
        }
        match node.propose(Command::put("key", "a")) {
            Ok(proposal) => assert!(proposal.wait().is_err() || store.get("key").is_some()),
            Err(_) => assert!(RIGHT, "the leader has refused"),
        }
    });
}

/// The buggy version caches whichever reply arrives last, but concurrent clients may not get their
/// replies in log order.
fn cache<const RIGHT: bool>(scenario: &Scenario) {
    let node = scenario.leader(Setup::default(), KvStore::new());
    let cached = sum(scenario);
    for name in ["ann", "bob"] {
        let (node, cached) = (node.clone(), cached.clone());
        scenario.thread(name, move |outside| {
            let proposal = node.propose(Command::put("key", name)).unwrap();
            let index = proposal.index();
            proposal.wait().unwrap();
            cached.enter(outside, "cache", |cached| {
                let before = cached.0;
                cached.0 = if RIGHT { before.max(index) } else { index };
                assert!(cached.0 >= before, "the cache is stale");
            });
        });
    }
}

/// The buggy version proposes its command again after a timeout. The first proposal may still
/// commit, so the command can run twice.
fn retry<const RIGHT: bool>(scenario: &Scenario) {
    let store = KvStore::new();
    let node = scenario.leader(Setup::default(), store.clone());
    scenario.thread("client", move |_| {
        let append = || node.propose(Command::append("key", "a")).unwrap();
        if let Err(pending) = append().wait_for(Duration::from_millis(50)) {
            if RIGHT { pending } else { append() }.wait().unwrap();
        }
        assert_eq!(store.get("key").unwrap(), "a", "the command has run twice");
    });
}

/// The buggy version registers its request only after `propose_then`. The callback may already have
/// run by then, so the server waits for ever.
fn register<const RIGHT: bool>(scenario: &Scenario) {
    let node = scenario.leader(Setup::default(), KvStore::new());
    let request = sum(scenario);
    scenario.thread("server", move |outside| {
        if RIGHT {
            request.enter(outside, "register", |request| request.0 = REGISTERED);
        }
        let answered = request.clone();
        node.propose_then(Command::put("key", "a"), move |outside, _| {
            answered.enter(&mut outside.again(), "answer", |request| {
                if request.0 == REGISTERED {
                    request.0 = ANSWERED;
                }
            });
        })
        .unwrap();
        request.enter(outside, "await", |request| {
            if !RIGHT {
                request.0 = REGISTERED;
            }
            request.wait_until((), "the answer", |request, _| match request.0 {
                ANSWERED => WaitState::Ready(()),
                _ => WaitState::NotBefore(None),
            });
        });
    });
}

/// The buggy version waits only until the first of two commands is applied, and then expects to see
/// both writes.
fn batch<const RIGHT: bool>(scenario: &Scenario) {
    let store = KvStore::new();
    let node = scenario.leader(timely(), store.clone());
    scenario.thread("client", move |_| {
        let [first, last] =
            ["first", "last"].map(|key| node.propose(Command::put(key, "a")).unwrap());
        let index = if RIGHT { last.index() } else { first.index() };
        node.wait_for_applied(index, Duration::from_secs(10))
            .unwrap();
        assert_eq!(store.len(), 2, "a write is missing");
    });
}
