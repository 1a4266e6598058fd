//! Checks the properties of a step that depend on the messages received or sent. Properties that
//! depend only on the node's state are in [`Checkpoint`](biglock::raft::Checkpoint).

use biglock::raft::{
    AppendResult, Body, Entry, HeartbeatRound, Raft, StepContext, StorageId, VoteResult,
};
use biglock::{Message, NodeId, Time};
use biglock_spec::invariants::{
    check_election_timer, check_foreign_message, check_registry, check_voters,
};

use super::canonical_name::{FIRST_NODE, NOW};
use super::machine::Machine;
use super::setup::Setup;

fn require(holds: bool, property: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| property.into())
}

fn is_unchanged(old: &Raft, new: &Raft) -> bool {
    let facts = |raft: &Raft| (raft.before(), raft.log().last(), raft.election_deadline());
    facts(old) == facts(new) && old.role() == new.role()
}

/// Whether the node is the leader, or has recently heard from a leader that it believes is alive.
///
/// The simulated clock normally stands still at `NOW`, and a later `now` simulates a long silence.
/// So the result is false for any later time, even on a leader. Searches with an advancing clock
/// start after `NOW`, so there the result is always false.
fn has_leader(raft: &Raft, now: Time) -> bool {
    now == NOW && raft.leader().is_some() && !raft.leader_has_ended()
}

/// Checks how receiving `message` changed a node from `old` to `new`.
pub(super) fn received(old: &Raft, new: &Raft, now: Time, message: &Message) -> Result<(), String> {
    check_effect(old, new, now, message)?;
    check_election_timer((old.election_deadline(), old.hard_state()), new, message)
}

fn check_effect(old: &Raft, new: &Raft, now: Time, message: &Message) -> Result<(), String> {
    let votes = new.hard_state().voted_for.is_some() && new.hard_state() != old.hard_state();
    match message.body.inner() {
        // These messages are valid in any term, so they can have an effect even with a stale term.
        Body::ReadIndex { .. }
        | Body::Introduction(_)
        | Body::VoteReply {
            answer: VoteResult::Removed { .. },
        } => Ok(()),
        _ if message.term < old.term() => require(
            is_unchanged(old, new),
            "a message of an earlier term changes nothing (5.1)",
        ),
        Body::PreVote { .. } if message.term == old.term() => require(
            is_unchanged(old, new),
            "a pre-vote changes nothing at the voter (dissertation, 9.6)",
        ),
        Body::RequestVote { handed_over, .. } if votes => {
            require(
                *handed_over || !old.settings().check_quorum || !has_leader(old, now),
                "a node in contact with a leader refuses its vote (dissertation, 4.2.3)",
            )?;
            resets_timeout(new, now)
        }
        Body::InstallSnapshot { chunk, .. } if new.term() > old.term() => require(
            new.snapshot_received()
                .is_none_or(|partial| partial.received <= chunk.bytes.len() as u64),
            "a partial snapshot ends with its term",
        ),
        // The node may ignore a message that is misaddressed or a duplicate.
        _ if is_unchanged(old, new) => Ok(()),
        Body::AppendEntries { .. } | Body::InstallSnapshot { .. } => {
            require(
                new.leader() == Some(message.from),
                "a node follows the leader of its term (5.2)",
            )?;
            resets_timeout(new, now)
        }
        _ => counts_reply(old, new, message),
    }
}

fn resets_timeout(raft: &Raft, now: Time) -> Result<(), String> {
    let earliest = now + raft.settings().election_timeout_min;
    require(
        raft.election_deadline()
            .is_none_or(|deadline| deadline >= earliest),
        "the leader and a granted vote reset the election timeout (figure 2)",
    )
}

/// Checks that the leader does not credit a follower with more than its `reply` acknowledges. This
/// applies to both the follower's match index and its last acknowledged heartbeat round.
fn counts_reply(old: &Raft, new: &Raft, reply: &Message) -> Result<(), String> {
    let (round, matched) = match *reply.body.inner() {
        Body::AppendReply {
            beat,
            answer: AppendResult::Matched(index),
        } => (beat, index),
        Body::AppendReply { beat, .. } | Body::SnapshotReply { beat, .. } => (beat, 0),
        _ => return Ok(()),
    };
    let known = |raft: &Raft| {
        let round = *raft.answered_rounds().get(&reply.from)?;
        Some((round, raft.followers(NOW).get(&reply.from)?.matched))
    };
    let both = known(old).zip(known(new));
    require(
        both.is_none_or(|(old, new)| new.0 <= old.0.max(round) && new.1 <= old.1.max(matched)),
        "a leader counts only the beat and the entries that a follower has confirmed",
    )
}

