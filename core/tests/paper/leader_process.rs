//! A follower that misses a heartbeat asks its transport whether the leader's process has ended.
//! The answer may be wrong. Not in the paper.

use std::time::Duration;

use biglock::raft::{Body, ProcessCheck, RoleKind, Settings, VoteResult};
use biglock::{Message, NodeId, Time};
use biglock_doubles::cluster::{
    Cluster, HEARTBEAT, MAX, MIN, grants, heartbeat, pre_vote, protected, request_vote_with,
};

/// The time of a message, in [`Cluster::run`].
const DELAY: Duration = Duration::from_millis(1);

/// Servers whose transports can answer.
fn asking(n: u64, change: impl Fn(&mut Settings)) -> Cluster {
    let mut cluster = Cluster::with(n, |settings| {
        protected(settings);
        change(settings);
    });
    for id in cluster.ids() {
        cluster.with_raft(id, |raft, _| raft.allow_process_checks());
    }
    cluster
}

/// Servers that ask. One leads, and all others follow it.
fn settled(n: u64, change: impl Fn(&mut Settings)) -> Cluster {
    let mut cluster = asking(n, change);
    cluster.run(DELAY, cluster.now + MAX * 5, &[]);
    assert_eq!(cluster.leaders().len(), 1);
    cluster
}

/// How often servers have asked for pre-votes: once for each campaign.
fn pre_votes(cluster: &Cluster) -> usize {
    let mut asked: Vec<(NodeId, u64)> = cluster.sent.iter().filter_map(attempt).collect();
    asked.dedup();
    asked.len()
}

fn attempt(message: &Message) -> Option<(NodeId, u64)> {
    match message.body {
        Body::PreVote { attempt, .. } => Some((message.from, attempt)),
        _ => None,
    }
}

/// The question of this follower, whose leader has been silent for long enough.
fn ask(cluster: &mut Cluster, id: u64) -> ProcessCheck {
    let due = cluster.raft(id).process_check_due().expect("it asks");
    cluster.pass(due.since(cluster.now));
    let check = cluster.with_raft(id, |raft, at| raft.check_process(at));
    check.expect("it is due")
}

/// Server 1 leads three servers or more. Their first question, which tests the answers, was not
/// answered.
fn led_by_1(n: u64, change: impl Fn(&mut Settings)) -> Cluster {
    let mut cluster = asking(n, change);
    cluster.elect(1);
    for id in 2..=n {
        ask(&mut cluster, id);
    }
    next_heartbeat(&mut cluster);
    cluster
}

/// All followers receive the next heartbeat of server 1, and it gets their replies.
fn next_heartbeat(cluster: &mut Cluster) {
    cluster.heartbeat(1);
    cluster.deliver_all();
}

#[test]
fn the_next_leader_follows_two_heartbeats_after_the_end_of_the_last() {
    for n in [3, 4, 5, 7, 9] {
        for pre_vote in [true, false] {
            for moment in 0..20 {
                let mut cluster = settled(n, |settings| settings.pre_vote = pre_vote);
                cluster.run(DELAY, cluster.now + HEARTBEAT / 20 * moment, &[]);
                let (gone, term) = (cluster.leaders(), cluster.term(1));
                cluster.run(DELAY, cluster.now + HEARTBEAT * 2, &gone);
                let next: Vec<u64> = { cluster.leaders().into_iter() }
                    .filter(|id| !gone.contains(id))
                    .collect();
                assert_eq!(next.len(), 1, "of {n} servers, {moment} after a heartbeat");
                let follow = |id: &u64| cluster.leader(*id) == Some(next[0]);
                let follow = cluster.ids().into_iter().filter(follow).count() as u64;
                assert_eq!(follow, n - 1, "all know it");
                assert_eq!(cluster.term(next[0]), term + 1, "without a split vote");
            }
        }
    }
}

/// The next one in turn is down, too. The others wait for it for one heartbeat.
#[test]
fn another_server_follows_if_the_first_in_turn_is_down() {
    for n in [5, 7] {
        let mut cluster = settled(n, |_| {});
        let gone = cluster.leaders()[0];
        let down = [gone, gone % n + 1];
        cluster.run(DELAY, cluster.now + HEARTBEAT * 3, &down);
        let next = cluster.leaders().into_iter().find(|&id| id != gone);
        assert!(next.is_some_and(|id| !down.contains(&id)), "{next:?}");
    }
}

