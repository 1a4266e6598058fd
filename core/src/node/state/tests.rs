//! Cases that need a state which no message produces.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;
use crate::lock::{Guarded, Monitor};
use crate::node::WaiterKind::Election;
use crate::node::{Digest, Job, ReadError, Responder};
use crate::raft::{
    Body, Change, Chunk, HeartbeatRound, NodeId, Payload, Position, RoleKind, SnapshotHead, Term,
    Verdict, VoteResult,
};
use crate::{Config, DiskCondition, Entry, MemoryStorage, Message, Outside, StorageError, Stored};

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
        monitor.enter(&mut outside, "break it", |state| {
            state.raft = invalid;
        });
    }));
    assert!(broken.is_err());
    let why = monitor.enter(&mut outside, "read the reason", |state| {
        state.stopped().cloned()
    });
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
    let mut state = one_of_three();
    let heartbeat = Body::AppendEntries {
        prev: Position::default(),
        entries: Default::default(),
        commit: 0,
        beat: HeartbeatRound::default(),
    };
    state.receive(Time::ZERO, from_leader(heartbeat));
    let (storage, write) = state.take_work().write.expect("a new term");
    state.finish_write(Time::ZERO, storage, write.id, Ok(()));
    assert!(state.take_work().write.is_none());
    state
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
    let mut state = follower();
    assert!(!state.has_write(), "all is written");
    state.receive(Time::ZERO, from_leader(entries(&[1], 0)));
    assert!(state.has_write());
    let (storage, write) = state.take_write().expect("an entry");
    assert!(!state.has_write(), "the disk is out");
    state.finish_write(Time::ZERO, storage, write.id, Ok(()));
    assert!(!state.has_write(), "all is written");
    state.receive(Time::ZERO, from_leader(entries(&[1, 1], 0)));
    state.stop(Stopped::Shutdown);
    assert!(!state.has_write(), "it has stopped");
}

/// Work that a section gives to no thread would be done late or never.
#[test]
fn forgotten_work_panics_when_the_section_ends() {
    let error = |state: &NodeState, before: &Digest| state.check(before).err().unwrap_or_default();
    let mut state = one_of_three();
    let before = state.digest();
    assert_eq!(error(&state, &before), "");
    state.receive(Time::ZERO, from_leader(entries(&[], 0)));
    assert!(error(&state, &before).starts_with("term or vote must be written"));

    let mut state = follower();
    let before = state.digest();
    state.receive(Time::ZERO, from_leader(entries(&[1], 0)));
    assert!(error(&state, &before).starts_with("a batch must be written"));
    let (storage, write) = state.take_write().expect("an entry");
    assert_eq!(error(&state, &before), "", "a thread has the storage");
    state.finish_write(Time::ZERO, storage, write.id, Ok(()));
    assert_eq!(error(&state, &before), "");
    state.receive(Time::ZERO, from_leader(entries(&[1], 1)));
    assert!(error(&state, &before).starts_with("entries must be applied"));
    // Work that takes time waits for the apply thread.
    state.want_snapshot(Responder::call(|_, _| {})).unwrap();
    assert_eq!(error(&state, &before), "");
    state.stop(Stopped::Shutdown);
    assert_eq!(
        error(&state, &before),
        "",
        "a node that has stopped does nothing more"
    );
}

/// A stopped node returns no work either.
#[test]
fn a_stopped_node_returns_no_work() {
    let mut state = follower();
    state.receive(Time::ZERO, from_leader(entries(&[1], 0)));
    let (storage, write) = state.take_write().expect("an entry");
    state.finish_write(Time::ZERO, storage, write.id, Ok(()));
    state.receive(Time::ZERO, from_leader(entries(&[1, 1], 1)));
    state.stop(Stopped::Shutdown);
    assert!(!state.has_job() && !state.has_write());
    let work = state.take_work();
    assert!(work.job.is_none() && work.write.is_none() && work.messages.is_empty());
}

/// One line in the log for each change, whichever section made it.
#[test]
fn each_change_of_the_leadership_is_returned_once() {
    let mut state = one_of_three();
    assert_eq!(state.take_messages().news, None, "nothing has changed");
    let heartbeat = from_leader(entries(&[], 0));
    state.receive(Time::ZERO, heartbeat);
    let term = Term(1);
    let leader = Some(NodeId(2));
    let change = Some((1, Leadership { term, leader }));
    assert_eq!(state.take_messages().news, change);
    assert_eq!(state.take_messages().news, None);
}