/// Checks a message that a node sent while handling `request`. `old` is the node's previous state.
pub(super) fn replied(
    old: &Raft,
    now: Time,
    request: &Message,
    reply: &Message,
) -> Result<(), String> {
    match (request.body.inner(), reply.body.inner()) {
        (
            Body::PreVote { last, .. },
            Body::PreVoteReply {
                answer: VoteResult::Granted,
                ..
            },
        ) => require(
            *last >= old.log().last()
                && (request.term > old.term()
                    || request.term == old.term() && !has_leader(old, now)),
            "a pre-vote is granted only where a vote would be (dissertation, 9.6)",
        ),
        _ => Ok(()),
    }
}

/// Checks that an outgoing message is consistent with its sender's state and settings.
pub(super) fn sent(raft: &Raft, now: Time, message: &Message) -> Result<(), String> {
    match message.body.inner() {
        Body::AppendReply {
            beat,
            answer: AppendResult::Stale,
        } => require(
            *beat == HeartbeatRound::default(),
            "a heartbeat round ends with its term",
        ),
        Body::AppendReply { beat, .. } | Body::SnapshotReply { beat, .. } => require(
            !beat.grants_lease() || raft.settings().lease.is_some(),
            "a node that forgets its promise in a restart grants no lease",
        ),
        Body::AppendEntries {
            entries, commit, ..
        } => {
            let size: usize = entries.iter().map(Entry::size).sum();
            require(
                entries.len() <= 1 || size <= raft.settings().max_payload,
                "several entries in a message do not exceed its limit",
            )?;
            require(
                *commit <= raft.commit(),
                "a leader announces only what it has committed",
            )
        }
        Body::TimeoutNow => {
            require(
                raft.followers(now)
                    .get(&message.to)
                    .is_none_or(|target| target.lag == 0),
                "the target of a transfer has the whole log (dissertation, 3.10)",
            )?;
            require(
                !raft.holds_lease(now),
                "a transfer ends the lease (dissertation, 6.4.1)",
            )
        }
        _ => Ok(()),
    }
}

/// Checks that the node ignores `stray`, a message that was misdelivered from a different cluster.
/// The message is delivered to a copy of the node, which may at most reply with its own identity
/// (an `Introduction`).
pub(super) fn ignores_stray(raft: &Raft, at: StepContext, stray: &Message) -> Result<(), String> {
    if stray.to != raft.id() {
        return Ok(());
    }
    let mut new = raft.clone();
    new.receive(at, stray.clone());
    let introduces = |reply: &Message| matches!(reply.body, Body::Introduction(_));
    let silent = new.take_reads().is_empty() && new.take_messages().iter().all(introduces);
    check_foreign_message(raft, &new, stray)?;
    require(
        silent && raft.role() == new.role(),
        "a message of another cluster changes nothing",
    )
    .map_err(|property| format!("{property}: {stray}"))
}

/// Checks the node's registry, the replicated table of each member's data directory ID. The
/// expected table is computed from the state machine and the log entries not yet applied.
pub(super) fn uses_latest_registry(machine: &Machine, setup: &Setup) -> Result<(), String> {
    let Machine {
        raft, state, disk, ..
    } = machine;
    if raft.applied() < raft.log().before().index {
        // The registry is in a snapshot that has not been restored yet, so it cannot be checked.
        return Ok(());
    }
    let applied = state.registry().map(|(_, registry)| registry);
    check_registry(raft, raft.applied(), applied)?;
    let stored = disk
        .identity
        .as_ref()
        .and_then(|identity| identity.registry.as_ref());
    require(
        !raft.is_durable()
            || stored.map(|copy| copy.0) >= state.registry().map(|applied| applied.0),
        "the data directory has a copy of the applied registry",
    )?;
    let Some(registry) = raft.registry() else {
        return Ok(());
    };
    check_voters(raft.members(), registry)?;
    let is_right = |(id, folder): (&NodeId, &Option<StorageId>)| match *folder {
        Some(StorageId::REMOVED) => !raft.members().contains(*id),
        folder => folder == Some(setup.folder((id.0 - FIRST_NODE) as usize)),
    };
    require(
        registry.folders.iter().all(is_right),
        "a member that has lost nothing is registered with its own data directory",
    )
}
