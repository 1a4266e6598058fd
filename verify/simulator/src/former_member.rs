//! Simulates a node that joins a cluster restored from a backup, but still has its storage from
//! before the restore. The node may reject the new cluster or install its snapshot, but must never
//! append to the old log.
//!
//! The old log is not part of the new cluster's history, so the node is not checked against the
//! specification.

use biglock::raft::{AppendResult, Body, Raft, Settings, StepContext};
use biglock::{Message, Position, Stored, Time};

use super::goals::Reached;
use super::{Context, Event};

/// A node that still has its storage from before the restore. It only answers messages, and its
/// writes complete instantly.
pub(super) struct FormerMember {
    raft: Raft,
    /// The position of the snapshot that the node started with. The node never takes a snapshot
    /// itself, so a snapshot at any other position must have come from the new cluster.
    own_snapshot: Position,
}

impl FormerMember {
    pub(super) fn start(now: Time, settings: Settings, storage: Stored) -> FormerMember {
        FormerMember {
            own_snapshot: storage.log.before(),
            raft: Raft::new(StepContext { now, random: 0 }, settings, storage),
        }
    }

    /// Handles a message, and sends the answers.
    pub(super) fn receive(&mut self, context: &mut Context, message: Message) {
        let (raft, now) = (&mut self.raft, context.now);
        // A real node would drop an implausible message or stop, so it would not act on it.
        if raft.contradiction(&message).is_some() {
            return;
        }
        let commit = raft.commit();
        raft.receive(StepContext { now, random: 0 }, message);
        while let Some(write) = raft.take_write() {
            raft.written(write.id);
        }
        let answers = raft.take_messages();
        let is_restored = raft.log().before() != self.own_snapshot;
        let follows = raft.commit() > commit || answers.iter().any(|it| confirms(context, it));
        assert!(
            is_restored || !follows,
            "{} follows a restored cluster, and keeps its state of the former one",
            raft.id()
        );
        context.reaches(Reached::FormerMemberRestored, is_restored);
        for answer in answers {
            for at in context.network.carry(&mut context.random, now, &answer) {
                context.at(at, Event::Deliver(answer.clone()));
            }
        }
    }
}

/// Whether `message` acknowledges a committed entry of the leader's current term. Such an
/// acknowledgement would allow the leader to promote the sender to voter.
fn confirms(context: &Context, message: &Message) -> bool {
    let Body::AppendReply {
        answer: AppendResult::Matched(index),
        ..
    } = message.body.inner()
    else {
        return false;
    };
    let entry = context.checks.committed(*index);
    entry.is_some_and(|entry| entry.term == message.term)
}
