//! The text form of messages, as in diagrams and logs.

use super::*;
use crate::{Entry, Payload};

fn text_of(body: Body) -> String {
    let message = Message {
        from: NodeId(1),
        to: NodeId(2),
        term: Term(3),
        body,
    };
    message.to_string()
}

fn append(index: u64, many: usize) -> Body {
    let entry = Entry {
        term: Term(3),
        time: Time::ZERO,
        payload: Payload::Noop,
    };
    let term = Term(3);
    Body::AppendEntries {
        prev: Position { index, term },
        entries: vec![entry; many].into_iter().collect(),
        commit: 0,
        beat: HeartbeatRound::default(),
    }
}

/// A message is logged before it is validated, so it may have any index.
#[test]
fn entries_beyond_the_highest_index_are_shown_without_overflow() {
    let text = text_of(append(u64::MAX, 2));
    assert!(text.ends_with(": 18446744073709551616 to 18446744073709551617"));
}

#[test]
fn a_message_shows_its_name_term_receiver_and_main_field() {
    let beat = HeartbeatRound::default();
    let prev = 7;
    let (term, first) = (None, 8);
    let reply = |answer| Body::AppendReply { beat, answer };
    for (body, words) in [
        (Body::TimeoutNow, "TimeoutNow of term 3 to node 2"),
        (Body::ReadIndex { read: 5 }, "ReadIndex of term 3 to node 2"),
        (append(4, 0), "AppendEntries of term 3 to node 2"),
        (append(4, 1), "AppendEntries of term 3 to node 2: 5 to 5"),
        (append(4, 3), "AppendEntries of term 3 to node 2: 5 to 7"),
        (
            reply(AppendResult::Matched(9)),
            "AppendReply of term 3 to node 2: equal up to 9",
        ),
        (
            reply(AppendResult::Conflict(Conflict { prev, term, first })),
            "AppendReply of term 3 to node 2: conflict at 7",
        ),
        (
            reply(AppendResult::Stale),
            "AppendReply of term 3 to node 2: the term has passed",
        ),
    ] {
        assert_eq!(text_of(body), words);
    }
    for (answer, words) in [
        (VoteResult::Granted, "granted"),
        (
            VoteResult::Refused(Refusal::StaleTerm),
            "refused, the term has passed",
        ),
        (
            VoteResult::Refused(Refusal::VotedForAnother),
            "refused, it voted for another",
        ),
        (
            VoteResult::Refused(Refusal::LogBehind),
            "refused, the candidate's log is behind",
        ),
        (
            VoteResult::Refused(Refusal::LeaderAlive),
            "refused, it is in contact with a leader",
        ),
    ] {
        let attempt = 1;
        for (body, name) in [
            (Body::VoteReply { answer }, "VoteReply"),
            (Body::PreVoteReply { attempt, answer }, "PreVoteReply"),
        ] {
            assert_eq!(
                text_of(body),
                format!("{name} of term 3 to node 2: {words}")
            );
        }
    }
}
