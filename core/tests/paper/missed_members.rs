//! Without pre-vote, a voter that has missed a membership change stops raising its term for a while
//! if it has outrun a candidate that it does not know. The simulator's `missed_members` test shows
//! that this lets the candidate win when the two nodes have different settings.

use std::time::Duration;

use biglock::raft::{Body, Change, Members, Position, RoleKind, Settings};
use biglock::{NodeId, Term, Time};
use biglock_doubles::cluster::{
    Cluster, MAX, MIN, Server, append, command, last, request_vote_with, settings, stored,
};

use crate::identity::{addressed, committed};

const MILLI: Duration = Duration::from_millis(1);

/// How long a node uses pre-votes, in multiples of its maximum election timeout.
const PERIOD: u32 = 32;

/// A log position that is newer than the end of every log in these tests.
const NEWER: Position = Position {
    term: Term(1),
    index: 100,
};

/// Starts the servers 1 to `all`, of which 1 to `initial` are the initial members, and elects
/// server 1. The election timeouts of the servers in `patient` are three times the usual ones.
fn cluster(seed: u64, initial: u64, all: u64, patient: &[u64]) -> Cluster {
    let start = |id| {
        let mut settings: Settings = settings(id, initial);
        if id > initial {
            settings.members = Members::default();
        }
        if patient.contains(&id) {
            (settings.election_timeout_min, settings.election_timeout_max) = (MIN * 3, MAX * 3);
        }
        let seed = seed * 10 + id;
        (
            id,
            Server::with_seed(settings, Time::ZERO, stored(&[]), seed),
        )
    };
    let mut cluster = Cluster::from_parts(Time::ZERO, Vec::new(), (1..=all).map(start).collect());
    cluster.elect(1);
    cluster
}

/// Lets server 1 make a membership change that the servers in `cut` miss.
fn change(cluster: &mut Cluster, change: Change, cut: &[u64]) {
    let begun = cluster.with_raft(1, |raft, at| raft.force_change(at, &change));
    begun.expect("it leads");
    for _ in 0..2 {
        cluster.heartbeat(1);
        cluster.deliver_without(cut);
    }
}

fn add_learner(id: u64) -> Change {
    let (id, address) = (NodeId(id), String::new());
    Change::AddLearner { id, address }
}

/// Lets the server `id` time out, and returns whether it starts with a pre-vote.
fn uses_pre_vote(cluster: &mut Cluster, id: u64) -> bool {
    cluster.time_out(id);
    cluster.role(id) == RoleKind::PreCandidate
}

#[test]
fn only_an_unknown_candidate_with_a_newer_log_and_no_newer_term_causes_pre_votes() {
    let requests: [fn(Position) -> Body; 2] =
        [request_vote_with, |last| Body::PreVote { attempt: 1, last }];
    let (voter, learner, no_member) = (3, 4, 5);
    for request in requests {
        for from in [voter, learner, no_member] {
            for end in [last(&[1]), last(&[1, 1]), NEWER] {
                for term in 1..=3 {
                    let mut cluster = cluster(1, 3, 4, &[]);
                    change(&mut cluster, add_learner(learner), &[]);
                    cluster.time_out(2);
                    assert_eq!((cluster.term(2), cluster.end(2)), (2, 2));
                    cluster.inject(2, from, term, request(end));
                    let expected = from != voter && end == NEWER && term <= 2;
                    let found = uses_pre_vote(&mut cluster, 2);
                    assert_eq!(found, expected, "from {from} in term {term}: {end:?}");
                }
            }
        }
    }
}

#[test]
fn a_candidate_of_another_cluster_causes_no_pre_votes() {
    for is_foreign in [false, true] {
        let mut cluster = committed();
        let own = cluster.raft(2).cluster_id().expect("it is committed").0;
        let named = if is_foreign { 7 } else { own };
        cluster.inject(2, 4, 1, addressed(named, 20, request_vote_with(NEWER)));
        assert_eq!(uses_pre_vote(&mut cluster, 2), !is_foreign);
    }
}

#[test]
fn the_pre_votes_end_when_the_log_changes() {
    let mut cluster = cluster(1, 3, 3, &[]);
    cluster.inject(2, 4, 1, request_vote_with(NEWER));
    cluster.inject(2, 1, 1, append(&[1], &[], 0));
    assert!(uses_pre_vote(&mut cluster, 2));
    cluster.inject(2, 1, 1, append(&[1], &[1], 0));
    assert!(!uses_pre_vote(&mut cluster, 2));
}

#[test]
fn the_pre_votes_end_if_the_candidate_stays_silent() {
    let mut cluster = cluster(1, 3, 3, &[]);
    cluster.inject(2, 4, 1, request_vote_with(NEWER));
    let end = cluster.now + MAX * PERIOD;
    while uses_pre_vote(&mut cluster, 2) {
        assert!(cluster.now < end);
    }
    assert!(cluster.now >= end);
}

/// Servers 2 and 3 follow each other's terms, so both must stop raising theirs.
#[test]
fn a_new_member_wins_the_votes_of_two_lagging_voters() {
    for seed in 1..=10 {
        let mut cluster = cluster(seed, 5, 7, &[6]);
        for id in [6, 7] {
            change(&mut cluster, add_learner(id), &[2, 3]);
            change(&mut cluster, Change::Promote(NodeId(id)), &[2, 3]);
        }
        for id in [4, 5] {
            change(&mut cluster, Change::Remove(NodeId(id)), &[2, 3]);
        }
        cluster.run(MILLI, cluster.now + MAX * 3 * 4, &[1, 4, 5, 7]);
        assert_eq!(cluster.role(6), RoleKind::Leader, "seed {seed}");
    }
}

/// Server 4 asks server 2 for its vote and then fails. Now only server 2 can win, with the vote of
/// server 3, which has the shorter timeout. A slow link leaves too little time for a pre-vote.
#[test]
fn the_voter_is_elected_if_the_unknown_candidate_fails() {
    for seed in 1..=10 {
        for round_trip in [MILLI * 2, MIN + MILLI * 10] {
            for is_outrun in [false, true] {
                let mut cluster = cluster(seed, 3, 4, &[2]);
                change(&mut cluster, add_learner(4), &[]);
                let proposed = cluster.with_raft(1, |raft, at| raft.propose(at, command(b"x")));
                proposed.expect("it leads");
                cluster.deliver_without(&[3]);
                change(&mut cluster, Change::Promote(NodeId(4)), &[2, 3]);
                if is_outrun {
                    cluster.time_out(2);
                    cluster.deliver_without(&[2]);
                }
                cluster.time_out(4);
                cluster.deliver_without(&[1, 3]);
                let is_delayed = is_outrun && round_trip > MIN;
                let campaigns = 25 + if is_delayed { PERIOD } else { 0 };
                cluster.run(round_trip / 2, cluster.now + MAX * 3 * campaigns, &[1, 4]);
                let case = format!("seed {seed}, {round_trip:?}, outrun: {is_outrun}");
                assert_eq!(cluster.role(2), RoleKind::Leader, "{case}");
            }
        }
    }
}
