//! Additions of the dissertation: pre-vote (9.6), check-quorum (6.2), and ignoring candidates while
//! there is a leader (4.2.3).

use biglock::raft::{Body, Refusal, Role, RoleKind, VoteResult, majority};
use biglock::{Message, Time};
use biglock_doubles::cluster::{
    Cluster, HEARTBEAT, MAX, MIN, granted, grants, heartbeat, last, matched, pre_vote, protected,
    request_vote, request_vote_with, stale,
};

fn with_pre_vote(n: u64) -> Cluster {
    Cluster::with(n, |settings| settings.pre_vote = true)
}

fn with_check_quorum(n: u64) -> Cluster {
    Cluster::with(n, |settings| settings.check_quorum = true)
}

/// The current pre-vote attempt of server `id`.
fn attempt(cluster: &Cluster, id: u64) -> u64 {
    match cluster.raft(id).role() {
        Role::PreCandidate { attempt, .. } => *attempt,
        other => panic!("server {id} is no pre-candidate, but {other:?}"),
    }
}

fn yes(attempt: u64) -> Body {
    Body::PreVoteReply {
        attempt,
        answer: VoteResult::Granted,
    }
}

/// 9.6: "A candidate only increments its term if it first learns from a majority of the cluster
/// that they would be willing to grant the candidate their votes."
#[test]
fn the_term_is_incremented_only_after_a_successful_pre_vote() {
    for n in 1..=9 {
        let mut cluster = with_pre_vote(n);
        let needed = majority(cluster.ids().len()) as u64;
        cluster.time_out(1);
        if n > 1 {
            let this = attempt(&cluster, 1);
            for voter in 2..=needed {
                assert_eq!(
                    (cluster.role(1), cluster.term(1)),
                    (RoleKind::PreCandidate, 0)
                );
                cluster.inject(1, voter, 0, yes(this));
            }
            assert_eq!(cluster.role(1), RoleKind::Candidate, "{needed} of {n}");
        }
        assert_eq!((cluster.term(1), cluster.vote(1)), (1, Some(1)));
    }
}

/// 9.6: "... if the candidate's log is sufficiently up-to-date ..."
#[test]
fn a_pre_vote_is_refused_if_the_log_is_behind() {
    for (own, ok) in [
        (vec![1, 2], true),
        (vec![1], true),
        (vec![1, 2, 2], false),
        (vec![3], false),
    ] {
        let mut cluster = Cluster::with_logs(3, |s| s.pre_vote = true, |_| own.clone());
        let asked = Body::PreVote {
            attempt: 1,
            last: last(&[1, 2]),
        };
        let reply = cluster.inject(1, 2, 3, asked);
        let why = VoteResult::Refused(Refusal::LogBehind);
        let answer = if ok { VoteResult::Granted } else { why };
        assert_eq!(
            reply[0].body,
            Body::PreVoteReply { attempt: 1, answer },
            "{own:?}"
        );
    }
}

/// 9.6: "... and the voters have not received heartbeats from a valid leader for at least a
/// baseline election timeout."
#[test]
fn a_pre_vote_is_refused_while_there_is_a_leader() {
    let mut cluster = with_pre_vote(3);
    cluster.inject(1, 2, 1, heartbeat());
    let last_contact = cluster.now;
    let why = VoteResult::Refused(Refusal::LeaderAlive);
    for (now, answer) in [
        (last_contact, why),
        (Time::from_nanos((last_contact + MIN).as_nanos() - 1), why),
        (last_contact + MIN, VoteResult::Granted),
    ] {
        cluster.now = now;
        let reply = cluster.inject(1, 3, 1, pre_vote(7));
        assert_eq!(
            reply[0].body,
            Body::PreVoteReply { attempt: 7, answer },
            "at {now:?}"
        );
    }
}

/// The leader itself refuses every pre-vote of its term.
#[test]
fn a_leader_refuses_every_pre_vote_of_its_term() {
    let mut cluster = with_pre_vote(3);
    cluster.elect(1);
    cluster.pass(MAX * 10);
    assert!(!grants(&cluster.inject(1, 2, 1, pre_vote(1))[0].body));
    assert_eq!(cluster.role(1), RoleKind::Leader);
}

