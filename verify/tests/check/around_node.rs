//! Small correct and buggy programs that use a node, each with the verdict that the checker must
//! give.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use biglock::kv::{Command, KvStore};
use biglock::lock::{Monitor, WaitState};
use biglock::{Applied, Bytes, Node, Outside, RestoreError, StateMachine, Time, Undecided};
use biglock_verify::user_checks::{Check, Scenario, Setup};

use crate::misused::Sum;

const SECOND: Duration = Duration::from_secs(1);
const TIMELY: &str = "holds in the searched part;as `Setup::timely_replies` states";

/// Each check's property (the second argument) holds its expected output: substrings, separated by
/// `;`, that the verdict must contain in this order.
#[rustfmt::skip]
pub const CHECKS: &[Check] = &[
    Check::new("acknowledges", "holds in every interleaving", 2, |s| {
        server(s, Setup::default(), true)
    }),
    Check::new("forgets-to-wait", "FAILED;it is missing;replied late;!timely", 2, |s| {
        server(s, Setup::default(), false)
    }),
    Check::new("forgets-to-wait-timely", "FAILED;it is missing", 2, |s| server(s, timely(), false)),
    Check::new("reads-after-wait", "holds in every listed case", 1, |s| reads(s, false)),
    Check::new("reads-before-wait", "FAILED;it is missing", 1, |s| reads(s, true)),
    Check::new("waits-again", "holds in every listed case", 1, |s| {
        impatient(s, Setup::default(), false)
    }),
    Check::new("proposes-again", "FAILED;not once;timed out;`Setup::timely_replies`", 1, |s| {
        impatient(s, Setup::default(), true)
    }),
    Check::new("proposes-again-slow", "FAILED;not once;timed out;!timely", 1, |s| {
        impatient(s, Setup::default().slow_network(), true)
    }),
    Check::new("proposes-again-timely", TIMELY, 1, |s| impatient(s, timely(), true)),
    Check::new("slow-and-timely", "FAILED;contradicts", 1, |s| {
        impatient(s, timely().slow_network(), false)
    }),
    Check::new("timeout", "FAILED;timed out", 1, |s| expects_reply(s, Setup::default(), 60_000)),
    Check::new("timeout-timely", TIMELY, 1, |s| expects_reply(s, timely(), 1)),
    Check::new("endless-timeout", "holds in every listed case", 1, |s| {
        expects_reply(s, Setup::default(), u64::MAX)
    }),
    Check::new("timeout-observed", TIMELY, 2, |s| {
        let (node, _) = leader(s, timely());
        let other = node.clone();
        s.thread("ann", move |_| assert!(node.propose(append()).unwrap().wait_for(SECOND).is_ok()));
        s.thread("bob", move |_| assert!(other.is_leader()));
    }),
    Check::new("deadline-timely", TIMELY, 1, |s| {
        let ((node, _), results) = (leader(s, timely()), sum(s));
        s.thread("ann", move |outside| {
            propose_and_count(&node, &results);
            sleep_until(&results, outside, Time::ZERO + SECOND);
            assert_counted(&results, outside);
        });
    }),
    Check::new("pause", "FAILED;`Setup::timely_replies`", 2, |s| pause(s, Setup::default())),
    Check::new("pause-timely", TIMELY, 2, |s| pause(s, timely())),
    Check::new("slow-state", "holds in every interleaving", 2, |s| slow_state(s, false)),
    Check::new("barrier-for-wait", "FAILED;it is missing;replied late", 2, |s| slow_state(s, true)),
    Check::new("appends", "holds in every interleaving", 2, appends),
    Check::new("lost-update", "FAILED;an update is lost", 3, lost_update),
    Check::new("callback", "holds in every interleaving", 2, |s| callback(s, true)),
    Check::new("callback-unawaited", "FAILED;no callback yet", 2, |s| callback(s, false)),
    Check::new("deposed", "holds in the searched part;timers", 2, |s| deposed(s, false)),
    Check::new("deposed-hopes", "FAILED;it is missing", 2, |s| deposed(s, true)),
    Check::new("lease-checked", "holds in every listed case", 1, |s| lease(s, true)),
    Check::new("lease-assumed", "FAILED;has expired;twice as long", 1, |s| lease(s, false)),
    Check::new("strict-deadline", "holds in every listed case", 1, strict_deadline),
    Check::new("just-late", "FAILED;just late;1 ms after", 1, just_late),
    Check::new("timeout-in-a-crowd", "FAILED;no news", 4, |s| {
        let (sum, end) = (crate::ordinary::crowd(s), Time::from_millis(80));
        s.thread("dan", move |outside| sum.enter(outside, "wait", |sum| {
            sum.wait_until((), "news", |sum, now| {
                WaitState::ready_if(sum.0 > 0 || now >= end, Some(end))
            });
            assert!(sum.0 > 0, "no news");
        }));
    }),
    Check::new("first-value", "holds in every interleaving", 3, first_value),
    Check::new("first-value-unawaited", "holds in the searched part;set-up", 1, |s| {
        unawaited_setup(s, Setup::default())
    }),
    Check::new("first-value-late", "FAILED;it is missing", 1, |s| {
        unawaited_setup(s, Setup::default().slow_network())
    }),
    Check::new("setup-waits", "FAILED;deadlock;the set-up waits", 1, |s| {
        s.leader(Setup::default(), ());
        await_sum(&sum(s), &mut Outside::claim("setup"));
    }),
    Check::new("silent", "holds in the searched part;timers", 1, |s| silent(s, Setup::default())),
    Check::new("silent-upkeep", "holds in the searched part;timers", 2, |s| {
        silent(s, Setup::default().upkeep())
    }),
    Check::new("transfer", "holds in the searched part;timers", 1, |s| {
        alone(s, |node, _| assert!(node.transfer_leadership(2).is_err()))
    }),
    Check::new("endless-retry", "FAILED;deadlock;`Node::shutdown`", 1, |s| {
        let node = s.leader(Setup::default().silent(), ());
        s.thread("ann", move |_| while node.read_barrier().is_err() {});
    }),
    Check::new("gives-up", "holds in the searched part", 2, |s| scripted(s, 401)),
    Check::new("too-little-time", "FAILED;deadlock;`pass_time`;300 ms", 2, |s| scripted(s, 399)),
    Check::new("drops-the-node", "holds in the searched part;last handle", 1, |s| {
        drops(s, Setup::default())
    }),
    Check::new("drops-it-early", "FAILED;it is missing;the node stopped", 1, |s| {
        drops(s, Setup::default().slow_network())
    }),
    Check::new("shuts-down", "holds in every listed case", 1, shuts_down),
    Check::new("begins-with-shutdown", "holds in every interleaving", 2, |s| {
        let node = s.leader(Setup::default(), ());
        for name in ["ann", "bob"] {
            let node = node.clone();
            s.thread(name, move |_| node.shutdown().unwrap());
        }
    }),
    Check::new("pipeline", "holds in the searched part;only sampled", 1, |s| {
        alone(s, |node, _| {
            let all = [(); 5].map(|()| node.propose(append()).unwrap());
            assert!(all.into_iter().all(|proposal| proposal.wait().is_ok()));
        })
    }),
    Check::new("std-channel", "holds in the searched part;blocks on std", 1, |s| {
        alone(s, |node, _| {
            let (sender, results) = mpsc::channel();
            node.propose_then(append(), move |_, result| _ = sender.send(result)).unwrap();
            assert!(results.recv().unwrap().is_ok());
        })
    }),
    Check::new("std-timeout", "holds in the searched part;blocks on std", 1, |s| {
        alone(s, |node, _| {
            let (sender, results) = mpsc::channel();
            node.propose_then(append(), move |_, result| _ = sender.send(result)).unwrap();
            assert!(results.recv_timeout(SECOND).unwrap().is_ok());
        })
    }),
    Check::new("two-symptoms", "1 expected failure found", 2, two_symptoms).finds("deep"),
];

