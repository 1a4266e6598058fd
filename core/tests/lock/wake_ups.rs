//! Which threads a critical section wakes, compared with the data that the waiting threads depend
//! on. No threads run here.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use biglock::lock::Guarded;
use biglock::node::{NodeState, Responder, WaiterKind};
use biglock::raft::{
    AppendResult, Ballot, Body, Change, Chunk, HeartbeatRound, Members, Payload, Position, Raft,
    Refusal, Role, SnapshotHead, StepContext, Term, Verdict, VoteResult,
};
use biglock::{Applied, MemoryStorage, NodeId, Outside, RestoreError, StateMachine, Stopped, Time};
use biglock_doubles::cluster::{command, entries, message, settings};
use bytes::Bytes;

/// Runs `body` once for each seed, and names the seed that failed.
fn for_each_seed(seeds: u64, mut body: impl FnMut(&mut fastrand::Rng)) {
    for seed in 0..seeds {
        let mut random = fastrand::Rng::with_seed(seed);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| body(&mut random))) {
            eprintln!("the seed is {seed}");
            resume_unwind(panic);
        }
    }
}

/// A storage that is never used, because no threads run here.
fn shared(random: &mut fastrand::Rng) -> NodeState {
    let mut settings = settings(1, random.u64(1..=5));
    settings.pre_vote = random.bool();
    settings.check_quorum = random.bool();
    settings.snapshot_every = 200;
    settings.keep_entries = 2;
    let at = StepContext {
        now: Time::ZERO,
        random: random.u64(..),
    };
    let mut raft = Raft::new(at, settings, Default::default());
    if random.bool() {
        raft.store_snapshots(0, None);
    }
    let storage = Box::new(MemoryStorage::new());
    let mut state = NodeState::new(raft, storage, Box::new(Slow), random.u64(..));
    if random.bool() {
        state.allow_apply_pauses(Duration::from_secs(1));
    }
    state
}

/// A state machine that is not instant, so that a separate thread applies the entries.
struct Slow;

impl StateMachine for Slow {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }
    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }
    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

fn at(random: &mut fastrand::Rng, now: Time) -> StepContext {
    let random = random.u64(..);
    StepContext { now, random }
}

/// The data that the predicates of these waiters read, except the time.
fn observable(shared: &NodeState, who: WaiterKind, ballot: Option<&Ballot>) -> String {
    let stopped = shared.stopped().is_some();
    match who {
        WaiterKind::Election => {
            let verdict = ballot.map(|ballot| shared.verdict(ballot, Time::ZERO));
            format!("{verdict:?} {stopped}")
        }
        // Only the time decides whether the leader thread has work.
        WaiterKind::Leader => format!("{stopped}"),
        WaiterKind::Disk => format!("{} {stopped}", shared.has_write()),
        WaiterKind::Apply => format!("{} {stopped}", shared.has_apply_work()),
        WaiterKind::Snapshot => format!("{} {stopped}", shared.has_frozen()),
        WaiterKind::Transfer => {
            let (chunks, sends) = (shared.has_chunks(), shared.sends_snapshots());
            format!("{chunks} {sends} {stopped}")
        }
        WaiterKind::Callers => format!("{:?} {stopped}", shared.leadership()),
    }
}

/// The time at which these waiters can continue without another change.
fn due(shared: &NodeState, who: WaiterKind, ballot: Option<&Ballot>) -> Option<Time> {
    match who {
        WaiterKind::Election if ballot.is_some() => shared.raft.next_check(),
        WaiterKind::Election => shared.raft.election_deadline(),
        WaiterKind::Leader => shared.tick_due(),
        WaiterKind::Apply => shared.apply_pause_end(),
        WaiterKind::Disk | WaiterKind::Snapshot | WaiterKind::Transfer | WaiterKind::Callers => {
            None
        }
    }
}

fn any_body(random: &mut fastrand::Rng, raft: &Raft) -> Body {
    let end = raft.log().last();
    let attempt = match raft.role() {
        Role::PreCandidate { attempt, .. } => *attempt,
        _ => 0,
    };
    let answer = match random.u32(..4) {
        0 => VoteResult::Refused(Refusal::LogBehind),
        _ => VoteResult::Granted,
    };
    let beat = HeartbeatRound {
        round: random.u64(..4),
        sent: Time::ZERO,
    };
    match random.u32(..9) {
        8 => Body::InstallSnapshot {
            chunk: chunk_of(end.index + 1, raft.term(), random),
            beat,
        },
        0 => Body::PreVote { attempt, last: end },
        1 => Body::PreVoteReply { attempt, answer },
        2 => Body::RequestVote {
            last: end,
            handed_over: random.bool(),
        },
        3 => Body::VoteReply { answer },
        4 => Body::AppendEntries {
            prev: end,
            entries: entries(&[raft.term().0][..random.usize(..2)]).into(),
            commit: end.index,
            beat,
        },
        5 => Body::TimeoutNow,
        6 => Body::ReadIndex { read: 1 },
        _ => Body::AppendReply {
            beat,
            answer: AppendResult::Matched(end.index),
        },
    }
}

