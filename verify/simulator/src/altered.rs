//! Fuzzes message handling by delivering mutated messages to a clone of the receiving node. The
//! simulation itself is not affected.

use biglock::raft::{AppendResult, Body, MAX_MEMBERS, Raft, StateVersion, StepContext};
use biglock::{Entry, Members, Message, NodeId, Payload, Time};

/// Mutates the numeric fields of `message` one at a time; `choice` selects the mutation. A mutated
/// message that passes validation must leave the receiver's invariants intact. The validator is
/// `Raft::contradiction`, which screens messages from unauthenticated senders.
pub(super) fn check(receiver: &Raft, at: StepContext, message: &Message, choice: u64) {
    let edits: [fn(u64) -> u64; 5] = [
        |value| value.saturating_add(1),
        |value| value.saturating_sub(1),
        |value| value ^ (1 << 40),
        |value| value ^ (1 << 63),
        |_| 0,
    ];
    let edit = edits[choice as usize % edits.len()];
    for field in 0.. {
        let (mut altered, mut number) = (message.clone(), 0);
        visit_numbers(&mut altered, &mut |value| {
            if number == field {
                *value = edit(*value);
            }
            number += 1;
        });
        if field == number {
            break;
        }
        if receiver.contradiction(&altered).is_none() {
            let mut copy = receiver.clone();
            copy.receive(at, altered.clone());
            let checked = copy.check_transition(&receiver.before());
            if let Err(why) = checked.and_then(|()| copy.check_invariants()) {
                panic!("{altered:?} passes the checks, and stops its receiver: {why}");
            }
        }
    }
    check_impossible(receiver, message);
}

/// Calls `visit` on the numeric fields of a message. Of its entries, only the terms of the first
/// and the last are visited.
fn visit_numbers(message: &mut Message, visit: &mut dyn FnMut(&mut u64)) {
    visit(&mut message.from.0);
    visit(&mut message.term.0);
    let numbers = match message.body.inner_mut() {
        Body::PreVote { last, .. } | Body::RequestVote { last, .. } => {
            vec![&mut last.term.0, &mut last.index]
        }
        Body::AppendEntries {
            prev,
            entries,
            commit,
            ..
        } => {
            let mut all: Vec<Entry> = entries.iter().cloned().collect();
            all.iter_mut()
                .take(1)
                .for_each(|entry| visit(&mut entry.term.0));
            let last = all.iter_mut().skip(1).last();
            last.into_iter().for_each(|entry| visit(&mut entry.term.0));
            *entries = all.into();
            vec![&mut prev.term.0, &mut prev.index, commit]
        }
        Body::AppendReply { beat, answer } => match answer {
            AppendResult::Matched(index) => vec![&mut beat.round, index],
            AppendResult::Conflict(conflict) => {
                vec![&mut beat.round, &mut conflict.prev, &mut conflict.first]
            }
            AppendResult::Stale => vec![&mut beat.round],
        },
        Body::InstallSnapshot { chunk, .. } => {
            vec![
                &mut chunk.last.term.0,
                &mut chunk.last.index,
                &mut chunk.offset,
            ]
        }
        Body::SnapshotReply { received, beat, .. } => vec![received, &mut beat.round],
        Body::ReadIndex { read } | Body::ReadIndexReply { read, .. } => vec![read],
        _ => Vec::new(),
    };
    numbers.into_iter().for_each(visit);
}

/// Tests message validation (`Raft::contradiction`) at its limits. It must reject contents that
/// would stop the node later, such as too many members or an unknown state version. It must accept
/// the largest valid values.
fn check_impossible(receiver: &Raft, message: &Message) {
    if message.term < receiver.term() || receiver.contradiction(message).is_some() {
        return;
    }
    let voters = |many: usize| Payload::Members(Members::voting((1..=many as u64).map(NodeId)));
    let version = |later| Payload::StateVersion(StateVersion(StateVersion::LATEST.0 + later));
    let mut verdicts = Vec::new();
    for (payload, time, is_possible) in [
        (voters(0), Time::ZERO, false),
        (voters(MAX_MEMBERS), Time::ZERO, true),
        (voters(MAX_MEMBERS + 1), Time::ZERO, false),
        (version(0), Time::ZERO, true),
        (version(1), Time::ZERO, false),
        (Payload::Noop, Time::NEVER, false),
    ] {
        let mut altered = message.clone();
        match (altered.body.inner_mut(), payload) {
            (Body::AppendEntries { entries, .. }, payload) if !entries.is_empty() => {
                let term = entries[0].term;
                let entry = Entry {
                    term,
                    time,
                    payload,
                };
                *entries = vec![entry].into();
            }
            (Body::InstallSnapshot { chunk, .. }, Payload::Members(members)) => {
                let Some(head) = &mut chunk.head else { return };
                head.members = members;
            }
            _ => break,
        }
        verdicts.push((receiver.contradiction(&altered), is_possible));
    }
    // A message meant for another cluster or data directory has no effect, so `contradiction` skips
    // its content and lets every variant pass.
    let is_ignored = verdicts.iter().all(|(found, _)| found.is_none());
    let are_right = (verdicts.iter()).all(|(found, is_possible)| found.is_none() == *is_possible);
    assert!(
        is_ignored || are_right,
        "the variants of {message} are judged {verdicts:?}"
    );
}

/// Checks that a follower does not complete a new read with a `ReadIndexReply` left over from
/// before a restart. The read ID in such a reply can be higher or lower than the new read's ID.
pub(super) fn check_earlier_reads(follower: &Raft, at: StepContext) {
    let Some(leader) = follower.leader().filter(|&leader| leader != follower.id()) else {
        return;
    };
    let mut copy = follower.clone();
    let Ok(id) = copy.read(at) else { return };
    for read in [id.0 + 1, id.0 + (1 << 40), id.0.saturating_sub(1)] {
        let index = Some(0);
        let reply = Message {
            from: leader,
            to: follower.id(),
            term: follower.term(),
            body: Body::ReadIndexReply { read, index },
        };
        copy.receive(at, reply);
        let answers = copy.take_reads();
        assert!(
            read == id.0
                || !answers
                    .iter()
                    .any(|answer| answer.id == id && answer.index.is_some()),
            "a read could be stale: the reply to read {read} answers read {}",
            id.0
        );
    }
}
