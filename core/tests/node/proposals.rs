//! Every proposal ends, with the correct outcome.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use biglock::lock::{Promise, promise};
use biglock::node::Decided;
use biglock::raft::Body;
use biglock::{
    MemoryStorage, Message, Node, NodeId, Outside, Proposal, ProposeError, ReadError, SessionReply,
    SessionRequest, Stopped, Term, Time, Undecided,
};
use bytes::Bytes;

use crate::harness::{
    Bench, Keeper, TIMEOUT, append, begin, bench, bench_of, empty_snapshot, ends, granted,
    heartbeat, leader_of_three, matched, request_vote, settle,
};

fn bench_that_leads() -> Bench {
    leader_of_three(MemoryStorage::new(), Keeper::new().0)
}

fn propose(bench: &Bench, command: &[u8]) -> Proposal {
    bench.node.propose(command.to_vec()).expect("it leads")
}

fn end(proposal: Proposal) -> Result<Bytes, Undecided> {
    ends("wait for a reply", move || proposal.wait())
}

#[test]
fn a_committed_command_has_the_state_machines_reply() {
    let bench = bench_that_leads();
    let proposal = propose(&bench, b"x");
    bench.deliver(2, 1, matched(2));
    assert_eq!(end(proposal).unwrap(), b"x".as_slice());
    let status = bench.node.status();
    assert_eq!((status.commit_index, status.last_log.index), (2, 2));
}

#[test]
fn it_is_lost_when_another_entry_replaced_it() {
    let bench = bench_that_leads();
    let (one, two) = (propose(&bench, b"1"), propose(&bench, b"2"));
    bench.deliver(2, 2, append(1, 1, &[2], 2));
    assert!(matches!(end(one), Err(Undecided::Lost)));
    // No entry of an earlier term can follow either.
    assert!(matches!(end(two), Err(Undecided::Lost)));
}

/// The thread that finds a broken invariant panics. If it is a receiving thread, its inbox stops
/// the node. Otherwise the node's own threads answer the waiting callers as they end.
#[test]
fn it_ends_when_the_node_is_broken() {
    let forged = |to: &Bench| to.deliver(3, 1, heartbeat());
    let in_a_section_of_its_own = |to: &Bench| {
        let monitor = to.node.internals().monitor();
        monitor.enter(&mut Outside::claim("vandal"), "break it", |section| {
            let message = Message {
                from: NodeId(3),
                to: NodeId(1),
                term: Term(1),
                body: heartbeat(),
            };
            let now = section.now();
            section.receive(now, message);
        });
    };
    for breaks in [forged, in_a_section_of_its_own] {
        let bench = leader_of_three(MemoryStorage::new(), ());
        let waiting = begin("wait for a reply", {
            let proposal = propose(&bench, b"x");
            move || proposal.wait()
        });
        // Every thread sleeps. A busy thread would answer the callers when it returns.
        settle(&bench.node);
        let broken = catch_unwind(AssertUnwindSafe(|| breaks(&bench)));
        assert!(broken.is_err(), "there are two leaders of term 1");
        let end = waiting.result();
        let broken = matches!(end, Err(Undecided::Stopped(Stopped::Broken { .. })));
        assert!(broken, "{end:?}");
    }
}

/// Callbacks run in the order of the log, also for proposals that are not decided by their own
/// entry. The apply thread runs them, so that they delay no vote and no heartbeat.
#[test]
fn callbacks_run_in_the_order_of_the_log() {
    let bench = bench_that_leads();
    let (sender, results) = std::sync::mpsc::channel();
    for number in [1, 2, 3] {
        let sender = sender.clone();
        let then = move |_: &Outside, what: Decided| {
            let lost = matches!(what, Err(Undecided::Lost));
            let thread = std::thread::current().name().map(String::from);
            assert_eq!(thread.as_deref(), Some("apply"));
            sender.send((number, lost)).expect("the test waits");
        };
        let proposed = bench.node.propose_then(b"x".as_slice(), then);
        proposed.expect("it leads");
    }
    drop(sender);
    bench.deliver(2, 2, append(1, 1, &[2], 2));
    let order = ends("all callbacks", move || results.iter().collect::<Vec<_>>());
    assert_eq!(
        order,
        [(1, true), (2, true), (3, true)],
        "callbacks run in the order of the log"
    );
}

/// The entry was replaced in the log, but the replacement is not committed. So it may return.
#[test]
fn it_is_not_lost_before_that_is_certain() {
    let bench = bench_that_leads();
    let proposal = propose(&bench, b"x");
    bench.deliver(2, 2, append(1, 1, &[2], 1));
    assert_eq!(bench.node.status().last_log.term, Term(2));
    // Node 3 had it, and is elected in term 3 (5.4.2, figure 8).
    bench.deliver(3, 3, append(1, 1, &[1, 3], 3));
    // The entry that is committed at its index has its own term: it is its own entry.
    assert!(end(proposal).is_ok());
}