/// "A wrong answer costs one pre-vote": no term, no vote, and it happens once.
#[test]
fn one_wrong_answer_costs_one_pre_vote() {
    for pre_vote in [true, false] {
        let mut cluster = led_by_1(5, |settings| settings.pre_vote = pre_vote);
        let states = |cluster: &Cluster| -> Vec<_> {
            let state = |id| (cluster.raft(id).hard_state(), cluster.role(id));
            cluster.ids().into_iter().map(state).collect()
        };
        let (before, had) = (states(&cluster), pre_votes(&cluster));
        let check = ask(&mut cluster, 2);
        assert!(cluster.process_ended(2, check), "a heartbeat is missing");
        assert_eq!(cluster.deadline(2), cluster.now, "it is the first in turn");
        cluster.time_out(2);
        cluster.deliver_all();
        assert_eq!(cluster.role(2), RoleKind::PreCandidate);
        for _ in 0..10 {
            next_heartbeat(&mut cluster);
        }
        assert_eq!(states(&cluster), before);
        assert_eq!(pre_votes(&cluster), had + 1);
        let due = cluster.raft(2).process_check_due();
        assert_eq!(due, None, "it has learned that the answers are wrong");
    }
}

/// All transports take all processes for ended, for example because of a firewall. Then the leader
/// is silent for a while, but not for an election timeout.
#[test]
fn answers_that_are_always_wrong_have_no_effect() {
    let mut cluster = asking(5, |_| {});
    cluster.wrong_answers = true;
    cluster.run(DELAY, cluster.now + MAX * 5, &[]);
    let (leaders, term, had) = (cluster.leaders(), cluster.term(1), pre_votes(&cluster));
    for _ in 0..20 {
        cluster.cut = leaders.clone();
        cluster.run(DELAY, cluster.now + HEARTBEAT * 3, &[]);
        cluster.cut.clear();
        cluster.run(DELAY, cluster.now + HEARTBEAT * 3, &[]);
    }
    assert_eq!((cluster.leaders(), cluster.term(1)), (leaders, term));
    assert_eq!(pre_votes(&cluster), had);
}

/// Many messages are lost, as on a busy machine, so heartbeats are missing all the time. The
/// processes run, and the transports know that.
#[test]
fn under_load_a_cluster_behaves_as_without_questions() {
    let history = |asks: bool| {
        let mut cluster = Cluster::with(5, protected);
        for id in cluster.ids() {
            // Both kinds of servers draw the same random numbers.
            cluster.with_raft(id, |raft, _| {
                if asks {
                    raft.allow_process_checks();
                }
            });
        }
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2000 {
            cluster.cut = (1..=5).filter(|_| random.u8(..10) < 3).collect();
            cluster.run(DELAY, cluster.now + HEARTBEAT, &[]);
        }
        (cluster.questions, cluster.term(1), cluster.sent)
    };
    let (with, without) = (history(true), history(false));
    assert!(with.0 > 100 && without.0 == 0, "heartbeats are missing");
    assert!(with.1 > 1, "so there are elections");
    assert_eq!(with.1, without.1);
    assert!(with.2 == without.2, "the messages are the same");
}

#[test]
fn an_answer_counts_only_for_the_present_silence_of_the_present_leader() {
    // A message has arrived since the question.
    let mut cluster = led_by_1(3, |_| {});
    let check = ask(&mut cluster, 2);
    next_heartbeat(&mut cluster);
    let deadline = cluster.deadline(2);
    assert!(!cluster.process_ended(2, check));
    cluster.pass(HEARTBEAT * 2);
    assert!(!cluster.process_ended(2, check), "a late answer");
    assert_eq!(cluster.deadline(2), deadline);

    // Another leader of a later term, and the same leader in a later term.
    for next in [3, 1] {
        let mut cluster = led_by_1(3, |settings| settings.check_quorum = false);
        let check = ask(&mut cluster, 2);
        cluster.inject(2, next, 5, heartbeat());
        cluster.pass(HEARTBEAT * 2);
        assert!(!cluster.process_ended(2, check), "led by {next} in term 5");
    }

    // The node has begun a campaign.
    let mut cluster = led_by_1(3, |_| {});
    let check = ask(&mut cluster, 2);
    cluster.time_out(2);
    assert!(!cluster.process_ended(2, check));
}

