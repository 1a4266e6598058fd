//! Cases that need a state which no message produces.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;
use crate::lock::{Guarded, Monitor};
use crate::node::WaiterKind::Election;
use crate::node::{Digest, Job, ReadError, Responder};
use crate::raft::{
    Body, Change, HeartbeatRound, NodeId, Payload, Position, RoleKind, Term, Verdict, VoteResult,
};
use crate::{Config, Entry, MemoryStorage, Message, Outside, Stored};

/// A state that stays broken is detected once. Later sections read the reason, and must not panic
/// too.
#[test]
#[cfg(debug_assertions)]
fn a_broken_state_is_found_once() {
    let settings = Config::new(1, [1]).validate().unwrap();
    let at = StepContext {
        now: Time::ZERO,
        random: 0,
    };
    let raft = Raft::new(at, settings.clone(), Stored::default());
    // No node has an entry of a later term than its own, and no section repairs that.
    let too_late = Entry {
        term: Term(1),
        time: Time::ZERO,
        payload: Payload::Noop,
    };
    let invalid = Raft::new(at, settings, Stored::default().with_entries([too_late]));
    let storage = Box::new(MemoryStorage::new());
    let monitor = Monitor::new(NodeState::new(raft, storage, Box::new(()), 0));
    let mut outside = Outside::claim("test");
    let broken = catch_unwind(AssertUnwindSafe(|| {
        let mut outside = Outside::claim("vandal");
        monitor.enter(&mut outside, "break it", |shared| {
            shared.raft = invalid;
        });
    }));
    assert!(broken.is_err());
    let why = monitor.enter(&mut outside, "look", |shared| shared.stopped().cloned());
    assert!(matches!(
        why,
        Some(Stopped::Broken {
            section: "break it"
        })
    ));
}

/// Node 1 of three, with a storage in memory.
fn one_of_three() -> NodeState {
    let settings = Config::new(1, [1, 2, 3]).validate().unwrap();
    let at = StepContext {
        now: Time::ZERO,
        random: 0,
    };
    let raft = Raft::new(at, settings, Stored::default());
    NodeState::new(raft, Box::new(MemoryStorage::new()), Box::new(()), 0)
}

/// A message from node 2 in term 1.
fn from_leader(body: Body) -> Message {
    Message {
        from: NodeId(2),
        to: NodeId(1),
        term: Term(1),
        body,
    }
}

/// Node 1 of three, which follows node 2.
fn follower() -> NodeState {
    let mut shared = one_of_three();
    let heartbeat = Body::AppendEntries {
        prev: Position::default(),
        entries: Default::default(),
        commit: 0,
        beat: HeartbeatRound::default(),
    };
    shared.receive(Time::ZERO, from_leader(heartbeat));
    let (storage, write) = shared.take_work().write.expect("a new term");
    shared.finish_write(Time::ZERO, storage, write.id, Ok(()));
    assert!(shared.take_work().write.is_none());
    shared
}

/// The number of the read for which this node asks its leader.
fn asked(messages: &[Message]) -> u64 {
    let read = messages.iter().find_map(|message| match message.body {
        Body::ReadIndex { read } => Some(read),
        _ => None,
    });
    read.expect("it asks the leader")
}

/// Entries of these sizes from the leader, with this commit index.
fn entries(sizes: &[usize], commit: u64) -> Body {
    let entry = |&size: &usize| Entry {
        term: Term(1),
        time: Time::ZERO,
        payload: Payload::Command(vec![0; size].into()),
    };
    Body::AppendEntries {
        prev: Position::default(),
        entries: sizes.iter().map(entry).collect(),
        commit,
        beat: HeartbeatRound::default(),
    }
}