/// 9.6: a pre-vote promises nothing and "changes nothing at the voter". It can be granted any
/// number of times, to any candidate, and the real vote stays available.
#[test]
fn a_pre_vote_changes_nothing_at_the_voter() {
    let mut cluster = with_pre_vote(3);
    cluster.pass(MIN / 2);
    let before = cluster.raft(1).clone();
    for candidate in [2, 3, 2] {
        assert!(grants(
            &cluster.inject(1, candidate, 0, pre_vote(candidate))[0].body
        ));
        assert_eq!(
            cluster.raft(1).election_deadline(),
            before.election_deadline(),
            "a pre-vote that is granted does not put off the voter's own campaign"
        );
        assert_eq!(cluster.raft(1), &before, "nor does it change anything else");
    }
    assert!(grants(&cluster.inject(1, 3, 1, request_vote())[0].body));
}

/// A vote does not prevent a pre-vote, which is about the next term. But as long as the winner of
/// this term may follow, only the candidate that has the vote gets the pre-vote, too.
#[test]
fn a_vote_delays_pre_votes_for_others() {
    let mut cluster = with_pre_vote(3);
    cluster.inject(1, 2, 1, request_vote());
    for (passes, for_the_other) in [(MIN - HEARTBEAT, false), (HEARTBEAT, true)] {
        cluster.pass(passes);
        assert!(grants(&cluster.inject(1, 2, 1, pre_vote(1))[0].body));
        let sent = cluster.inject(1, 3, 1, pre_vote(1));
        assert_eq!(grants(&sent[0].body), for_the_other);
    }
}

/// 9.6: "The Pre-Vote algorithm solves the issue of a partitioned server disrupting the cluster
/// when it rejoins. While a server is partitioned, it won't be able to increment its term, since it
/// can't receive permission from a majority of the cluster."
#[test]
fn a_partitioned_server_does_not_increment_its_term() {
    let mut cluster = with_pre_vote(5);
    cluster.elect(1);
    for _ in 0..20 {
        cluster.time_out(5);
        cluster.lose(|m| m.from.0 == 5);
    }
    assert_eq!(
        (cluster.role(5), cluster.term(5)),
        (RoleKind::PreCandidate, 1)
    );
}

/// 9.6: "Then, when it rejoins the cluster, it still won't be able to increment its term, since the
/// other servers will have been receiving regular heartbeats from the leader. Once the server
/// receives a heartbeat from the leader itself, it will return to the follower state (in the same
/// term)."
#[test]
fn a_rejoining_server_does_not_disrupt_the_cluster() {
    let mut cluster = with_pre_vote(5);
    cluster.elect(1);
    cluster.cut = vec![5];
    cluster.run(HEARTBEAT / 4, cluster.now + MAX * 10, &[]);
    assert_eq!(
        (cluster.role(5), cluster.term(5)),
        (RoleKind::PreCandidate, 1)
    );
    cluster.cut.clear();
    cluster.run(HEARTBEAT / 4, cluster.now + MAX * 10, &[]);
    assert_eq!((cluster.role(5), cluster.term(5)), (RoleKind::Follower, 1));
    assert_eq!(
        (cluster.leaders(), cluster.term(1)),
        (vec![1], 1),
        "and the cluster was not disturbed"
    );
}

/// Without pre-vote the same server "will have a higher term and force a new election": the problem
/// that the previous sentence describes.
#[test]
fn without_pre_vote_a_rejoining_server_disrupts_the_cluster() {
    let mut cluster = Cluster::of(5);
    cluster.elect(1);
    cluster.time_out(5);
    cluster.wire.clear();
    cluster.time_out(5);
    cluster.deliver_all();
    assert_eq!(cluster.role(1), RoleKind::Follower);
    assert_eq!(cluster.term(1), 3);
}

/// Server 1 asks for votes and gets them. Server 2, whose log is longer, refuses, and times out
/// before it learns the winner. Returns the cluster with the votes in transit, after server 2 has
/// asked for pre-votes.
fn with_a_rival_of_the_winner() -> Cluster {
    let logs = |id| if id == 2 { vec![1, 1] } else { vec![1] };
    let mut cluster = Cluster::with_logs(5, protected, logs);
    cluster.time_out(1);
    for voter in 3..=5 {
        cluster.deliver(1, voter);
        cluster.deliver(voter, 1);
    }
    cluster.lose(|message| matches!(message.body, Body::PreVote { .. }));
    assert_eq!(cluster.role(1), RoleKind::Candidate);
    for voter in 2..=5 {
        cluster.deliver(1, voter);
    }
    assert_eq!(
        [2, 3, 4, 5].map(|id| cluster.vote(id)),
        [None, Some(1), Some(1), Some(1)]
    );
    let voted = cluster.now;
    cluster.time_out(2);
    assert!(cluster.now < voted + MIN, "the rival is early");
    cluster
}