/// The answer to the first question, while heartbeats arrive, only shows whether answers are right.
#[test]
fn the_first_answer_ends_no_leader() {
    let mut cluster = asking(3, |_| {});
    cluster.elect(1);
    let check = ask(&mut cluster, 2);
    assert!(cluster.now.since(Time::ZERO) < MAX + HEARTBEAT);
    assert!(!cluster.process_ended(2, check), "no heartbeat is missing");
    // If it was right, the next answer counts.
    let mut dead = cluster.raft(2).clone();
    let due = dead.process_check_due().expect("it asks again");
    let at = biglock::raft::StepContext {
        now: due,
        random: 0,
    };
    let check = dead.check_process(at).expect("it is due");
    assert!(dead.process_ended(at, check));
    // If it was wrong, a later heartbeat shows that.
    (0..3).for_each(|_| next_heartbeat(&mut cluster));
    assert_eq!(cluster.raft(2).process_check_due(), None);
    assert!(cluster.raft(3).process_check_due().is_some());
}

/// A lease relies on the promise of the followers not to vote (dissertation, 6.4.1). A wrong answer
/// does not end it, so another leader cannot commit a write that a read by lease misses.
#[test]
fn a_wrong_answer_does_not_end_the_promise_behind_a_lease() {
    let mut cluster = led_by_1(3, |settings| settings.lease = Some(MIN / 10 * 9));
    let contact = cluster.now;
    let last = cluster.raft(3).log().last();
    for id in [2, 3] {
        let check = ask(&mut cluster, id);
        assert!(cluster.process_ended(id, check));
        assert!(
            cluster.deadline(id) >= contact + MIN,
            "it does not campaign"
        );
    }
    let vote = |cluster: &mut Cluster| {
        let sent = cluster.inject(2, 3, 2, request_vote_with(last));
        sent.iter().any(|message| grants(&message.body))
    };
    assert!(
        !vote(&mut cluster),
        "a wrong answer does not end the promise to the leader"
    );
    assert_eq!(cluster.term(2), 1);
    cluster.pass((contact + MIN).since(cluster.now));
    assert!(vote(&mut cluster), "the promise is over");
}

/// The candidate is faster than the voter's own transport. The voter answers again when it knows.
#[test]
fn a_voter_that_waits_for_its_own_answer_grants_later() {
    let mut cluster = led_by_1(3, |_| {});
    let check = ask(&mut cluster, 3);
    let last = cluster.raft(3).log().last();
    let request = Body::PreVote { attempt: 7, last };
    let sent = cluster.inject(3, 2, 1, request);
    assert!(!grants(&sent[0].body), "{sent:?}");
    let before = cluster.sent.len();
    assert!(cluster.process_ended(3, check));
    let granted = Body::PreVoteReply {
        attempt: 7,
        answer: VoteResult::Granted,
    };
    let sent = &cluster.sent[before..];
    assert_eq!((sent[0].to.0, &sent[0].body), (2, &granted));

    // A heartbeat ends that, and unknown peers are not remembered.
    let mut cluster = led_by_1(3, |_| {});
    cluster.inject(3, 2, 1, pre_vote(7));
    next_heartbeat(&mut cluster);
    cluster.inject(3, 9, 1, pre_vote(8));
    let check = ask(&mut cluster, 3);
    let before = cluster.sent.len();
    assert!(cluster.process_ended(3, check));
    assert_eq!(cluster.sent[before..], []);
}

/// Only a node that could campaign asks, and only if its transport has answers.
#[test]
fn others_do_not_ask() {
    let mut cluster = Cluster::with(3, protected);
    cluster.elect(1);
    assert!({ cluster.ids().into_iter() }.all(|id| cluster.raft(id).process_check_due().is_none()));
    let cluster = settled(3, |_| {});
    let leader = cluster.leaders()[0];
    for id in cluster.ids() {
        let asks = cluster.raft(id).process_check_due().is_some();
        assert_eq!(asks, id != leader);
    }
}

/// A leader that dies while clients write is replaced as fast as an idle one.
#[test]
fn entries_do_not_hide_a_missing_heartbeat() {
    let mut cluster = led_by_1(3, |_| {});
    let last = cluster.now;
    cluster.pass(HEARTBEAT / 10 * 9);
    cluster.propose(1, b"x");
    cluster.deliver_all();
    let check = ask(&mut cluster, 2);
    assert_eq!(cluster.now, last + HEARTBEAT + HEARTBEAT / 2);
    // More entries cause no further question before the next heartbeat is missing, too.
    cluster.propose(1, b"y");
    cluster.deliver_all();
    assert!(!cluster.process_ended(2, check), "the leader runs");
    let due = cluster.raft(2).process_check_due();
    assert_eq!(due, Some(cluster.now + HEARTBEAT));
    let check = ask(&mut cluster, 2);
    assert!(cluster.process_ended(2, check));
}