/// Two proposals of one caller were for the same index, in different terms. The later one is
/// committed, and only the earlier one is lost.
#[test]
fn the_winner_of_an_index_gets_its_reply() {
    let bench = bench_that_leads();
    let old: Vec<Proposal> = (0..3).map(|_| propose(&bench, b"old")).collect();
    // Another leader in between, whose entry is not committed.
    bench.deliver(2, 2, append(1, 1, &[2], 1));
    bench.tick(1000);
    loop {
        let asked = bench.next_sent();
        if asked.body.name() == "RequestVote" {
            assert_eq!(asked.term, Term(3));
            break;
        }
    }
    bench.deliver(2, 3, granted());
    loop {
        let called = bench.next_sent();
        if called.body.name() == "AppendEntries" && called.term == Term(3) {
            break;
        }
    }
    let new = propose(&bench, b"new");
    assert_eq!(bench.node.status().last_log.index, 4);
    bench.deliver(2, 3, matched(4));
    let won = end(new).expect("the committed proposal gets its reply");
    assert_eq!(won, b"new".as_slice());
    for old in old {
        assert!(matches!(end(old), Err(Undecided::Lost)));
    }
}

/// A snapshot replaced the entry. This node cannot know whether the snapshot contains it.
#[test]
fn it_is_unknown_when_a_snapshot_replaced_it() {
    let bench = bench_that_leads();
    let (one, two) = (propose(&bench, b"x"), propose(&bench, b"y"));
    bench.deliver(2, 2, empty_snapshot(2, 2));
    assert!(matches!(end(one), Err(Undecided::Unknown)));
    // Later entries are decided by what is committed there.
    bench.deliver(2, 2, append(2, 2, &[2], 3));
    assert!(matches!(end(two), Err(Undecided::Lost)));
}

/// There is no leader, or it is unreachable. The wait ends after a while.
#[test]
fn it_is_unknown_after_a_while_without_a_leader() {
    let bench = bench_that_leads();
    let proposal = propose(&bench, b"x");
    // A node is in a later term, and sends nothing more.
    bench.deliver(2, 5, Body::ReadIndex { read: 1 });
    let waiting = begin("wait for a reply", move || proposal.wait());
    bench.tick(3400);
    assert!(matches!(waiting.result(), Err(Undecided::Unknown)));
}

/// The same if the leader cannot commit: its followers may be stuck, or too few.
#[test]
fn it_is_unknown_after_a_while_in_which_its_leader_commits_nothing() {
    let bench = bench_that_leads();
    let proposal = propose(&bench, b"x");
    let waiting = begin("wait for a reply", move || proposal.wait());
    bench.tick(700);
    // A later proposal does not prolong the wait.
    let _later = propose(&bench, b"y");
    bench.tick(3400);
    assert!(matches!(waiting.result(), Err(Undecided::Unknown)));
    let leader = bench.node.status().leader;
    assert_eq!(leader, Some(NodeId(1)), "it leads on");
}

/// Writes may take ten election timeouts. A caller that gave up earlier would get no answer from a
/// cluster of slow disks.
#[test]
fn a_command_that_commits_within_the_time_of_a_write_is_answered() {
    let bench = bench_that_leads();
    let proposal = propose(&bench, b"x");
    bench.tick(3200);
    bench.deliver(2, 1, matched(2));
    assert!(end(proposal).is_ok(), "a caller waits as long as a write");
}

/// The slowest link needs 1.2 s for two copies of this command. A caller that got no outcome
/// meanwhile would propose it again.
#[test]
fn a_long_command_gets_the_time_to_reach_the_followers() {
    for arrives in [true, false] {
        let bench = bench_that_leads();
        let proposal = propose(&bench, &[7; 60_000]);
        bench.tick(3400);
        bench.tick(4400);
        if arrives {
            for id in [2, 3] {
                bench.deliver(id, 1, matched(2));
            }
            assert!(end(proposal).is_ok());
        } else {
            bench.tick(4700);
            assert!(matches!(end(proposal), Err(Undecided::Unknown)));
        }
    }
}

/// A check of a user advances the clock once, far beyond the deadline.
#[test]
fn a_late_timer_counts_for_the_time_of_a_long_command() {
    let bench = bench_that_leads();
    let proposal = propose(&bench, &[7; 60_000]);
    bench.tick(4700);
    assert!(matches!(end(proposal), Err(Undecided::Unknown)));
}