/// A thread that wakes without work would wake again at once, in a loop.
#[test]
fn the_disk_thread_has_work_only_with_a_batch_and_the_storage() {
    let mut shared = follower();
    assert!(!shared.has_write(), "all is written");
    shared.receive(Time::ZERO, from_leader(entries(&[1], 0)));
    assert!(shared.has_write());
    let (storage, write) = shared.take_write().expect("an entry");
    assert!(!shared.has_write(), "the disk is out");
    shared.finish_write(Time::ZERO, storage, write.id, Ok(()));
    assert!(!shared.has_write(), "all is written");
    shared.receive(Time::ZERO, from_leader(entries(&[1, 1], 0)));
    shared.stop(Stopped::Shutdown);
    assert!(!shared.has_write(), "it has stopped");
}

/// Work that a section gives to no thread would be done late or never.
#[test]
fn forgotten_work_panics_when_the_section_ends() {
    let error =
        |shared: &NodeState, before: &Digest| shared.check(before).err().unwrap_or_default();
    let mut shared = one_of_three();
    let before = shared.digest();
    assert_eq!(error(&shared, &before), "");
    shared.receive(Time::ZERO, from_leader(entries(&[], 0)));
    assert!(error(&shared, &before).starts_with("term or vote must be written"));

    let mut shared = follower();
    let before = shared.digest();
    shared.receive(Time::ZERO, from_leader(entries(&[1], 0)));
    assert!(error(&shared, &before).starts_with("a batch must be written"));
    let (storage, write) = shared.take_write().expect("an entry");
    assert_eq!(error(&shared, &before), "", "a thread has the storage");
    shared.finish_write(Time::ZERO, storage, write.id, Ok(()));
    assert_eq!(error(&shared, &before), "");
    shared.receive(Time::ZERO, from_leader(entries(&[1], 1)));
    assert!(error(&shared, &before).starts_with("entries must be applied"));
    // Work that takes time waits for the apply thread.
    shared.want_snapshot(Responder::call(|_, _| {})).unwrap();
    assert_eq!(error(&shared, &before), "");
    shared.stop(Stopped::Shutdown);
    assert_eq!(
        error(&shared, &before),
        "",
        "a node that has stopped does nothing more"
    );
}

/// A stopped node returns no work either.
#[test]
fn a_stopped_node_returns_no_work() {
    let mut shared = follower();
    shared.receive(Time::ZERO, from_leader(entries(&[1], 0)));
    let (storage, write) = shared.take_write().expect("an entry");
    shared.finish_write(Time::ZERO, storage, write.id, Ok(()));
    shared.receive(Time::ZERO, from_leader(entries(&[1, 1], 1)));
    shared.stop(Stopped::Shutdown);
    assert!(!shared.has_job() && !shared.has_write());
    let work = shared.take_work();
    assert!(work.job.is_none() && work.write.is_none() && work.messages.is_empty());
}

/// One line in the log for each change, whichever section made it.
#[test]
fn each_change_of_the_leadership_is_returned_once() {
    let mut shared = one_of_three();
    assert_eq!(shared.take_messages().news, None, "nothing has changed");
    let heartbeat = from_leader(entries(&[], 0));
    shared.receive(Time::ZERO, heartbeat);
    let term = Term(1);
    let leader = Some(NodeId(2));
    let news = Some((1, Leadership { term, leader }));
    assert_eq!(shared.take_messages().news, news);
    assert_eq!(shared.take_messages().news, None);
}

/// Committed entries are applied together, up to a limit that keeps replies fast.
#[test]
fn many_small_entries_are_applied_at_once_and_few_large_ones() {
    for (sizes, together) in [(vec![10; 1000], 1000), (vec![100 << 10; 4], 2)] {
        let mut shared = follower();
        let all = sizes.len() as u64;
        shared.receive(Time::ZERO, from_leader(entries(&sizes, all)));
        let (storage, write) = shared.take_write().expect("entries");
        shared.finish_write(Time::ZERO, storage, write.id, Ok(()));
        let Some((_, Job::Apply { first, entries })) = shared.take_job() else {
            panic!("{all} are committed");
        };
        assert_eq!((first, entries.len()), (1, together));
    }
}

