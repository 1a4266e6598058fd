//! State machines that take locks or call the node. The report of a deadlock must name its cause.

use std::sync::{Arc, OnceLock, Weak};

use biglock::lock::WaitState;
use biglock::{Applied, Bytes, Node, Outside, RestoreError, StateMachine};
use biglock_verify::user_checks::{Check, Scenario, Setup};

use crate::around_node::sum;

const BLOCKED: &str = "FAILED;deadlock;state machine is blocked;!timer;!is_instant";
const INLINE: &str = "FAILED;deadlock;state machine is blocked;`is_instant`;!timer";

/// Each check's property holds its expected output, as in [`crate::around_node::CHECKS`].
#[rustfmt::skip]
pub const CHECKS: &[Check] = &[
    Check::new("proposes-locked", "holds in", 3, |s| shared_lock(s, false, Wait::Applied(1))),
    Check::new("proposes-locked-instant", INLINE, 2, |s| shared_lock(s, true, Wait::Applied(1))),
    Check::new("waits-locked", BLOCKED, 3, |s| shared_lock(s, false, Wait::Reply)),
    Check::new("waits-for-too-much", "FAILED;deadlock;!state machine", 3, |s| {
        shared_lock(s, false, Wait::Applied(2))
    }),
    Check::new("apply-proposes", "holds in", 2, follow_up::<false>),
    Check::new("apply-awaits-proposal", BLOCKED, 2, follow_up::<true>),
];

/// A state machine that passes each command to a closure.
struct Hook<F> {
    is_instant: bool,
    on_apply: F,
}

impl<F: FnMut(&[u8]) + Send> StateMachine for Hook<F> {
    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        (self.on_apply)(command);
        Bytes::new()
    }

    fn is_instant(&self) -> bool {
        self.is_instant
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// What the server waits for after it has proposed one command.
enum Wait {
    /// The proposal's reply, without releasing the monitor.
    Reply,
    /// This number of applied commands, on the monitor's condition variable.
    Applied(u64),
}

/// The server proposes while it holds the monitor in which `apply` counts the commands.
fn shared_lock(scenario: &Scenario, is_instant: bool, wait: Wait) {
    let applied = sum(scenario);
    let counter = applied.clone();
    let on_apply = move |_: &[u8]| counter.enter(&mut Outside::caller(), "count", |sum| sum.0 += 1);
    let node = scenario.leader(
        Setup::default().slow_disk(),
        Hook {
            is_instant,
            on_apply,
        },
    );
    scenario.thread("server", move |outside| {
        applied.enter(outside, "serve", |applied| {
            let proposal = node.propose("order").unwrap();
            match wait {
                Wait::Reply => drop(proposal.wait()),
                Wait::Applied(count) => applied.wait_until((), "the commands", |applied, _| {
                    WaitState::ready_if(applied.0 == count, None)
                }),
            }
        });
    });
}

/// Applying an order proposes an invoice. The mistake is to wait for the invoice inside `apply`.
fn follow_up<const WAITS: bool>(scenario: &Scenario) {
    let handle: Arc<OnceLock<Weak<Node>>> = Arc::default();
    let own_node = handle.clone();
    let on_apply = move |command: &[u8]| {
        if command == b"order" {
            let node = own_node.get().and_then(Weak::upgrade).unwrap();
            let invoice = node.propose("invoice").unwrap();
            if WAITS {
                drop(invoice.wait());
            }
        }
    };
    let node = scenario.leader(
        Setup::default(),
        Hook {
            is_instant: false,
            on_apply,
        },
    );
    handle.set(Arc::downgrade(&node)).unwrap();
    scenario.thread("server", move |_| {
        node.propose("order").unwrap().wait().unwrap();
    });
}