/// A pre-vote that is granted during an election would depose the winner at once.
#[test]
fn a_new_leader_is_not_deposed_by_a_pre_vote_from_its_election() {
    let mut cluster = with_a_rival_of_the_winner();
    let pre_vote = |m: &Message| matches!(m.body, Body::PreVote { .. } | Body::PreVoteReply { .. });
    // The answers to server 2 are on their way when server 1 wins.
    while let Some(at) = cluster
        .wire
        .iter()
        .position(|m| matches!(m.body, Body::PreVote { .. }))
    {
        let request = cluster.wire.remove(at);
        cluster.arrive(request);
    }
    cluster.deliver_votes(1);
    while let Some(at) = cluster.wire.iter().position(pre_vote) {
        let answer = cluster.wire.remove(at);
        cluster.arrive(answer);
    }
    cluster.deliver_all();
    assert!(
        cluster.leaders() == [1] && cluster.term(1) == 2,
        "the winner of the election still leads"
    );
    assert!(
        cluster
            .ids()
            .iter()
            .all(|&id| cluster.leader(id) == Some(1))
    );
}

/// The candidate dies after it got its votes. Another one follows as soon as the voters would
/// campaign themselves.
#[test]
fn voters_do_not_wait_longer_for_a_winner_than_for_a_leader() {
    let mut cluster = with_a_rival_of_the_winner();
    let voted = cluster.now;
    cluster.run(MIN / 100, voted + MIN + HEARTBEAT * 2, &[1]);
    assert_eq!(cluster.leaders(), [2]);
}

/// A reply to an earlier attempt does not count, even in the same term.
#[test]
fn a_late_answer_to_an_earlier_attempt_does_not_count() {
    let mut cluster = with_pre_vote(3);
    cluster.time_out(1);
    let old = attempt(&cluster, 1);
    cluster.time_out(1);
    let new = attempt(&cluster, 1);
    assert_ne!(old, new);
    cluster.inject(1, 2, 0, yes(old));
    assert_eq!(
        (cluster.role(1), cluster.term(1)),
        (RoleKind::PreCandidate, 0)
    );
    cluster.inject(1, 2, 0, yes(new));
    assert_eq!((cluster.role(1), cluster.term(1)), (RoleKind::Candidate, 1));
}

/// A granted pre-vote does not count as a vote.
#[test]
fn pre_votes_are_not_votes() {
    let mut cluster = with_pre_vote(3);
    cluster.time_out(1);
    let this = attempt(&cluster, 1);
    cluster.inject(1, 2, 0, granted());
    assert_eq!(
        cluster.role(1),
        RoleKind::PreCandidate,
        "a vote is no pre-vote"
    );
    cluster.inject(1, 2, 0, yes(this));
    cluster.inject(1, 3, 1, yes(this));
    cluster.recount_votes(1);
    assert_eq!((cluster.role(1), cluster.term(1)), (RoleKind::Candidate, 1));
}

/// A pre-candidate still behaves like a follower: it votes, and it follows a leader.
#[test]
fn a_pre_candidate_votes_for_another_and_gives_up_its_own_attempt() {
    let mut cluster = with_pre_vote(3);
    cluster.time_out(1);
    let this = attempt(&cluster, 1);
    assert!(grants(&cluster.inject(1, 2, 1, request_vote())[0].body));
    cluster.inject(1, 3, 1, yes(this));
    cluster.recount_votes(1);
    assert_eq!(
        (cluster.role(1), cluster.vote(1)),
        (RoleKind::Follower, Some(2))
    );
}

/// Several servers may run a pre-vote at the same time. Pre-votes do not split, only the election
/// after them can.
#[test]
fn pre_votes_do_not_split() {
    for n in 2..=9 {
        let mut cluster = with_pre_vote(n);
        (1..=n).for_each(|id| cluster.time_out(id));
        cluster.deliver_all();
        assert!(cluster.leaders().len() <= 1);
        assert!(
            cluster.ids().iter().all(|&id| cluster.term(id) == 1),
            "at least one campaign succeeded"
        );
    }
}

