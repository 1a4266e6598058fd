//! No caller waits for ever: a stopping node ends every wait, in every state. Each test is named
//! after what the caller waits for.

use std::sync::Arc;

use biglock::node::Responder;
use biglock::raft::{AppendResult, Body, Change, ChangeRefused, HeartbeatRound};
use biglock::{
    ChangeError, MemoryStorage, NoLeader, NodeId, Outside, Position, ReadError, Stopped, Term,
    TransferError, Undecided,
};

use crate::harness::{
    Bench, Keeper, Release, TIMEOUT, add_learner, begin, bench, bench_of, bench_with,
    blocking_storage, empty_snapshot, ends, heartbeat, leader_of_three, leader_that_applies,
    matched,
};

#[test]
fn for_a_proposal() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let node = bench.node.clone();
    let waiting = begin("propose", move || {
        node.propose(b"x".as_slice()).unwrap().wait()
    });
    bench.until_left("propose");
    bench.shut_down();
    assert!(matches!(
        waiting.result(),
        Err(Undecided::Stopped(Stopped::Shutdown))
    ));
}

/// While it waits for the leader's answer, and while its index is not applied.
#[test]
fn for_a_read() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let node = bench.node.clone();
    let waiting = begin("read", move || node.read_barrier());
    bench.until_left("read");
    bench.shut_down();
    assert!(matches!(
        waiting.result(),
        Err(ReadError::Stopped(Stopped::Shutdown))
    ));

    let (keeper, _, asked, release) = Keeper::blocking();
    let bench = leader_of_three(MemoryStorage::new(), keeper);
    let slow = bench.node.propose(b"slow".as_slice()).unwrap();
    bench.deliver(2, 1, matched(2));
    asked.recv_timeout(TIMEOUT).unwrap();
    let node = bench.node.clone();
    let waiting = begin("read", move || node.read_barrier());
    bench.until_left("read");
    let beat = HeartbeatRound {
        round: 9,
        ..HeartbeatRound::default()
    };
    let answer = AppendResult::Matched(2);
    bench.deliver(2, 1, Body::AppendReply { beat, answer });
    assert!(!waiting.has_ended());
    let node = bench.node.clone();
    let stopping = begin("shutdown", move || node.shutdown());
    assert!(matches!(
        waiting.result(),
        Err(ReadError::Stopped(Stopped::Shutdown))
    ));
    assert!(slow.wait().is_err());
    drop(release);
    stopping.result().unwrap();
}

/// A follower learns the index of its read, and a snapshot brings its state there at once. No later
/// entry is applied.
#[test]
fn for_a_read_that_a_snapshot_serves() {
    let bench = bench_of(3, MemoryStorage::new(), Keeper::new().0, |_| {});
    bench.deliver(2, 1, heartbeat());
    let node = bench.node.clone();
    let waiting = begin("read", move || node.read_barrier());
    let read = loop {
        if let Body::ReadIndex { read } = bench.next_sent().body {
            break read;
        }
    };
    let index = Some(5);
    bench.deliver(2, 1, Body::ReadIndexReply { read, index });
    assert!(!waiting.has_ended());
    bench.deliver(2, 1, empty_snapshot(5, 1));
    let served = waiting.result();
    assert!(served.is_ok(), "{served:?}");
}

/// A follower learns the index of its reads, and never that it is committed, because the leader is
/// unreachable. Each read has its own timeout, which a later read at the same index does not
/// extend.
#[test]
fn for_a_read_that_is_never_committed() {
    let bench = bench(3);
    bench.deliver(2, 1, heartbeat());
    let mut latest = None;
    let mut read = |what: &str| {
        let node = bench.node.clone();
        let reading = begin(what, move || node.read_barrier());
        let read = loop {
            if let Body::ReadIndex { read } = bench.next_sent().body
                && latest < Some(read)
            {
                break read;
            }
        };
        latest = Some(read);
        let index = Some(7);
        bench.deliver(2, 1, Body::ReadIndexReply { read, index });
        reading
    };
    let pass = |millis: std::ops::Range<u64>| {
        for now in millis.step_by(100) {
            bench.tick(now);
            bench.deliver(2, 1, heartbeat());
        }
    };
    let first = read("the first read");
    pass(100..500);
    let second = read("the second read");
    pass(500..3100);
    assert!(matches!(first.result(), Err(ReadError::NoLeader)));
    assert!(!second.has_ended(), "it has time left");
    pass(3100..3500);
    assert!(matches!(second.result(), Err(ReadError::NoLeader)));
}