/// The owner of a command's bytes may run any code when it is dropped, even call the node. So the
/// bytes are dropped without the lock, like all values of the user.
#[test]
fn what_is_refused_is_dropped_without_the_lock() {
    struct Owner(Arc<Node>);
    impl AsRef<[u8]> for Owner {
        fn as_ref(&self) -> &[u8] {
            // The node would replace a small command with a copy.
            &[7; 5000]
        }
    }
    impl Drop for Owner {
        fn drop(&mut self) {
            self.0.status();
        }
    }
    let bench = bench(3);
    let node = bench.node.clone();
    let refused = ends("propose without a leader", move || {
        node.propose(Bytes::from_owner(Owner(node.clone())))
    });
    assert!(matches!(refused, Err(ProposeError::NotLeader { .. })));
}

/// No limit would count the rest of the buffer.
#[test]
fn only_a_large_command_keeps_the_buffer_that_it_is_a_slice_of() {
    let ways: [fn(&Node, Bytes); _] = [
        |node, command| drop(node.propose(command).unwrap()),
        |node, command| node.propose_then(command, |_, _| {}).unwrap(),
        |node, command| node.propose_all([command]).1.unwrap(),
        |node, command| {
            let request = SessionRequest::Call {
                session: 1,
                sequence: 1,
                seen: 1,
                command,
            };
            drop(node.call(request).unwrap());
        },
    ];
    for (way, propose) in ways.into_iter().enumerate() {
        let bench = bench_that_leads();
        for (length, is_kept) in [(1, false), (4096, false), (4097, true)] {
            let buffer = Bytes::from(vec![7; 64 << 10]);
            propose(&bench.node, buffer.slice(100..100 + length));
            assert_eq!(!buffer.is_unique(), is_kept, "way {way}, {length} bytes");
        }
    }
}

/// As long as the leader commits entries, waiting proposals are not given up, although some
/// proposal is always waiting.
#[test]
fn it_is_not_given_up_while_others_are_committed() {
    let bench = bench_that_leads();
    let mut waiting = propose(&bench, b"0");
    for round in 1..5 {
        // Each round is shorter than the timeout, and all together are much longer.
        let now = 300 + 2000 * round;
        bench.tick(now);
        // The thread that sends heartbeats then has also given up what was due.
        let sent = Time::from_millis(now);
        let is_round = |body| matches!(body, Body::AppendEntries { beat, .. } if beat.sent == sent);
        while !is_round(bench.next_sent().body) {}
        let next = propose(&bench, round.to_string().as_bytes());
        bench.deliver(2, 1, matched(1 + round));
        let ended = end(std::mem::replace(&mut waiting, next));
        assert!(
            ended.is_ok(),
            "a proposal of a leader that commits is not given up: {ended:?}"
        );
    }
}

#[test]
fn it_ends_with_the_node() {
    let bench = bench_that_leads();
    let proposal = propose(&bench, b"x");
    let node = bench.node.clone();
    ends("shutdown", move || node.shutdown()).unwrap();
    let ended = end(proposal);
    assert!(
        matches!(ended, Err(Undecided::Stopped(Stopped::Shutdown))),
        "{ended:?}"
    );
    let late = bench.node.propose(b"y".as_slice());
    assert!(matches!(
        late,
        Err(ProposeError::Stopped(Stopped::Shutdown))
    ));
}

/// The caller can wait for the returned proposal again.
#[test]
fn a_wait_that_times_out_gives_the_proposal_back() {
    let bench = bench_that_leads();
    let proposal = propose(&bench, b"x");
    let proposal = proposal
        .wait_for(std::time::Duration::ZERO)
        .expect_err("no answer came");
    bench.deliver(2, 1, matched(2));
    assert!(end(proposal).is_ok());
}

#[test]
fn a_dropped_proposal_continues() {
    let (keeper, kept) = Keeper::new();
    let bench = leader_of_three(MemoryStorage::new(), keeper);
    drop(propose(&bench, b"x"));
    let next = propose(&bench, b"y");
    bench.deliver(2, 1, matched(3));
    end(next).unwrap();
    assert_eq!(kept.all(), [b"x", b"y"]);
}

#[test]
fn a_follower_names_the_leader() {
    let bench = bench(3);
    let error = bench.node.propose(b"x".as_slice()).unwrap_err();
    assert!(matches!(error, ProposeError::NotLeader { leader: None }));
    assert_eq!(error.to_string(), "this node is not the leader");
    bench.deliver(2, 1, heartbeat());
    let error = bench.node.propose(b"x".as_slice()).unwrap_err();
    assert!(matches!(
        error,
        ProposeError::NotLeader {
            leader: Some(NodeId(2))
        }
    ));
    assert_eq!(error.to_string(), "this node is not the leader; node 2 is");
}