/// A lost question is repeated after a heartbeat interval, and not before.
#[test]
fn an_unanswered_read_is_repeated_when_that_is_due() {
    let mut shared = follower();
    shared.read(Time::ZERO, Responder::call(|_, _| {})).unwrap();
    let first = asked(&shared.take_work().messages);
    let due = shared.upkeep_due().expect("it is looked after");
    let heartbeat = shared.raft.settings().heartbeat;
    assert_eq!(due, Time::ZERO + heartbeat);
    shared.upkeep(Time::ZERO + heartbeat / 2);
    assert!(shared.take_work().messages.is_empty());
    shared.upkeep(due);
    assert_eq!(asked(&shared.take_work().messages), first);
}

/// Values of a caller are dropped without the lock, because their drop may run any code (rule 4).
#[test]
fn a_refused_caller_is_dropped_without_the_lock() {
    use std::sync::Arc;
    let mut shared = one_of_three();
    let one = Arc::new(());
    let call = |one: &Arc<()>| {
        let one = one.clone();
        Responder::call(move |_, _| drop(one))
    };
    let command = |caller| [(Payload::Noop, caller)];
    let (_, refused) = shared.propose(Time::ZERO, command(call(&one)));
    assert!(refused.is_err(), "there is no leader");
    let add = Change::Promote(NodeId(2));
    assert!(shared.change_members(Time::ZERO, &add, call(&one)).is_err());
    shared.stop(Stopped::Shutdown);
    let late = one.clone();
    let caller = Responder::call(move |_, _| drop(late));
    assert!(shared.read(Time::ZERO, caller).is_err());
    let late = one.clone();
    let caller = Responder::call(move |_, _| drop(late));
    assert!(shared.want_snapshot(caller).is_err());
    // Elements that are not taken from the iterator stay with its owner.
    let mut proposals = command(call(&one)).into_iter();
    let (_, refused) = shared.propose(Time::ZERO, &mut proposals);
    assert!(refused.is_err(), "it has stopped");
    assert_eq!(Arc::strong_count(&one), 6, "all are still there");
    let results = shared.take_messages().told;
    results
        .into_iter()
        .for_each(|result| result.respond(&Outside::claim("test")));
    drop(proposals);
    assert_eq!(Arc::strong_count(&one), 1);
}

/// The same for refused commands.
#[test]
fn a_refused_command_is_dropped_without_the_lock() {
    use std::sync::Arc;
    struct Owned {
        _lives: Arc<()>,
    }
    impl AsRef<[u8]> for Owned {
        fn as_ref(&self) -> &[u8] {
            b"command"
        }
    }
    let mut shared = one_of_three();
    let one = Arc::new(());
    let command = Payload::Command(bytes::Bytes::from_owner(Owned {
        _lives: one.clone(),
    }));
    let caller = Responder::call(|_, _| ());
    let (_, refused) = shared.propose(Time::ZERO, [(command, caller)]);
    assert!(refused.is_err(), "there is no leader");
    assert_eq!(Arc::strong_count(&one), 2, "it is still there");
    drop(shared.take_messages());
    assert_eq!(Arc::strong_count(&one), 1);
}

/// The leader answers with the index of the read, and becomes unreachable. The read ends before the
/// network is repaired: no call hangs.
#[test]
fn a_read_ends_although_its_index_is_never_committed_here() {
    let mut shared = follower();
    let (caller, awaited) = Responder::promise();
    shared.read(Time::ZERO, caller).unwrap();
    let (read, index) = (asked(&shared.take_work().messages), Some(7));
    let answer = from_leader(Body::ReadIndexReply { read, index });
    shared.receive(Time::ZERO, answer);
    assert!(shared.take_work().told.is_empty(), "7 is not applied here");
    assert_eq!(shared.waiting_callers(), 1);

    let due = shared.upkeep_due().expect("it is looked after");
    shared.upkeep(due);
    for result in shared.take_work().told {
        result.respond(&Outside::claim("test"));
    }
    assert_eq!(shared.waiting_callers(), 0);
    let end = awaited.wait(&Outside::claim("test"));
    assert!(matches!(end, Some(Err(ReadError::NoLeader))), "{end:?}");
}