/// A further round of heartbeats, as for a read, arrives before the first question.
#[test]
fn the_second_question_is_due_when_a_heartbeat_is_missing() {
    let mut cluster = asking(3, |_| {});
    cluster.elect(1);
    cluster.pass(DELAY);
    next_heartbeat(&mut cluster);
    let missing_at = cluster.now + HEARTBEAT * 3 / 2;
    let first = ask(&mut cluster, 2);
    assert!(!cluster.process_ended(2, first));
    let second = ask(&mut cluster, 2);
    assert_eq!(cluster.now, missing_at);
    assert!(cluster.process_ended(2, second));
}

/// Notifies this follower that a client misses the leader, and returns its question.
fn suspect(cluster: &mut Cluster, id: u64) -> Option<ProcessCheck> {
    cluster.with_raft(id, |raft, at| {
        raft.suspect_leader(at);
        raft.check_process(at)
    })
}

#[test]
fn a_suspicion_makes_the_answer_count_before_a_heartbeat_is_missing() {
    let mut cluster = led_by_1(3, |_| {});
    next_heartbeat(&mut cluster);
    let check = suspect(&mut cluster, 2).expect("it asks at once");
    assert!(cluster.process_ended(2, check));
}

#[test]
fn suspicions_cause_a_few_questions_per_heartbeat_at_most() {
    let mut cluster = led_by_1(3, |_| {});
    next_heartbeat(&mut cluster);
    let mut questions = 0;
    for _ in 0..1000 {
        questions += u32::from(suspect(&mut cluster, 2).is_some());
        cluster.pass(HEARTBEAT / 1000);
    }
    assert_eq!(questions, 8);
}

/// A firewall refuses the questions, and clients suspect the leader all the time.
#[test]
fn suspicions_do_not_make_wrong_answers_count() {
    let mut cluster = asking(3, |_| {});
    cluster.elect(1);
    for step in 1..100 {
        for id in [2, 3] {
            if let Some(check) = suspect(&mut cluster, id) {
                assert!(!cluster.process_ended(id, check), "in step {step}");
            }
        }
        match step % 10 {
            0 => next_heartbeat(&mut cluster),
            _ => cluster.pass(HEARTBEAT / 10),
        }
    }
}

/// The same under load: an entry arrives between the first question and its answer.
#[test]
fn an_outdated_answer_still_shows_that_the_answers_are_wrong() {
    let mut cluster = asking(3, |_| {});
    cluster.elect(1);
    let first = [2, 3].map(|id| (id, ask(&mut cluster, id)));
    cluster.propose(1, b"x");
    cluster.deliver_all();
    for (id, check) in first {
        assert!(!cluster.process_ended(id, check));
    }
    (0..3).for_each(|_| next_heartbeat(&mut cluster));
    for id in [2, 3] {
        if let Some(check) = suspect(&mut cluster, id) {
            cluster.process_ended(id, check);
        }
    }
    cluster.run(DELAY, cluster.now + HEARTBEAT, &[]);
    assert_eq!((cluster.leaders(), cluster.term(1)), (vec![1], 1));
    assert_eq!(cluster.raft(2).process_check_due(), None);
}

/// The answers pass their test and become wrong later, as after a new rule of a firewall.
#[test]
fn a_leader_that_runs_refuses_the_pre_vote_after_wrong_answers() {
    for n in [3, 5] {
        for moment in 0..20 {
            let mut cluster = settled(n, |_| {});
            let leader = cluster.leaders()[0];
            let (term, before) = (cluster.term(leader), pre_votes(&cluster));
            cluster.wrong_answers = true;
            cluster.run(DELAY, cluster.now + HEARTBEAT / 20 * moment, &[]);
            for id in cluster.ids() {
                cluster.with_raft(id, |raft, at| raft.suspect_leader(at));
            }
            cluster.run(DELAY, cluster.now + MAX * 2, &[]);
            assert!(pre_votes(&cluster) > before, "a follower has campaigned");
            let terms: Vec<u64> = cluster.ids().iter().map(|&id| cluster.term(id)).collect();
            let kept = vec![term; n as usize];
            assert_eq!(terms, kept, "a leader that runs keeps its term ({moment})");
        }
    }
}

/// With leases, a server refuses all pre-votes for a second after its start.
#[test]
fn a_restarted_leader_delays_its_successor_by_two_heartbeats_at_most() {
    let mut cluster = settled(3, |settings| settings.lease = Some(MIN / 2));
    let (gone, ended) = (cluster.leaders()[0], cluster.now);
    cluster.run(DELAY, ended + HEARTBEAT * 3, &[gone]);
    cluster.restart(gone);
    cluster.run(DELAY, ended + MIN + HEARTBEAT * 3, &[]);
    assert!(matches!(cluster.leaders()[..], [next] if next != gone));
}