#[test]
fn a_full_node_is_busy_at_once() {
    let bench = bench_of(3, MemoryStorage::new(), Keeper::new().0, |config| {
        config.pre_vote = false;
        config.check_quorum = false;
        config.max_unapplied_bytes = 1000;
        config.max_pending_reads = 2;
    });
    bench.elect();
    bench.deliver(2, 1, matched(1));
    let mut taken = Vec::new();
    let error = loop {
        match bench.node.propose(vec![0; 68]) {
            Ok(proposal) => taken.push(proposal),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, ProposeError::Busy), "{error}");
    assert!((9..=10).contains(&taken.len()));
    let reading = |_| {
        let node = bench.node.clone();
        let reading = begin("read", move || node.read_barrier());
        bench.until_left("read");
        reading
    };
    let reads: Vec<_> = (0..2).map(reading).collect();
    let node = bench.node.clone();
    assert!(matches!(
        ends("read", move || node.read_barrier()),
        Err(ReadError::Busy)
    ));
    bench.deliver(2, 1, matched(1 + taken.len() as u64));
    taken.into_iter().for_each(|one| drop(end(one).unwrap()));
    drop(propose(&bench, b"there is room again"));
    let node = bench.node.clone();
    ends("shutdown", move || node.shutdown()).unwrap();
    reads.into_iter().for_each(|read| drop(read.result()));
}

#[test]
fn a_command_that_is_too_large_is_refused_with_the_limit() {
    let bench = bench_that_leads();
    let limit = bench.node.max_command_bytes();
    let proposal = propose(&bench, &vec![7; limit]);
    bench.deliver(2, 1, matched(2));
    assert_eq!(end(proposal).unwrap().len(), limit);
    let size = limit + 100;
    let error = bench.node.propose(vec![7; size]).unwrap_err();
    assert!(
        matches!(error, ProposeError::TooLarge { size: s, limit: l } if (s, l) == (size, limit))
    );
    assert!(error.to_string().contains(&limit.to_string()), "{error}");
}

#[test]
fn a_leader_refuses_during_a_transfer() {
    let bench = bench_that_leads();
    let node = bench.node.clone();
    let handing = begin("transfer", move || node.transfer_leadership(2));
    bench.until_left("hand over");
    let error = bench.node.propose(b"x".as_slice()).unwrap_err();
    assert!(matches!(error, ProposeError::Transferring), "{error}");
    bench.deliver(2, 2, request_vote());
    bench.deliver(2, 2, append(1, 1, &[2], 1));
    assert_eq!(handing.result().unwrap().leader, Some(NodeId(2)));
}

/// A command that is sent twice in a session runs once, and both calls get the same reply.
#[test]
fn a_command_of_a_session_is_run_once() {
    let (keeper, kept) = Keeper::new();
    let bench = leader_of_three(MemoryStorage::new(), keeper);
    let patience = std::time::Duration::from_secs(60);
    let opening = bench.node.call(SessionRequest::Open { patience }).unwrap();
    bench.deliver(2, 1, matched(2));
    let opened = ends("open", move || opening.wait()).unwrap();
    let SessionReply::Opened { session } = opened else {
        panic!("{opened:?}");
    };
    let request = SessionRequest::Call {
        session,
        sequence: 1,
        seen: 1,
        command: b"x".to_vec().into(),
    };
    let calls: Vec<_> = (0..3)
        .map(|_| bench.node.call(request.clone()).unwrap())
        .collect();
    bench.deliver(2, 1, matched(5));
    for call in calls {
        let reply = ends("call", move || call.wait()).unwrap();
        assert_eq!(reply, SessionReply::Done(b"x".to_vec().into()));
    }
    assert_eq!(kept.all(), [b"x"]);
}

/// A reply that arrives just as the wait ends is returned by that wait or by the next one. Uses
/// real time and two threads, many times, because the checkers have no timeouts.
#[test]
fn a_reply_at_the_last_moment_is_not_lost() {
    let (senders, to_fill) = channel::<Promise<u64>>();
    let (filled, done) = channel();
    let keeper = begin("keep", move || {
        for sender in to_fill {
            sender.fulfill(&Outside::claim("keeper"), 7);
            filled.send(()).unwrap();
        }
    });
    let outside = Outside::claim("caller");
    for round in 0..2000 {
        let (sender, awaited) = promise();
        senders.send(sender).unwrap();
        // From no time to longer than the reply takes.
        let first = awaited.wait_for(&outside, Duration::from_micros(round % 200));
        done.recv_timeout(TIMEOUT).unwrap();
        let found = first.or_else(|later| later.wait_for(&outside, Duration::ZERO));
        let found =
            found.unwrap_or_else(|_| panic!("a reply that came is found, in round {round}"));
        assert_eq!(found, Some(7));
    }
    drop(senders);
    keeper.result();
}