/// Reads at the same index have their own timeouts: a later read does not extend that of an earlier
/// one.
#[test]
fn reads_at_one_index_have_their_own_timeouts() {
    let mut shared = follower();
    let timeout = shared.raft.settings().operation_timeout();
    for half in 0..10 {
        let now = Time::ZERO + timeout / 2 * half;
        shared.upkeep(now);
        let _ = shared.take_work();
        shared.read(now, Responder::call(|_, _| {})).unwrap();
        // The index is never committed here.
        let (read, index) = (asked(&shared.take_work().messages), Some(7));
        shared.receive(now, from_leader(Body::ReadIndexReply { read, index }));
        let _ = shared.take_work();
    }
    let waiting = shared.waiting_callers();
    assert!(
        waiting <= 2,
        "{waiting} wait, one for each half of a timeout"
    );
}

/// A time in the past would make the leader thread spin.
#[test]
fn an_overdue_election_sets_no_timer_for_heartbeats() {
    let state = one_of_three();
    let first = state.earliest_heartbeat(Time::ZERO).unwrap();
    assert_eq!(state.earliest_heartbeat(first), None);
}

/// The wake-up would come before the vote requests leave, and delay them.
#[test]
fn a_won_pre_vote_does_not_wake_the_election_thread() {
    let mut state = one_of_three();
    let now = state.raft.election_deadline().unwrap();
    let ballot = state.campaign(now);
    let (term, attempt) = ballot.campaign();
    let (attempt, answer) = (attempt.unwrap(), VoteResult::Granted);
    let before = state.digest();
    let wakes = |state: &NodeState| NodeState::concerns(Election, &before, &state.digest());

    let granted = from_leader(Body::PreVoteReply { attempt, answer });
    state.receive(now, Message { term, ..granted });
    let (storage, write) = state.take_write().unwrap();
    state.finish_write(now, storage, write.id, Ok(()));
    assert!(!wakes(&state));
    assert_eq!(state.raft.role().kind(), RoleKind::Candidate);
    assert_eq!(state.verdict(&ballot, now), None);

    state.receive(now, from_leader(Body::VoteReply { answer }));
    assert!(wakes(&state));
    assert_eq!(state.verdict(&ballot, now), Some(Verdict::Won));
}

#[test]
fn a_campaign_of_another_thread_wakes_the_election_thread() {
    let mut state = one_of_three();
    let now = state.raft.election_deadline().unwrap();
    let (first, before) = (state.campaign(now), state.digest());
    let _second = state.campaign(now);
    assert_eq!(state.verdict(&first, now), Some(Verdict::Superseded));
    assert!(NodeState::concerns(Election, &before, &state.digest()));
}

#[test]
fn a_leader_with_a_full_backlog_probes_the_target_of_a_transfer() {
    let mut state = one_of_three();
    let (now, answer) = (state.raft.election_deadline().unwrap(), VoteResult::Granted);
    let ballot = state.campaign(now);
    let (term, attempt) = (ballot.campaign().0, ballot.campaign().1.unwrap());
    let granted = from_leader(Body::PreVoteReply { attempt, answer });
    state.receive(now, Message { term, ..granted });
    let (storage, write) = state.take_write().unwrap();
    state.finish_write(now, storage, write.id, Ok(()));
    state.receive(now, from_leader(Body::VoteReply { answer }));
    assert!(state.count_votes(now, ballot).is_none());

    let at = state.at(now);
    for size in [state.raft.max_command(), 0] {
        let command = Payload::Command(vec![0; size].into());
        while state.raft.push(at, command.clone()).is_ok() {}
    }
    let last = state.raft.log().last().index;
    state.raft.test_target_disk(at, NodeId(2));
    assert_eq!(state.raft.log().last().index, last + 1);
}
