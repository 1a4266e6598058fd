//! The rules of figure 2 of the paper, on plain `Raft` values. `Server::new` is node 1 of five,
//! in term 3. `receive(2, 4, ..)` passes it a message of node 2 and term 4.
//!
//! These are a few cases for each rule. `cargo verify` checks the protocol in depth.

mod server;

use biglock_raft::RoleKind::{Candidate, Follower, Leader};
use biglock_raft::{Body, NodeId, Payload, Refusal, Stored, Term, VoteResult};

use self::server::{GRANTED, Server, append, matched, request_vote};

pub(crate) fn later_term() {
    for role in [Follower, Candidate, Leader] {
        for body in [request_vote(&[]), GRANTED, append(&[], &[], 0), matched(0)] {
            let (mut server, kind) = (Server::new(role, &[1]), body.name());
            server.receive(2, 4, body);
            let state = server.raft.hard_state();
            assert_eq!(
                (server.role(), state.term, state.voted_for),
                (Follower, Term(4), None),
                "{kind} of a later term makes a {role} a follower of that term, without a vote"
            );
        }
    }
}

pub(crate) fn earlier_term() {
    for role in [Follower, Candidate, Leader] {
        let mut server = Server::new(role, &[1]);
        let state = |it: &Server| (it.role(), it.raft.hard_state(), it.log(), it.raft.commit());
        let before = state(&server);
        for request in [request_vote(&[1, 2]), append(&[1], &[2], 2)] {
            let kind = request.name();
            let accepts = server.receive(2, 2, request);
            assert!(!accepts, "a {role} refuses {kind} of an earlier term");
            let term = server.sent.first().map(|reply| reply.term);
            assert_eq!(term, Some(Term(3)), "the refusal has the current term");
        }
        for from in 2..=5 {
            server.receive(from, 2, GRANTED);
            server.receive(from, 2, matched(2));
        }
        let rule = "a request or reply of an earlier term changes nothing";
        assert_eq!(state(&server), before, "{rule}");
    }
}

pub(crate) fn one_vote() {
    let mut server = Server::new(Follower, &[]);
    let requests = [(2, 3), (3, 3), (2, 3), (3, 4)];
    let votes = requests.map(|(from, term)| server.receive(from, term, request_vote(&[])));
    let rule = "a server grants its vote to the first candidate of each term, every time that \
        candidate asks";
    assert_eq!(votes, [true, false, true, true], "{rule}");

    let mut server = Server::new(Candidate, &[]);
    server.receive(2, 3, append(&[], &[], 0));
    let rule = "a candidate follows the leader of its term";
    assert_eq!(server.role(), Follower, "{rule}");
    let grants = server.receive(3, 3, request_vote(&[]));
    assert!(!grants, "a candidate that steps down keeps its vote");
}

pub(crate) fn up_to_date_log() {
    for (log, is_up_to_date) in [
        (&[1, 2][..], false),
        (&[1, 1, 1, 1], false),
        (&[1, 2, 2], true),
        (&[1, 2, 2, 2], true),
        (&[3], true),
    ] {
        let grants = Server::new(Follower, &[1, 2, 2]).receive(2, 4, request_vote(log));
        let rule = "a voter compares the last terms, and then the lengths (5.4.1)";
        assert_eq!(grants, is_up_to_date, "{rule}: {log:?} and its [1, 2, 2]");
    }
}

pub(crate) fn majority_of_votes() {
    let mut server = Server::new(Candidate, &[1, 2]);
    server.receive(5, 3, GRANTED);
    server.campaign();
    assert_eq!(server.raft.term(), Term(4), "each campaign has a new term");
    let request = request_vote(&[1, 2]);
    let asked = server.sent.iter().filter(|it| it.body == request).count();
    assert_eq!(
        asked, 4,
        "a candidate sends its last log index and term to all other servers"
    );
    let answer = VoteResult::Refused(Refusal::LogBehind);
    server.receive(2, 4, GRANTED);
    server.receive(2, 4, GRANTED);
    server.receive(3, 4, Body::VoteReply { answer });
    let rule = "only granted votes of this campaign count, and each voter once";
    assert_eq!(server.role(), Candidate, "{rule}");
    server.receive(4, 4, GRANTED);
    assert_eq!(server.role(), Leader, "three votes of five win");
    assert_eq!(
        server.sent.len(),
        4,
        "a new leader sends AppendEntries to all other servers immediately"
    );
}