/// A `KvStore` whose `is_instant` is false, so that its commands run on the apply thread.
struct SlowStore(KvStore);

impl StateMachine for SlowStore {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        self.0.apply(at, command)
    }

    fn snapshot(&mut self) -> Bytes {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }
}

pub fn timely() -> Setup {
    Setup::default().timely_replies()
}

fn append() -> Command {
    Command::append("marks", "x")
}

fn marks(store: &KvStore) -> usize {
    store.get("marks").map_or(0, |marks| marks.len())
}

fn assert_marked(store: &KvStore) {
    assert!(marks(store) > 0, "it is missing");
}

/// Creates a leader, and keeps a handle to it so that it runs until the end of the check.
fn leader(scenario: &Scenario, setup: Setup) -> (Arc<Node>, KvStore) {
    let store = KvStore::new();
    let node = scenario.leader(setup, store.clone());
    let kept = node.clone();
    scenario.finally(move || drop(kept));
    (node, store)
}

fn alone(scenario: &Scenario, body: impl FnOnce(&Node, &KvStore) + Send + 'static) {
    let (node, store) = leader(scenario, Setup::default());
    scenario.thread("ann", move |_| body(&node, &store));
}

pub fn sum(scenario: &Scenario) -> Arc<Monitor<Sum>> {
    scenario.monitor(Sum(0), |sum| sum.0.to_string())
}