/// Committed entries are applied together, up to a limit that keeps replies fast.
#[test]
fn many_small_entries_are_applied_at_once_and_few_large_ones() {
    for (sizes, together) in [
        (vec![10; 500], 500),
        (vec![10; 1000], 512),
        (vec![100 << 10; 4], 2),
    ] {
        let mut state = follower();
        let all = sizes.len() as u64;
        state.receive(Time::ZERO, from_leader(entries(&sizes, all)));
        let (storage, write) = state.take_write().expect("entries");
        state.finish_write(Time::ZERO, storage, write.id, Ok(()));
        let Some((_, Job::Apply { first, entries })) = state.take_job() else {
            panic!("{all} are committed");
        };
        assert_eq!((first, entries.len()), (1, together));
    }
}

/// A lost question is repeated after a heartbeat interval, and not before.
#[test]
fn an_unanswered_read_is_repeated_when_that_is_due() {
    let mut state = follower();
    state.read(Time::ZERO, Responder::call(|_, _| {})).unwrap();
    let first = asked(&state.take_work().messages);
    let due = state.tick_due().expect("a timer is set");
    let heartbeat = state.raft.settings().heartbeat;
    assert_eq!(due, Time::ZERO + heartbeat);
    state.tick(Time::ZERO + heartbeat / 2);
    assert!(state.take_work().messages.is_empty());
    state.tick(due);
    assert_eq!(asked(&state.take_work().messages), first);
}

/// Values of a caller are dropped without the lock, because their drop may run any code (rule 4).
#[test]
fn a_refused_caller_is_dropped_without_the_lock() {
    use std::sync::Arc;
    let mut state = one_of_three();
    let one = Arc::new(());
    let call = |one: &Arc<()>| {
        let one = one.clone();
        Responder::call(move |_, _| drop(one))
    };
    let command = |caller| [(Payload::Noop, caller)];
    let (_, refused) = state.propose(Time::ZERO, command(call(&one)));
    assert!(refused.is_err(), "there is no leader");
    let add = Change::Promote(NodeId(2));
    assert!(state.change_members(Time::ZERO, &add, call(&one)).is_err());
    state.stop(Stopped::Shutdown);
    let late = one.clone();
    let caller = Responder::call(move |_, _| drop(late));
    assert!(state.read(Time::ZERO, caller).is_err());
    let late = one.clone();
    let caller = Responder::call(move |_, _| drop(late));
    assert!(state.want_snapshot(caller).is_err());
    // Elements that are not taken from the iterator stay with its owner.
    let mut proposals = command(call(&one)).into_iter();
    let (_, refused) = state.propose(Time::ZERO, &mut proposals);
    assert!(refused.is_err(), "it has stopped");
    assert_eq!(Arc::strong_count(&one), 6, "all are still there");
    let results = state.take_messages().told;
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
    let mut state = one_of_three();
    let one = Arc::new(());
    let command = Payload::Command(bytes::Bytes::from_owner(Owned {
        _lives: one.clone(),
    }));
    let caller = Responder::call(|_, _| ());
    let (_, refused) = state.propose(Time::ZERO, [(command, caller)]);
    assert!(refused.is_err(), "there is no leader");
    assert_eq!(Arc::strong_count(&one), 2, "it is still there");
    drop(state.take_messages());
    assert_eq!(Arc::strong_count(&one), 1);
}

/// The leader answers with the index of the read, and becomes unreachable. The read ends before the
/// network is repaired: no call hangs.
#[test]
fn a_read_ends_although_its_index_is_never_committed_here() {
    let mut state = follower();
    let (caller, awaited) = Responder::promise();
    state.read(Time::ZERO, caller).unwrap();
    let (read, index) = (asked(&state.take_work().messages), Some(7));
    let answer = from_leader(Body::ReadIndexReply { read, index });
    state.receive(Time::ZERO, answer);
    assert!(state.take_work().told.is_empty(), "7 is not applied here");
    assert_eq!(state.waiting_callers(), 1);

    let due = state.tick_due().expect("a timer is set");
    state.tick(due);
    for result in state.take_work().told {
        result.respond(&Outside::claim("test"));
    }
    assert_eq!(state.waiting_callers(), 0);
    let end = awaited.wait(&Outside::claim("test"));
    assert!(matches!(end, Some(Err(ReadError::NoLeader))), "{end:?}");
}