/// A server whose term is outdated learns the current term from the refusal, and is elected in its
/// next attempt.
#[test]
fn a_pre_candidate_whose_term_is_behind_learns_it_from_the_answers() {
    let mut cluster = with_pre_vote(3);
    for id in [2, 3] {
        cluster.inject(id, 5 - id, 6, stale());
    }
    cluster.time_out(1);
    cluster.deliver_all();
    assert_eq!((cluster.role(1), cluster.term(1)), (RoleKind::Follower, 6));
    cluster.elect(1);
    assert_eq!(cluster.term(1), 7);
}

/// 6.2: "A leader in Raft steps down if an election timeout elapses without a successful round of
/// heartbeats to a majority of its cluster."
#[test]
fn a_leader_without_replies_from_a_majority_steps_down() {
    for n in 2..=9 {
        let mut cluster = with_check_quorum(n);
        let others = majority(cluster.ids().len()) as u64 - 1;
        cluster.elect(1);
        let elected = cluster.now;
        // One reply less than a majority, however often it is repeated.
        let cut: Vec<u64> = (1 + others..=n).collect();
        while cluster.role(1) == RoleKind::Leader {
            cluster.heartbeat(1);
            cluster.deliver_without(&cut);
            assert!(cluster.now <= elected + MAX + HEARTBEAT, "{n} servers");
        }
        assert!(
            cluster.now >= elected + MAX,
            "not earlier than an election timeout"
        );
        assert_eq!(
            (cluster.term(1), cluster.vote(1)),
            (1, Some(1)),
            "the term goes on"
        );
        assert_eq!(cluster.leader(1), None);
        assert!(cluster.deadline(1) >= cluster.now + MIN);
    }
}

/// 6.2, the other direction: a majority that includes the leader itself is enough.
#[test]
fn a_leader_with_replies_from_a_majority_stays() {
    for n in 1..=9 {
        let mut cluster = with_check_quorum(n);
        let needed = majority(cluster.ids().len()) as u64;
        cluster.elect(1);
        let cut: Vec<u64> = (needed + 1..=n).collect();
        while cluster.now < Time::ZERO + MAX * 20 {
            cluster.heartbeat(1);
            cluster.deliver_without(&cut);
        }
        assert_eq!(cluster.role(1), RoleKind::Leader, "{needed} of {n}");
    }
}

/// 6.2: "... to a majority": a reply from another term, or to another request, does not count as a
/// round.
#[test]
fn only_answers_to_heartbeats_keep_a_leader() {
    let mut cluster = with_check_quorum(3);
    cluster.elect(1);
    while cluster.role(1) == RoleKind::Leader && cluster.now < Time::ZERO + MAX * 3 {
        cluster.heartbeat(1);
        cluster.wire.clear();
        cluster.inject(1, 2, 1, granted());
        cluster.inject(1, 2, 0, matched(0));
    }
    assert_eq!(
        cluster.role(1),
        RoleKind::Follower,
        "an answer of an earlier term is no successful round of this one"
    );
}

/// A leader that stepped down does not block an election: it grants votes and pre-votes.
#[test]
fn a_leader_that_stepped_down_lets_others_be_elected() {
    let mut cluster = Cluster::with(3, |settings| {
        settings.pre_vote = true;
        settings.check_quorum = true;
    });
    cluster.elect(1);
    while cluster.role(1) == RoleKind::Leader {
        cluster.heartbeat(1);
        cluster.wire.clear();
    }
    let last = cluster.raft(1).log().last();
    let asked = Body::PreVote { attempt: 1, last };
    assert!(grants(&cluster.inject(1, 2, 1, asked)[0].body));
    assert!(grants(
        &cluster.inject(1, 2, 2, request_vote_with(last))[0].body
    ));
}

/// 4.2.3 for pre-votes: if the other servers are in contact with a leader, they refuse the
/// candidate. So one disconnected server does not disturb the cluster, however often it asks.
#[test]
fn a_disconnected_server_cannot_depose_the_leader() {
    let mut cluster = Cluster::with(5, |settings| {
        settings.pre_vote = true;
        settings.check_quorum = true;
    });
    cluster.elect(1);
    // The leader's messages to server 5 are lost. All others arrive.
    for _ in 0..200 {
        cluster.heartbeat(1);
        cluster.lose(|m| (m.from.0, m.to.0) == (1, 5));
        cluster.deliver_all();
        if cluster.deadline(5) <= cluster.now {
            cluster.time_out(5);
        }
        cluster.deliver_all();
    }
    assert_eq!((cluster.leaders(), cluster.term(1)), (vec![1], 1));
    assert_eq!(cluster.role(5), RoleKind::PreCandidate);
}