/// The first or the second of two chunks of a snapshot.
fn chunk_of(index: u64, term: Term, random: &mut fastrand::Rng) -> Chunk {
    let last = Position { term, index };
    let second = random.bool();
    let head = SnapshotHead {
        last,
        time: Time::ZERO,
        members: Members::voting((1..=3).map(NodeId)),
        length: 16,
    };
    Chunk {
        last,
        head: (!second).then_some(head),
        offset: if second { 8 } else { 0 },
        bytes: Bytes::from_static(&[0; 8]),
    }
}

/// If a critical section changes data that a waiter's predicate reads, it must notify that waiter.
/// If a waiter depends on a time, the alarm must include it. Otherwise the thread sleeps too long
/// (rule: "broadcast exactly when a waiter could see a difference").
#[test]
fn the_digest_covers_everything_that_waiters_read() {
    let mut changed = [0; 7];
    for_each_seed(400, |random| {
        let mut shared = shared(random);
        let (mut now, mut ballot) = (Time::ZERO, None);
        for _ in 0..200 {
            now = now + Duration::from_micros(random.u64(1..30_000));
            let all = NodeState::AUDIENCES.iter();
            let seen: Vec<_> = all
                .map(|&who| observable(&shared, who, ballot.as_ref()))
                .collect();
            let digest = shared.digest();
            let waits = ballot.is_some();
            match random.u32(..100) {
                // The election thread need not be notified of its own changes.
                0..10 if shared.raft.election_deadline().is_some() => {
                    let at = at(random, now);
                    ballot = Some(shared.raft.campaign(at));
                }
                10..25 => {
                    let at = at(random, now);
                    ballot = ballot
                        .take()
                        .and_then(|ballot| shared.raft.count_votes(at, ballot));
                }
                _ => others_act(&mut shared, now, random),
            }
            let own = waits != ballot.is_some();
            for (nth, &who) in NodeState::AUDIENCES.iter().enumerate() {
                let sees = observable(&shared, who, ballot.as_ref());
                if sees != seen[nth] && !(own && who == WaiterKind::Election) {
                    changed[nth] += 1;
                    let concerned = NodeState::concerns(who, &digest, &shared.digest());
                    assert!(concerned, "{who:?}: {} became {sees} unseen", seen[nth]);
                }
                if let Some(due) = due(&shared, who, ballot.as_ref()) {
                    let alarm = shared.alarm(who).expect("there is a time");
                    assert!(
                        alarm <= due,
                        "{who:?} would sleep until {alarm:?}, and not {due:?}"
                    );
                }
            }
            let _ = shared.take_messages();
        }
    });
    println!("{changed:?}");
    assert!(changed.iter().all(|&times| times > 50), "{changed:?}");
}

/// A critical section of any thread except the election thread.
fn others_act(shared: &mut NodeState, now: Time, random: &mut fastrand::Rng) {
    match random.u32(..100) {
        0..52 => {
            let raft = &shared.raft;
            let from = random.u64(2..=6);
            let term = (raft.term().0 + random.u64(..3)).saturating_sub(1);
            let body = any_body(random, raft);
            let from_leader = matches!(
                body,
                Body::AppendEntries { .. } | Body::InstallSnapshot { .. }
            );
            let leads = from_leader && term == raft.term().0;
            // Leave out a second leader of a term. It stops the node, and other tests cover it.
            let second = leads && raft.leader().is_some_and(|leader| leader.0 != from);
            // Leave out entries with a later term than the message.
            if !second && (term == raft.term().0 || !from_leader) {
                shared.receive(now, message(from, 1, term, body));
            }
        }
        52..55 => {
            let id = NodeId(6);
            let change = if random.bool() {
                Change::AddLearner {
                    id,
                    address: String::new(),
                }
            } else {
                Change::Remove(id)
            };
            drop(shared.change_members(now, &change, Responder::call(|_, _| {})));
        }
        55..60 => shared.tick(now),
        60..65 => {
            let responder = Responder::call(|_, _| {});
            let _ = shared.propose(now, [(command(&[0; 40]), responder)]);
        }
        65..69 => drop(shared.read(now, Responder::call(|_, _| {}))),
        69..71 => drop(shared.want_snapshot(Responder::call(|_, _| {}))),
        71..73 => drop(shared.transfer(now, NodeId(random.u64(1..=5)))),
        73..86 => {
            if let Some(write) = shared.raft.take_write() {
                shared.raft.written(write.id);
            }
        }
        86..99 => {
            shared.end_apply_pause(now);
            if let Some((mut applier, job)) = shared.take_job() {
                let done = applier.run(&Outside::claim("apply"), job);
                shared.finish_job(now, applier, done);
            }
        }
        99 if random.bool() => {
            if let Some(frozen) = shared.take_frozen() {
                shared.finish_snapshot(now, frozen.head.clone(), Ok(100));
            }
            for chunk in shared.take_chunks().to_store {
                shared.chunk_written(now, &chunk.so_far, chunk.bytes.len(), Ok(()));
            }
        }
        _ if random.u32(..5) == 0 => shared.stop(Stopped::Shutdown),
        _ => {}
    }
}

