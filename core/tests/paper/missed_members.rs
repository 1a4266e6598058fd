//! Without pre-vote, a voter that has missed a membership change stops raising its term once an
//! unknown candidate with a newer log has asked for its vote. The simulator's `missed_members` tests
//! show that this lets the candidate win.

use biglock::raft::{Body, Position, RoleKind};
use biglock_doubles::cluster::{Cluster, append, last, request_vote_with};

use crate::identity::{addressed, committed};

/// The terms of the entries in the log of server 1. Servers 2 and 3 lack the last entry.
const LOG: &[u64] = &[1, 2];
const NEWER_LOG: &[u64] = &[1, 2, 2];

/// A server that the others do not know.
const UNKNOWN: u64 = 4;

fn cluster() -> Cluster {
    let log = |id| if id == 1 { LOG } else { &LOG[..1] }.to_vec();
    Cluster::with_logs(3, |_| {}, log)
}

/// Lets the server `id` time out, and returns whether it starts with a pre-vote.
fn uses_pre_vote(cluster: &mut Cluster, id: u64) -> bool {
    cluster.time_out(id);
    cluster.role(id) == RoleKind::PreCandidate
}

#[test]
fn only_an_unknown_candidate_with_a_newer_log_causes_pre_votes() {
    let requests: [fn(Position) -> Body; 2] =
        [request_vote_with, |last| Body::PreVote { attempt: 1, last }];
    for request in requests {
        for from in [2, UNKNOWN] {
            for log in [&LOG[..1], LOG, NEWER_LOG] {
                let mut cluster = cluster();
                cluster.inject(1, from, 2, request(last(log)));
                let expected = from == UNKNOWN && log == NEWER_LOG;
                for _ in 0..3 {
                    assert_eq!(uses_pre_vote(&mut cluster, 1), expected, "{from} {log:?}");
                }
            }
        }
    }
}

#[test]
fn a_candidate_of_another_cluster_causes_no_pre_votes() {
    for (cluster_id, expected) in [(None, true), (Some(7), false)] {
        let mut cluster = committed();
        let own = cluster.raft(2).cluster_id().expect("it is committed").0;
        let request = addressed(
            cluster_id.unwrap_or(own),
            20,
            request_vote_with(last(NEWER_LOG)),
        );
        cluster.inject(2, UNKNOWN, 2, request);
        assert_eq!(uses_pre_vote(&mut cluster, 2), expected);
    }
}

/// The unknown candidate's membership change was never committed, and that candidate has failed.
#[test]
fn the_voter_can_still_be_elected() {
    let mut cluster = cluster();
    cluster.inject(1, UNKNOWN, 3, request_vote_with(last(NEWER_LOG)));
    cluster.lose(|message| message.to.0 == UNKNOWN);
    assert!(uses_pre_vote(&mut cluster, 1));
    cluster.deliver_all();
    assert_eq!(cluster.leaders(), [1]);
}

#[test]
fn the_pre_votes_end_when_the_log_changes() {
    let mut cluster = cluster();
    cluster.inject(1, UNKNOWN, 3, request_vote_with(last(NEWER_LOG)));
    cluster.inject(1, 2, 4, append(LOG, &[], 0));
    assert!(uses_pre_vote(&mut cluster, 1));
    cluster.inject(1, 2, 4, append(LOG, &[4], 0));
    assert!(!uses_pre_vote(&mut cluster, 1));
}