/// Reads that wait for a slow state machine count too.
#[test]
fn for_more_reads_than_allowed() {
    let bench = bench_with(3, MemoryStorage::new(), |config| {
        config.max_pending_reads = 2
    });
    bench.deliver(2, 1, heartbeat());
    let mut waiting = Vec::new();
    for _ in 0..2 {
        let node = bench.node.clone();
        waiting.push(begin("read", move || node.read_barrier()));
        let read = loop {
            if let Body::ReadIndex { read } = bench.next_sent().body {
                break read;
            }
        };
        let index = Some(7);
        bench.deliver(2, 1, Body::ReadIndexReply { read, index });
    }
    let node = bench.node.clone();
    let refused = ends("one read too many", move || node.read_barrier());
    assert!(matches!(refused, Err(ReadError::Busy)), "{refused:?}");
    bench.shut_down();
    for read in waiting {
        assert!(read.result().is_err());
    }
}

#[test]
fn for_a_snapshot() {
    let (bench, _, release) = leader_that_applies();
    let node = bench.node.clone();
    let waiting = begin("snapshot", move || node.snapshot());
    bench.until_left("ask for a snapshot");
    let node = bench.node.clone();
    let stopping = begin("shutdown", move || node.shutdown());
    assert!(matches!(waiting.result(), Err(Stopped::Shutdown)));
    drop(release);
    stopping.result().unwrap();
}

#[test]
fn for_a_transfer() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let node = bench.node.clone();
    let waiting = begin("transfer", move || node.transfer_leadership(3));
    bench.until_watches("caller");
    bench.shut_down();
    assert!(matches!(
        waiting.result(),
        Err(TransferError::Stopped(Stopped::Shutdown))
    ));
    let node = bench.node.clone();
    let late = ends("transfer", move || node.transfer_leadership(3));
    assert!(matches!(
        late,
        Err(TransferError::Stopped(Stopped::Shutdown))
    ));
}

#[test]
fn for_a_change_of_the_members() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let node = bench.node.clone();
    let waiting = begin("change", move || node.change_members(&add_learner(4)));
    bench.until_left("change the members");
    bench.shut_down();
    let ended = waiting.result();
    assert!(
        matches!(ended, Err(ChangeError::Undecided(Undecided::Stopped(_)))),
        "{ended:?}"
    );
}

/// Promoting a learner waits until it has caught up, for a limited time, and only if it makes
/// progress.
#[test]
fn for_a_learner_to_catch_up() {
    let promoted = |id| Change::Promote(NodeId(id));
    let bench = leader_of_three(MemoryStorage::new(), ());
    let operator = Arc::clone(&bench.node);
    let refused = ends("promote", move || operator.change_members(&promoted(4)));
    assert!(
        matches!(refused, Err(ChangeError::Refused(ChangeRefused::Bad(_)))),
        "{refused:?}"
    );
    bench.until_left("change the members");
    let node = bench.node.clone();
    let adding = begin("add", move || node.change_members(&add_learner(4)));
    bench.until_left("change the members");
    bench.deliver(2, 1, matched(2));
    adding.result().unwrap();

    let node = bench.node.clone();
    let waiting = begin("promote", move || node.change_members(&promoted(4)));
    bench.until_watches("caller");
    // It answers, and has every entry.
    bench.deliver(4, 1, matched(2));
    bench.until_left("change the members");
    bench.deliver(2, 1, matched(3));
    bench.deliver(3, 1, matched(3));
    waiting.result().unwrap();

    // A learner that does not answer is given up at 300 ms and three of the longest election
    // timeouts.
    let node = bench.node.clone();
    let adding = begin("add", move || node.change_members(&add_learner(5)));
    bench.until_left("change the members");
    for id in [2, 3] {
        bench.deliver(id, 1, matched(4));
    }
    adding.result().unwrap();
    let node = bench.node.clone();
    let waiting = begin("promote", move || node.change_members(&promoted(5)));
    bench.until_watches("caller");
    bench.tick(1199);
    assert!(!waiting.has_ended());
    bench.tick(1200);
    let refused = waiting.result();
    let missing = ChangeRefused::CatchingUp { entries: 4 };
    assert!(
        matches!(&refused, Err(ChangeError::Refused(why)) if *why == missing),
        "{refused:?}"
    );
    // A stopping node ends the wait.
    let node = bench.node.clone();
    let waiting = begin("promote", move || node.change_members(&promoted(5)));
    bench.until_watches("caller");
    bench.shut_down();
    let ended = waiting.result();
    assert!(
        matches!(ended, Err(ChangeError::Stopped(Stopped::Shutdown))),
        "{ended:?}"
    );
}

