//! Simulates a node that was started with another cluster's data directory. It must not accept
//! anything from the cluster under test.
//!
//! The node's log belongs to the other cluster, so it is not checked against the specification.

use biglock::raft::{Body, Raft, Settings, StepContext};
use biglock::{Message, Stored, Time};
use biglock_spec::invariants::{check_foreign_message, enforce};

use super::network::is_reply;
use super::{Context, Event};

/// The protocol state of a node with another cluster's data directory. It has no timers or disk
/// latency, and only answers messages.
pub(super) struct ForeignNode(Raft);

fn input(now: Time) -> StepContext {
    StepContext { now, random: 0 }
}

impl ForeignNode {
    /// Starts the node from `folder`, which must contain the other cluster's registry.
    pub(super) fn start(now: Time, settings: Settings, folder: Stored) -> ForeignNode {
        ForeignNode(Raft::new(input(now), settings, folder))
    }

    /// Handles a message, and sends the answers.
    pub(super) fn receive(&mut self, context: &mut Context, message: Message) {
        // Ignore replies, because they are meant for the regular node that previously ran on this
        // machine. Replies that cross clusters are tested by `Sim::receive_foreign` instead.
        if is_reply(message.body.inner()) && !matches!(message.body, Body::Introduction(_)) {
            return;
        }
        let raft = &mut self.0;
        context.checks.has_foreign_nodes = true;
        let before = raft.clone();
        raft.receive(input(context.now), message.clone());
        enforce(check_foreign_message(&before, raft, &message));
        for answer in raft.take_messages() {
            let arrivals = (context.network).carry(&mut context.random, context.now, &answer);
            for at in arrivals {
                context.at(at, Event::Deliver(answer.clone()));
            }
        }
    }
}