/// Reads at the same index have their own timeouts: a later read does not extend that of an earlier
/// one.
#[test]
fn reads_at_one_index_have_their_own_timeouts() {
    let mut state = follower();
    let timeout = state.raft.settings().write_timeout();
    for half in 0..10 {
        let now = Time::ZERO + timeout / 2 * half;
        state.tick(now);
        let _ = state.take_work();
        state.read(now, Responder::call(|_, _| {})).unwrap();
        // The index is never committed here.
        let (read, index) = (asked(&state.take_work().messages), Some(7));
        state.receive(now, from_leader(Body::ReadIndexReply { read, index }));
        let _ = state.take_work();
    }
    let waiting = state.waiting_callers();
    assert!(
        waiting <= 2,
        "{waiting} wait, one for each half of the timeout"
    );
}

/// A time in the past would make the leader thread spin.
#[test]
fn an_overdue_election_sets_no_timer_for_heartbeats() {
    let state = one_of_three();
    let first = state.earliest_heartbeat(Time::ZERO).unwrap();
    assert_eq!(state.earliest_heartbeat(first), None);
}

#[test]
fn each_deciding_vote_wakes_the_election_thread() {
    let mut state = one_of_three();
    let now = state.raft.election_deadline().unwrap();
    let ballot = state.campaign(now);
    let (term, attempt) = ballot.campaign();
    let (attempt, answer) = (attempt.unwrap(), VoteResult::Granted);
    let before = state.digest();
    let wakes = |before, state: &NodeState| NodeState::concerns(Election, &before, &state.digest());

    let granted = from_leader(Body::PreVoteReply { attempt, answer });
    state.receive(now, Message { term, ..granted });
    assert!(wakes(before, &state));
    let ballot = state.count_votes(now, ballot).expect("the election");
    let before = state.digest();
    let (storage, write) = state.take_write().unwrap();
    state.finish_write(now, storage, write.id, Ok(()));
    assert!(!wakes(before.clone(), &state));
    assert_eq!(state.raft.role().kind(), RoleKind::Candidate);
    assert_eq!(state.verdict(&ballot, now), None);

    state.receive(now, from_leader(Body::VoteReply { answer }));
    assert!(wakes(before, &state));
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
    let ballot = state.count_votes(now, ballot).expect("the election");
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

#[test]
fn a_check_of_the_files_is_still_timed_after_a_failed_chunk() {
    for checks in [false, true] {
        let mut state = follower();
        state.raft.store_snapshots(0, None);
        let head = SnapshotHead {
            last: Position {
                term: Term(1),
                index: 5,
            },
            time: Time::ZERO,
            members: state.raft.members().clone(),
            length: 10,
        };
        for offset in 0..3 {
            let chunk = Chunk {
                last: head.last,
                head: (offset == 0).then(|| head.clone()),
                offset,
                bytes: vec![0].into(),
            };
            let beat = HeartbeatRound::default();
            state.receive(
                Time::ZERO,
                from_leader(Body::InstallSnapshot { chunk, beat }),
            );
        }
        let first = state.take_accesses(Time::ZERO, checks).to_store.remove(0);
        let full = StorageError::no_room("the disk is full");
        state.chunk_written(Time::ZERO, &first.so_far, 1, Err(full));
        state.tick(Time::from_millis(2000));
        assert_eq!(state.disk_watch.hangs(), checks);
        state.finish_chunks(Time::from_millis(2000), 1);
        assert!(!state.disk_watch.hangs());
    }
}

/// Each commit is followed by a write of the marks, which has no fsync and so takes no time.
#[test]
fn fast_writes_of_the_marks_do_not_hide_a_slow_disk() {
    let settings = Config::new(1, [1, 2, 3]).validate().unwrap();
    let (mut now, mut stored) = (Time::ZERO, Stored::default());
    stored.set_marks(Some(Default::default()));
    let raft = Raft::new(StepContext { now, random: 0 }, settings, stored);
    let mut state = NodeState::new(raft, Box::new(MemoryStorage::new()), Box::new(()), 0);
    state.disk.is_instant = false;
    let mut fast_writes = 0;
    for index in 1..=4 {
        for commit in [index - 1, index] {
            now = now + Duration::from_millis(100);
            let message = from_leader(entries(&vec![1; index as usize], commit));
            state.receive(now, message);
            let (storage, write) = state.take_write().expect("an entry or the marks");
            if write.batch.changes_data() {
                now = now + Duration::from_millis(200);
            } else {
                fast_writes += 1;
            }
            state.finish_write(now, storage, write.id, Ok(()));
        }
    }
    assert_eq!(fast_writes, 4);
    assert_eq!(state.disk_watch.status(now).condition, DiskCondition::Slow);
}