/// Every call to a stopped node returns the reason.
#[test]
fn after_the_node_stopped() {
    let (storage, asked, release) = blocking_storage();
    release.send(Release::Done);
    release.send(Release::Done);
    let bench = leader_of_three(storage, ());
    for _ in 0..2 {
        asked.recv_timeout(TIMEOUT).unwrap();
    }
    let node = bench.node.clone();
    // Its storage fails, without a shutdown.
    release.send(Release::Fail);
    let proposal = node.propose(b"x".as_slice()).unwrap();
    let ended = ends("wait", move || proposal.wait());
    assert!(
        matches!(ended, Err(Undecided::Stopped(Stopped::Storage(_)))),
        "{ended:?}"
    );
    let late = Arc::clone(&bench.node);
    let change = ends("change", move || late.change_members(&add_learner(4)));
    assert!(change.is_err(), "{change:?}");
    // A change has two sections: it waits until it may begin, and begins. The node can stop between
    // them, so the second one must refuse it too.
    let late = Arc::clone(&bench.node);
    let begun = ends("begun change", move || {
        let (mut outside, (caller, awaited)) = (Outside::claim("caller"), Responder::promise());
        let threads = late.internals();
        threads
            .change_members(&mut outside, &add_learner(4), caller)
            .unwrap();
        awaited.wait(&outside)
    });
    assert!(
        matches!(begun, Some(Err(Undecided::Stopped(Stopped::Storage(_))))),
        "{begun:?}"
    );
    let late = Arc::clone(&bench.node);
    assert!(matches!(
        ends("read", move || late.read_barrier()),
        Err(ReadError::Stopped(_))
    ));
    let late = Arc::clone(&bench.node);
    assert!(matches!(
        ends("snapshot", move || late.snapshot()),
        Err(Stopped::Storage(_))
    ));
    let late = Arc::clone(&bench.node);
    let transfer = ends("transfer", move || late.transfer_leadership(2));
    assert!(matches!(transfer, Err(TransferError::Stopped(_))));
    assert!(bench.node.propose(b"y".as_slice()).is_err());
}

/// A transfer without progress is given up after an election timeout. The leader stays the leader.
#[test]
fn a_transfer_is_given_up_by_the_clock() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let node = bench.node.clone();
    let waiting = begin("transfer", move || node.transfer_leadership(3));
    bench.until_watches("caller");
    bench.tick(590);
    assert!(!waiting.has_ended());
    bench.tick(620);
    let ended = waiting.result();
    assert!(
        matches!(ended, Err(TransferError::Failed(seen)) if seen.leader == Some(NodeId(1))),
        "{ended:?}"
    );
    assert!(bench.node.propose(b"x".as_slice()).is_ok());
}