fn await_sum(sum: &Monitor<Sum>, outside: &mut Outside) {
    sum.enter(outside, "wait", |sum| {
        sum.wait_until((), "news", |sum, _| WaitState::ready_if(sum.0 > 0, None));
    });
}

/// Returns the time at which the thread wakes.
fn sleep_until(clock: &Monitor<Sum>, outside: &mut Outside, end: Time) -> Time {
    clock.enter(outside, "sleep", |section| {
        section.wait_until((), "the end", |_, now| {
            WaitState::ready_if(now >= end, Some(end))
        });
        section.now()
    })
}

fn server(scenario: &Scenario, setup: Setup, waits: bool) {
    let (node, store) = leader(scenario, setup);
    let sent = sum(scenario);
    let received = sent.clone();
    scenario.thread("server", move |outside| {
        let proposal = node.propose(append()).unwrap();
        if waits {
            proposal.wait().unwrap();
        }
        sent.enter(outside, "reply", |sum| sum.0 += 1);
    });
    scenario.thread("client", move |outside| {
        await_sum(&received, outside);
        assert_marked(&store);
    });
}

fn reads(scenario: &Scenario, is_early: bool) {
    alone(scenario, move |node, store| {
        let proposal = node.propose(append()).unwrap();
        if is_early {
            assert_marked(store);
        }
        proposal.wait().unwrap();
        assert_marked(store);
    });
}

fn expects_reply(scenario: &Scenario, setup: Setup, millis: u64) {
    let (node, _) = leader(scenario, setup);
    scenario.thread("ann", move |_| {
        let proposal = node.propose(append()).unwrap();
        assert!(proposal.wait_for(Duration::from_millis(millis)).is_ok());
    });
}

/// Assumes that a proposal commits before the node gives it up.
fn pause(scenario: &Scenario, setup: Setup) {
    let ((node, _), there) = (leader(scenario, setup.upkeep()), scenario.clone());
    scenario.thread("ann", move |outside| {
        let proposal = node.propose(append()).unwrap();
        there.pass_time(outside, Time::from_millis(600));
        proposal.wait().unwrap();
    });
}

fn impatient(scenario: &Scenario, setup: Setup, repeats: bool) {
    let (node, store) = leader(scenario, setup);
    scenario.thread("ann", move |_| {
        let result = match node.propose(append()).unwrap().wait_for(SECOND) {
            Ok(result) => result,
            Err(_) if repeats => node.propose(append()).unwrap().wait(),
            Err(proposal) => proposal.wait(),
        };
        assert!(result.is_ok() && marks(&store) == 1, "not once");
    });
}

fn slow_state(scenario: &Scenario, trusts_barrier: bool) {
    let store = KvStore::new();
    let node = scenario.leader(Setup::default(), SlowStore(store.clone()));
    scenario.thread("ann", move |_| {
        let is_done = node.propose(append()).unwrap().wait_for(SECOND).is_ok();
        if is_done || trusts_barrier && node.read_barrier().is_ok() {
            assert_marked(&store);
        }
    });
}

fn appends(scenario: &Scenario) {
    let (node, store) = leader(scenario, Setup::default());
    for name in ["ann", "bob"] {
        let node = node.clone();
        scenario.thread(name, move |_| _ = node.propose(append()).unwrap().wait());
    }
    scenario.finally(move || assert_eq!(marks(&store), 2));
}

fn lost_update(scenario: &Scenario) {
    let store = KvStore::new();
    let node = scenario.leader(Setup::default(), SlowStore(store.clone()));
    for name in ["ann", "bob"] {
        let (node, store) = (node.clone(), store.clone());
        scenario.thread(name, move |_| {
            node.read_barrier().unwrap();
            let put = Command::put("marks", "x".repeat(marks(&store) + 1));
            node.propose(put).unwrap().wait().unwrap();
        });
    }
    scenario.finally(move || assert!(marks(&store) == 2, "an update is lost"));
}

fn propose_and_count(node: &Node, results: &Arc<Monitor<Sum>>) {
    let results = results.clone();
    let proposed = node.propose_then(append(), move |outside, _| {
        results.enter(&mut outside.again(), "count", |sum| sum.0 += 1);
    });
    proposed.unwrap();
}

fn assert_counted(results: &Monitor<Sum>, outside: &mut Outside) {
    results.enter(outside, "look", |sum| {
        assert!(sum.0 == 1, "no callback yet")
    });
}

fn callback(scenario: &Scenario, waits: bool) {
    let ((node, _), results) = (leader(scenario, Setup::default()), sum(scenario));
    let other = node.clone();
    scenario.thread("ann", move |outside| {
        propose_and_count(&node, &results);
        if waits {
            await_sum(&results, outside);
        }
        assert_counted(&results, outside);
    });
    scenario.thread("bob", move |_| assert!(other.is_leader()));
}