pub(crate) fn timer() {
    for (event, term, body, must_reset) in [
        ("a heartbeat", 3, append(&[1], &[], 0), true),
        ("new entries", 3, append(&[1], &[3], 0), true),
        ("a log mismatch", 3, append(&[1, 3], &[], 0), true),
        ("a granted vote", 3, request_vote(&[1]), true),
        ("a refused vote", 3, request_vote(&[]), false),
        ("a refused vote", 4, request_vote(&[]), false),
        ("a stale heartbeat", 2, append(&[1], &[], 0), false),
        ("a reply", 4, matched(0), false),
    ] {
        let mut server = Server::new(Follower, &[1]);
        let before = server.raft.election_deadline();
        server.receive(2, term, body);
        let resets = server.raft.election_deadline() != before;
        let must = if must_reset { "must" } else { "must not" };
        assert!(
            resets == must_reset,
            "{event} {must} reset the election timer (5.2)"
        );
    }
    let mut server = Server::new(Candidate, &[]);
    let is_reset = server.raft.election_deadline() > Some(server.at.now);
    assert!(is_reset, "a campaign resets the election timer");
    server = Server::new(Leader, &[]);
    server.at.now = server.at.now + server.raft.settings().election_timeout_max;
    server.receive(2, 4, matched(0));
    let is_reset = server.raft.election_deadline() > Some(server.at.now);
    assert!(is_reset, "a deposed leader restarts its election timer");
}

pub(crate) fn consistency_check() {
    for before in [&[1, 2][..], &[1, 1, 1]] {
        for new in [&[][..], &[3]] {
            let mut server = Server::new(Follower, &[1, 1]);
            let accepts = server.receive(2, 3, append(before, new, 2));
            assert!(
                !accepts && server.raft.commit() == 0,
                "a follower with [1, 1] refuses {new:?} after {before:?}, and commits nothing (5.3)"
            );
        }
    }
}

pub(crate) fn truncation() {
    for (new, expected) in [
        (&[][..], &[1, 2, 2, 2][..]),
        (&[2], &[1, 2, 2, 2]),
        (&[3], &[1, 3]),
        (&[2, 3], &[1, 2, 3]),
        (&[2, 2, 2, 3], &[1, 2, 2, 2, 3]),
    ] {
        let mut server = Server::new(Follower, &[1, 2, 2, 2]);
        server.receive(2, 3, append(&[1], new, 0));
        assert!(
            server.log() == expected,
            "a follower deletes entries only from the first conflict on, because a request may be \
             old (5.3).\nThe log [1, 2, 2, 2] gets {new:?} after its first entry, and becomes {:?}",
            server.log()
        );
        let rule = "a follower confirms the entries of the request, and no later ones";
        assert_eq!(server.confirmed(), Some(1 + new.len() as u64), "{rule}");
    }
}

pub(crate) fn follower_commit() {
    let mut server = Server::new(Follower, &[1, 1, 1]);
    let rule = "commitIndex rises to min(leaderCommit, index of last new entry), and never falls";
    for (request, commit) in [
        (append(&[1], &[], 3), 1),
        (append(&[1], &[3, 3, 3], 3), 3),
        (append(&[1], &[], 4), 3),
        (append(&[1, 3, 3, 3], &[], 2), 3),
        (append(&[1, 3, 3, 3], &[], 4), 4),
    ] {
        server.receive(2, 3, request);
        assert_eq!(server.raft.commit(), commit, "{rule}");
    }
}

