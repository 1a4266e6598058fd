//! The calls that clients make in a generated scenario.

use biglock_raft::Term;

use self::Call::*;
use crate::support::{MAX_THREADS, Node};

/// The names of the threads that make the calls.
pub(super) const CALLERS: [&str; MAX_THREADS] = ["caller", "caller 2", "caller 3", "caller 4"];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Call {
    Propose,
    /// Proposes a line that fills a whole message.
    ProposeLongest,
    ProposeTooLong,
    NextLine,
    /// Asks for a leader after the current one.
    NextLeader,
    /// Asks for a leader after the next term, like a client that has heard of that term elsewhere.
    LaterLeader,
    /// Asks for any leader.
    AnyLeader,
    Stop,
    /// A critical section panics.
    Panic,
}

impl Call {
    /// Returns a closure that makes the call, with arguments based on the node's current state.
    /// Only `Propose` uses `line`.
    pub(super) fn prepare(self, node: &Node, line: &'static str) -> impl FnOnce() + Send + use<> {
        let (node, view) = (node.clone(), node.view());
        move || match self {
            Propose => drop(node.propose(line)),
            ProposeLongest => drop(node.propose(&"x".repeat(node.settings().max_command()))),
            ProposeTooLong => drop(node.propose(&"x".repeat(node.settings().max_command() + 1))),
            NextLine => drop(node.next_line()),
            NextLeader => drop(node.next_leader(view.leader.map_or(Term(0), |_| view.term))),
            LaterLeader => drop(node.next_leader(Term(view.term.0 + 1))),
            AnyLeader => drop(node.next_leader(Term(0))),
            Stop => node.stop(),
            // Only the datagram of `stop` wakes the receiver.
            Panic => {
                node.give_up();
                node.stop();
            }
        }
    }
}