/// Between two leaders there is none. The transfer goes on, because its target may still be
/// elected.
#[test]
fn a_transfer_waits_for_the_next_leader() {
    let begin_at = |bench: &Bench| {
        let node = bench.node.clone();
        let waiting = begin("transfer", move || node.transfer_leadership(3));
        bench.until_watches("caller");
        let last = Position {
            index: 1,
            term: Term(1),
        };
        let handed_over = true;
        bench.deliver(3, 2, Body::RequestVote { last, handed_over });
        let (monitor, outside) = (
            bench.node.internals().monitor(),
            &mut Outside::claim("test"),
        );
        assert_eq!(
            monitor.enter(outside, "inspect", |state| state.watch_count()),
            1
        );
        assert_eq!(bench.node.leadership().leader, None);
        waiting
    };
    let bench = leader_of_three(MemoryStorage::new(), ());
    let waiting = begin_at(&bench);
    bench.deliver(3, 2, heartbeat());
    let seen = waiting.result().expect("it leads");
    assert_eq!((seen.term, seen.leader), (Term(2), Some(NodeId(3))));

    // It ends after a while if no node is elected.
    let bench = leader_of_three(MemoryStorage::new(), ());
    let waiting = begin_at(&bench);
    bench.tick(1200);
    let ended = waiting.result();
    assert!(
        matches!(ended, Err(TransferError::Failed(seen)) if seen.leader.is_none()),
        "{ended:?}"
    );
}

/// A slow disk delays what must be durable, and no heartbeat. A leader with a stuck disk steps
/// down, and its status has the reason.
#[test]
fn a_leader_whose_disk_is_stuck_steps_down() {
    let (storage, asked, release) = blocking_storage();
    let bench = bench_with(3, storage, |config| config.pre_vote = false);
    // The vote and the no-op.
    release.send(Release::Done);
    release.send(Release::Done);
    bench.elect();
    let led = bench.node.leadership();
    bench.deliver(2, 1, matched(1));
    bench.deliver(3, 1, matched(1));
    for _ in 0..2 {
        asked.recv_timeout(TIMEOUT).unwrap();
    }

    let proposal = bench.node.propose(b"x".as_slice()).unwrap();
    asked.recv_timeout(TIMEOUT).unwrap();
    // The entry is sent all the same, and the others commit it.
    for to in [2, 3] {
        let sent = bench.next_sent();
        assert_eq!((sent.to.0, sent.body.name()), (to, "AppendEntries"));
    }
    for id in [2, 3] {
        bench.deliver(id, 1, matched(2));
    }
    assert!(ends("wait", move || proposal.wait()).is_ok());
    assert_eq!(bench.node.status().durable_index, 1);

    let mut rounds = 0;
    for millis in (330..1200).step_by(30) {
        bench.tick(millis);
        for _ in [2, 3] {
            rounds += u64::from(bench.next_sent().body.name() == "AppendEntries");
        }
        for id in [2, 3] {
            bench.deliver(id, 1, matched(2));
        }
    }
    assert_eq!(rounds, 58, "heartbeats go on");
    assert_eq!(bench.node.leadership(), led);
    bench.tick(1300);
    let node = bench.node.clone();
    let waiting = "the wait for a leader with a stuck disk to step down";
    ends(waiting, move || node.wait_for_change(led, None)).unwrap();
    let status = bench.node.status();
    assert_eq!(status.no_leader, Some(NoLeader::StuckDisk));
    assert!(status.to_string().contains("its disk is stuck"), "{status}");
    drop(release);
}

/// Requests that arrive while the disk is busy share the next write and its sync (group commit).
#[test]
fn requests_during_a_write_share_the_next_write() {
    let (storage, asked, release) = blocking_storage();
    let bench = bench_with(1, storage, |_| {});
    release.send(Release::Done);
    release.send(Release::Done);
    bench.tick(300);
    let node = bench.node.clone();
    ends("wait for a leader", move || node.wait_for_leader(TIMEOUT)).unwrap();
    for _ in 0..2 {
        asked.recv_timeout(TIMEOUT).unwrap();
    }
    let first = bench.node.propose(b"first".as_slice()).unwrap();
    asked.recv_timeout(TIMEOUT).unwrap();
    let others: Vec<_> = (0..100)
        .map(|_| bench.node.propose(b"x".as_slice()).unwrap())
        .collect();
    release.send(Release::Done);
    ends("wait", move || first.wait()).unwrap();
    release.send(Release::Done);
    ends("wait", move || {
        others.into_iter().for_each(|p| drop(p.wait().unwrap()))
    });
    assert_eq!(asked.try_iter().count(), 1);
}