pub(crate) fn leader_commit() {
    let mut server = Server::new(Leader, &[1, 2]);
    server.receive(2, 3, matched(2));
    server.receive(3, 3, matched(2));
    let rule = "matchIndex is what a reply confirms, not the end of the leader's log";
    assert!(
        server.raft.commit() <= 2,
        "{rule}: no follower has entry 3, but it is committed"
    );
    let rule = "a leader commits no entry of an earlier term by counting (figure 8)";
    assert_eq!(server.raft.commit(), 0, "{rule}");
    server.receive(2, 3, matched(3));
    server.receive(2, 3, matched(3));
    assert_eq!(server.raft.commit(), 0, "two of five are not a majority");
    server.receive(2, 3, matched(2));
    server.receive(3, 3, matched(3));
    let rule = "three of five commit an entry, and a late reply does not lower matchIndex";
    assert_eq!(server.raft.commit(), 3, "{rule}");
}

/// Even sizes too, and a leader that has sent more entries than a reply confirms.
pub(crate) fn majorities() {
    for size in 2..=6 {
        let mut server = Server::start(size, Stored::default());
        server.campaign();
        for votes in 2..=size {
            server.receive(votes, 1, GRANTED);
            let (leads, rule) = (server.role() == Leader, "more than half of the votes win");
            assert_eq!(leads, 2 * votes > size, "{rule}: {votes} of {size}");
        }
        for index in 1..=3 {
            let next = server.raft.propose(server.at, Payload::Noop);
            next.expect("it leads");
            for copies in 2..=size {
                server.receive(copies, 1, matched(index));
                assert_eq!(
                    server.raft.commit(),
                    if 2 * copies > size { index } else { index - 1 },
                    "a leader commits what more than half have confirmed: {copies} of {size} have \
                     entry {index}, and the next entry is on its way"
                );
            }
        }
    }
}

pub(crate) fn repair() {
    for log in [&[][..], &[1], &[1, 1, 1, 1, 1], &[1, 2], &[1, 2, 2, 2, 2]] {
        let mut leader = Server::new(Leader, &[1, 2, 2]);
        let mut follower = Server::new(Follower, log);
        // Each knows the other as node 2. A leader goes back by at least one entry in a round.
        for _ in 0..5 {
            if let Some(request) = leader.sent.iter().find(|it| it.to == NodeId(2)) {
                follower.receive(2, 3, request.body.clone());
                let reply = follower.sent.pop().expect("a follower replies");
                leader.receive(2, 3, reply.body);
            }
        }
        let rule = "a leader lowers nextIndex until the logs match (5.3)";
        assert_eq!(follower.log(), leader.log(), "{rule}: {log:?}");
    }
}

pub(crate) fn persistence() {
    for (term, request) in [
        (3, request_vote(&[1, 1])),
        (4, request_vote(&[])),
        (3, append(&[1], &[3], 0)),
        (3, append(&[1, 1], &[3], 0)),
    ] {
        let (mut server, kind) = (Server::new(Follower, &[1, 1]), request.name());
        server.handle(2, term, request);
        let is_silent = server.raft.take_messages().is_empty();
        assert!(
            is_silent,
            "a server persists its state before it replies to {kind}"
        );
        server.flush();
        let state = |it: &Server| (it.raft.hard_state(), it.log());
        let restarted = Server::start(5, server.disk.clone());
        let rule = "term, vote and log survive a restart";
        assert_eq!(state(&restarted), state(&server), "{rule}");
    }
    let mut server = Server::new(Leader, &[]);
    let entry = server.raft.propose(server.at, Payload::Noop);
    let index = entry.expect("it leads").index;
    server.handle(2, 3, matched(index));
    server.handle(3, 3, matched(index));
    let rule = "a leader counts its own copy of an entry only once it is on disk";
    assert!(server.raft.commit() < index, "{rule}");
}