/// Node 1 of three, which has received this from its leader.
fn follower_after(body: Body) -> NodeState {
    let mut settings = settings(1, 3);
    settings.pre_vote = true;
    let (now, random) = (Time::ZERO, 0);
    let mut raft = Raft::new(StepContext { now, random }, settings, Default::default());
    raft.store_snapshots(0, None);
    let mut state = NodeState::new(raft, Box::new(MemoryStorage::new()), Box::new(Slow), 0);
    state.receive(now, message(2, 1, 1, body));
    state
}

/// A pre-candidate that still writes a snapshot with these voters, its ballot, and the time.
fn pre_candidate_with_snapshot(voters: [u64; 3]) -> (NodeState, Ballot, Time) {
    let (term, index) = (Term(1), 5);
    let last = Position { term, index };
    let head = SnapshotHead {
        last,
        time: Time::ZERO,
        members: Members::voting(voters.map(NodeId)),
        length: 1,
    };
    let chunk = Chunk {
        last,
        head: Some(head),
        offset: 0,
        bytes: vec![0].into(),
    };
    let beat = HeartbeatRound::default();
    let mut state = follower_after(Body::InstallSnapshot { chunk, beat });
    let now = state.raft.election_deadline().unwrap();
    let ballot = state.campaign(now);
    (state, ballot, now)
}

fn finish_snapshot(state: &mut NodeState, now: Time) {
    let chunk = state.take_chunks().to_store.remove(0);
    state.chunk_written(now, &chunk.so_far, chunk.bytes.len(), Ok(()));
}

#[test]
fn a_snapshot_that_removes_a_pre_candidate_wakes_the_election_thread() {
    let (mut state, ballot, now) = pre_candidate_with_snapshot([2, 3, 4]);
    let before = state.digest();
    finish_snapshot(&mut state, now);
    assert_eq!(state.alarm(WaiterKind::Election), None);
    assert!(
        NodeState::concerns(WaiterKind::Election, &before, &state.digest()),
        "the election thread waits for votes without an alarm"
    );
    assert_eq!(state.verdict(&ballot, now), Some(Verdict::Superseded));
}

/// Without its ballot, the election thread sleeps until the deadline.
#[test]
fn the_members_of_a_snapshot_do_not_reopen_a_lost_pre_vote() {
    let (mut state, ballot, now) = pre_candidate_with_snapshot([1, 4, 5]);
    let attempt = ballot.campaign().1.unwrap();
    let answer = VoteResult::Refused(Refusal::LogBehind);
    for from in [2, 3] {
        let refusal = Body::PreVoteReply { attempt, answer };
        state.receive(now, message(from, 1, 1, refusal));
    }
    assert!(state.count_votes(now, ballot).is_none());
    finish_snapshot(&mut state, now);
    let deadline = state.raft.election_deadline();
    assert_eq!(state.alarm(WaiterKind::Election), deadline);
}

/// Whatever takes the right to campaign from a node, its alarm and its predicate agree.
#[test]
fn without_an_alarm_no_time_decides_a_campaign() {
    let mut removal = entries(&[1]);
    removal[0].payload = Payload::Members(Members::voting([2, 3, 4].map(NodeId)));
    let mut state = follower_after(Body::AppendEntries {
        prev: Position::default(),
        entries: removal.into(),
        commit: 1,
        beat: HeartbeatRound::default(),
    });
    let ballot = state.campaign(Time::ZERO);
    assert_eq!(state.alarm(WaiterKind::Election), None);
    assert_eq!(state.verdict(&ballot, Time::NEVER), None);
}