fn shuts_down(scenario: &Scenario) {
    let ((node, _), results) = (leader(scenario, Setup::default()), sum(scenario));
    scenario.thread("ann", move |outside| {
        propose_and_count(&node, &results);
        node.shutdown().unwrap();
        assert_counted(&results, outside);
    });
}

fn deposed(scenario: &Scenario, hopes: bool) {
    let (node, store) = leader(scenario, Setup::default());
    let (there, other) = (scenario.clone(), node.clone());
    scenario.thread("ann", move |_| {
        if node
            .propose(append())
            .is_ok_and(|it| it.wait().is_ok() || hopes)
        {
            assert_marked(&store);
        }
    });
    scenario.thread("rival", move |outside| there.depose(outside, &other));
}

fn lease(scenario: &Scenario, looks_again: bool) {
    let ((node, _), clock) = (leader(scenario, Setup::default()), sum(scenario));
    scenario.thread("holder", move |outside| {
        let is_valid = sleep_until(&clock, outside, Time::from_millis(80)) < Time::from_millis(100);
        if is_valid || !looks_again {
            node.propose(append()).unwrap().wait().unwrap();
            assert!(is_valid, "the lease has expired");
        }
    });
}

fn strict_deadline(scenario: &Scenario) {
    let (clock, end) = (sum(scenario), Time::from_millis(80));
    scenario.thread("ann", move |outside| {
        clock.enter(outside, "sleep", |section| {
            section.wait_until((), "the end", |_, now| {
                WaitState::ready_if(now > end, Some(end))
            });
        });
    });
}

fn just_late(scenario: &Scenario) {
    let (clock, end) = (sum(scenario), Time::from_millis(80));
    scenario.thread("ann", move |outside| {
        let delay = sleep_until(&clock, outside, end).since(end);
        assert!(!(1..10).contains(&delay.as_millis()), "just late");
    });
}

fn first_value(scenario: &Scenario) {
    let store = KvStore::new();
    let setup = scenario.choose([Setup::default(), Setup::default().slow_network()]);
    let node = scenario.leader(setup.slow_disk(), SlowStore(store.clone()));
    node.propose(append()).unwrap().wait().unwrap();
    node.propose(append())
        .unwrap()
        .wait_for(SECOND)
        .unwrap()
        .unwrap();
    let results = sum(scenario);
    propose_and_count(&node, &results);
    await_sum(&results, &mut Outside::claim("setup"));
    node.read_barrier().unwrap();
    node.snapshot().unwrap();
    scenario.thread("ann", move |_| {
        assert!(node.is_leader() && marks(&store) == 3)
    });
}

fn unawaited_setup(scenario: &Scenario, setup: Setup) {
    let (node, store) = leader(scenario, setup);
    drop(node.propose(append()));
    scenario.thread("ann", move |_| {
        assert!(node.is_leader());
        assert_marked(&store);
    });
}

fn silent(scenario: &Scenario, setup: Setup) {
    let (node, _) = leader(scenario, setup.silent());
    assert!(node.read_barrier().is_err());
    scenario.thread("ann", move |_| {
        let result = node.propose(append()).unwrap().wait();
        assert!(matches!(result, Err(Undecided::Unknown)));
        assert!(node.read_barrier().is_err());
    });
}

fn scripted(scenario: &Scenario, millis: u64) {
    let (node, _) = leader(scenario, Setup::default().silent().upkeep());
    let there = scenario.clone();
    scenario.thread("ann", move |outside| {
        let proposal = node.propose(append()).unwrap();
        there.pass_time(outside, Time::from_millis(millis));
        assert!(proposal.wait().is_err());
    });
}

fn drops(scenario: &Scenario, setup: Setup) {
    let store = KvStore::new();
    let node = scenario.leader(setup, store.clone());
    scenario.thread("ann", move |_| drop(node.propose(append())));
    scenario.finally(move || assert_marked(&store));
}

/// A program with two failures. The searches with a preemption bound find "shallow" first, while
/// the unbounded search first finds "deep", which needs several preemptions. A check that expects
/// "deep" must still pass.
fn two_symptoms(scenario: &Scenario) {
    let order = sum(scenario);
    for (name, digit) in [("ann", 1), ("bob", 2)] {
        let order = order.clone();
        scenario.thread(name, move |outside| {
            for _ in 0..3 {
                order.enter(outside, "add", |order| {
                    order.0 = order.0 * 10 + digit;
                    assert!(order.0 != 121_212, "deep");
                    assert!(order.0 != 2, "shallow");
                });
            }
        });
    }
}
