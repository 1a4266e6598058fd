//! Which caller gets which result, and when, also in orders that are rare in a cluster.

use std::sync::{Arc, Mutex};

use bytes::Bytes;

use super::*;
use crate::Outside;

/// Waiting callers, and the results that they received.
#[derive(Default)]
struct Desk {
    pending: PendingRequests,
    results: Arc<Mutex<Vec<String>>>,
}

impl Desk {
    /// A caller of this name, which records its result.
    fn caller<T: 'static>(&self, name: &'static str, text: fn(T) -> String) -> Responder<T> {
        let results = self.results.clone();
        Responder::call(move |_, outcome| {
            results
                .lock()
                .unwrap()
                .push(format!("{name}: {}", text(outcome)));
        })
    }

    fn proposes(&mut self, name: &'static str, (index, term): (u64, u64)) {
        let caller = self.proposer(name);
        let term = Term(term);
        self.pending.add_proposal(Position { index, term }, caller);
    }

    fn proposer(&self, name: &'static str) -> Responder<Decided> {
        self.caller(name, |outcome: Decided| match outcome {
            Ok(Reply::Command(reply)) => String::from_utf8(reply.to_vec()).unwrap(),
            Ok(other) => format!("{other:?}"),
            Err(why) => format!("{why:?}"),
        })
    }

    /// Adds a read that waits until this index is applied. It is given up at `until`.
    fn reads(&mut self, name: &'static str, id: u64, index: u64, until: Time) {
        let caller = self.caller(name, |outcome: Served| match outcome {
            Ok(()) => "served".into(),
            Err(why) => format!("{why:?}"),
        });
        let (id, index) = (ReadId(id), Some(index));
        self.pending.add_read(id, caller);
        self.pending
            .read_answered(ReadAnswer { id, index }, 0, until);
    }

    fn snapshot(&mut self, name: &'static str, taken_by: Option<u64>) {
        let caller = self.caller(name, |outcome: SnapshotTaken| match outcome {
            Ok(last) => format!("up to {}", last.index),
            Err(why) => format!("{why:?}"),
        });
        self.pending.add_snapshot_request(4, caller);
        if let Some(write) = taken_by {
            self.pending.snapshot_taken(4, at(4, 1), WriteId(write));
        }
    }

    /// Applies entries of these terms, the first one at this index.
    fn applied(&mut self, first: u64, terms: &[u64]) {
        let reply = |(index, term): (u64, &u64)| {
            let reply = format!("ran {index} of {term}");
            (Term(*term), Reply::Command(Bytes::from(reply)))
        };
        let replies = (first..).zip(terms).map(reply);
        self.pending.applied(first, replies.collect());
    }

    /// The results since the last call, in order.
    fn results(&mut self) -> Vec<String> {
        Completion::respond_all(self.pending.take_results(), &Outside::claim("test"));
        std::mem::take(&mut *self.results.lock().unwrap())
    }
}

fn at(index: u64, term: u64) -> Position {
    let term = Term(term);
    Position { index, term }
}

fn second(second: u64) -> Time {
    Time::from_nanos(second * 1_000_000_000)
}

const NONE: [&str; 0] = [];

#[test]
fn each_caller_gets_the_reply_of_its_own_entry() {
    let mut desk = Desk::default();
    desk.proposes("a", (2, 1));
    desk.proposes("b", (3, 1));
    desk.proposes("c", (5, 1));
    desk.applied(1, &[1, 1]);
    assert_eq!(desk.results(), ["a: ran 2 of 1"]);
    desk.applied(3, &[1, 1, 1]);
    assert_eq!(desk.results(), ["b: ran 3 of 1", "c: ran 5 of 1"]);
    assert_eq!(desk.pending.len(), 0);
}

/// This node led term 1, lost the end of its log, and leads term 3. A proposal from term 1 keeps
/// its place in the order of the log, whenever it is added.
#[test]
fn proposals_are_in_the_order_of_the_log() {
    let mut desk = Desk::default();
    desk.proposes("old 3", (3, 1));
    desk.proposes("old 4", (4, 1));
    desk.proposes("new 3", (3, 3));
    desk.proposes("new 4", (4, 3));
    desk.applied(3, &[3]);
    assert_eq!(
        desk.results(),
        ["old 3: Lost", "new 3: ran 3 of 3", "old 4: Lost"]
    );
    desk.applied(4, &[3]);
    assert_eq!(desk.results(), ["new 4: ran 4 of 3"]);
}

/// Section 5.3: terms never decrease along a log.
#[test]
fn a_later_entry_of_an_earlier_term_is_lost() {
    let mut desk = Desk::default();
    desk.proposes("early", (5, 1));
    desk.proposes("same", (6, 2));
    desk.proposes("later", (7, 3));
    desk.applied(3, &[1]);
    assert_eq!(desk.results(), NONE, "term 1 may go on");
    desk.applied(4, &[2]);
    assert_eq!(desk.results(), ["early: Lost"]);
    desk.applied(5, &[2, 2]);
    assert_eq!(desk.results(), ["same: ran 6 of 2"]);
    desk.applied(7, &[4]);
    assert_eq!(desk.results(), ["later: Lost"]);
}

#[test]
fn what_a_snapshot_skips_is_unknown() {
    let mut desk = Desk::default();
    desk.proposes("a", (3, 1));
    desk.proposes("b", (5, 1));
    desk.reads("reader", 1, 4, second(9));
    desk.pending.skipped(4);
    assert_eq!(desk.results(), ["a: Unknown", "reader: served"]);
    desk.applied(5, &[1]);
    assert_eq!(desk.results(), ["b: ran 5 of 1"]);
}

/// For an entry that is not among the applied ones, the outcome is unknown, and not lost.
#[test]
fn what_was_applied_before_is_unknown() {
    let mut desk = Desk::default();
    desk.proposes("a", (3, 1));
    desk.applied(4, &[1]);
    assert_eq!(desk.results(), ["a: Unknown"]);
}

#[test]
fn a_read_is_served_when_its_index_is_applied() {
    let mut desk = Desk::default();
    desk.reads("first", 1, 2, second(9));
    desk.reads("second", 2, 3, second(9));
    assert_eq!(desk.pending.reads_waiting(), 2);
    desk.applied(1, &[1, 1]);
    assert_eq!(desk.results(), ["first: served"]);
    assert_eq!(desk.pending.reads_waiting(), 1);
    desk.applied(3, &[1]);
    assert_eq!(desk.results(), ["second: served"]);
}

#[test]
fn a_read_whose_index_is_not_committed_is_given_up() {
    let mut desk = Desk::default();
    desk.reads("committed", 1, 4, second(1));
    desk.reads("first", 2, 5, second(3));
    desk.reads("second", 3, 5, second(5));
    desk.reads("other", 4, 6, second(4));
    // Up to index 4, reads wait only for this node's own state machine.
    assert_eq!(desk.pending.blocked_reads_end(4), Some(second(3)));
    assert_eq!(desk.pending.blocked_reads_end(5), Some(second(4)));
    assert_eq!(desk.pending.blocked_reads_end(6), None);
    desk.pending.give_up_blocked_reads(4, second(2));
    assert_eq!(desk.results(), NONE);
    desk.pending.give_up_blocked_reads(4, second(3));
    assert_eq!(desk.results(), ["first: NoLeader"]);
    desk.pending.give_up_blocked_reads(4, second(4));
    assert_eq!(desk.results(), ["other: NoLeader"]);
    assert_eq!(desk.pending.blocked_reads_end(4), Some(second(5)));
    desk.pending.give_up_blocked_reads(4, second(9));
    assert_eq!(desk.results(), ["second: NoLeader"]);
    assert_eq!(desk.pending.blocked_reads_end(4), None);
    desk.applied(4, &[1]);
    assert_eq!(desk.results(), ["committed: served"]);
}

/// The time runs from the loss of the leadership or the last commit, and not from the last check.
#[test]
fn proposals_are_given_up_some_time_after_the_last_commit() {
    let mut desk = Desk::default();
    let callers = &mut desk.pending;
    callers.update_timeout(true, 4, second(1));
    assert_eq!(callers.abandon_at(), None, "no proposal waits");
    desk.proposes("a", (5, 1));
    desk.proposes("b", (6, 1));
    let callers = &mut desk.pending;
    callers.update_timeout(true, 4, second(2));
    assert_eq!(callers.abandon_at(), Some(second(2)));
    callers.update_timeout(true, 4, second(3));
    assert_eq!(callers.abandon_at(), Some(second(2)), "nothing new");
    callers.update_timeout(true, 5, second(4));
    assert_eq!(callers.abandon_at(), Some(second(4)), "one is committed");
    callers.update_timeout(false, 5, second(5));
    assert_eq!(callers.abandon_at(), Some(second(4)), "the lead is lost");
    callers.abandon(5, second(3));
    assert_eq!(desk.results(), NONE, "it is not time yet");
    desk.pending.abandon(5, second(4));
    assert_eq!(desk.results(), ["b: Unknown"]);
    assert_eq!(desk.pending.abandon_at(), None);
    desk.applied(5, &[1]);
    assert_eq!(desk.results(), ["a: ran 5 of 1"]);
}

/// If another leader commits entries, this does not show that it has the proposals of this node.
#[test]
fn the_commits_of_a_follower_do_not_extend_the_timeout() {
    let mut desk = Desk::default();
    desk.proposes("a", (9, 1));
    let callers = &mut desk.pending;
    callers.update_timeout(false, 4, second(1));
    callers.update_timeout(false, 5, second(2));
    assert_eq!(callers.abandon_at(), Some(second(1)));
    // Committed proposals wait for this node's own state machine.
    callers.update_timeout(false, 9, second(3));
    assert_eq!(callers.abandon_at(), None);
}

/// A commit under another leader does not count again when this node leads.
#[test]
fn a_commit_counts_once() {
    let mut desk = Desk::default();
    desk.proposes("a", (9, 1));
    let callers = &mut desk.pending;
    callers.update_timeout(false, 5, second(1));
    callers.update_timeout(true, 5, second(2));
    assert_eq!(callers.abandon_at(), Some(second(1)));
}

#[test]
fn a_snapshot_is_answered_when_it_is_durable() {
    let mut desk = Desk::default();
    desk.snapshot("first", Some(3));
    desk.snapshot("second", Some(5));
    assert!(!desk.pending.has_snapshot_request());
    desk.pending.durable(WriteId(2));
    assert_eq!(desk.results(), NONE);
    desk.pending.durable(WriteId(3));
    assert_eq!(desk.results(), ["first: up to 4"]);
    desk.pending.durable(WriteId(9));
    assert_eq!(desk.results(), ["second: up to 4"]);
}

/// A request that arrives while a snapshot is taken gets that snapshot, and replaces no other
/// request.
#[test]
fn all_requests_for_a_snapshot_get_the_same_one() {
    let mut desk = Desk::default();
    desk.snapshot("first", None);
    desk.snapshot("second", None);
    desk.snapshot("third", Some(3));
    desk.pending.durable(WriteId(3));
    let all = ["first: up to 4", "second: up to 4", "third: up to 4"];
    assert_eq!(desk.results(), all);
}

#[test]
fn a_stop_answers_every_waiting_caller() {
    let mut desk = Desk::default();
    desk.proposes("proposal", (2, 1));
    desk.reads("read", 1, 2, second(9));
    let asks = desk.caller("asks", |outcome: Served| format!("{:?}", outcome.is_err()));
    desk.pending.add_read(ReadId(2), asks);
    desk.snapshot("taken", Some(3));
    desk.snapshot("wanted", None);
    assert!(desk.pending.has_snapshot_request());
    assert_eq!(desk.pending.len(), 5);
    desk.pending.stop(&Stopped::Shutdown);
    assert_eq!(
        desk.results(),
        [
            "proposal: Stopped(Shutdown)",
            "asks: true",
            "read: Stopped(Shutdown)",
            "taken: Shutdown",
            "wanted: Shutdown"
        ]
    );
    assert_eq!(desk.pending.len(), 0);
    let late = desk.proposer("late");
    desk.pending.refuse_stopped(late, &Stopped::Shutdown);
    assert_eq!(desk.results(), ["late: Stopped(Shutdown)"]);
}

/// A caller with several proposals sleeps until the first one is decided, and then finds the others
/// decided too.
#[test]
fn callbacks_run_first_and_cells_are_filled_from_the_last() {
    let mut desk = Desk::default();
    let outside = Outside::claim("test");
    let filled = desk.results.clone();
    let (caller, awaited) = Responder::promise();
    desk.pending.add_proposal(at(1, 1), caller);
    desk.proposes("called", (2, 1));
    desk.proposes("called too", (3, 1));
    desk.applied(1, &[1, 1, 1]);
    let results = desk.pending.take_results();
    let calls: Vec<bool> = results.iter().map(Completion::is_call).collect();
    assert_eq!(calls, [false, true, true]);
    Completion::respond_all(results, &outside);
    assert_eq!(
        *filled.lock().unwrap(),
        ["called: ran 2 of 1", "called too: ran 3 of 1"]
    );
    let reply = awaited.wait(&outside).unwrap().unwrap();
    assert_eq!(reply, Reply::Command(Bytes::from("ran 1 of 1")));
    assert!(!Completion::Nothing(Box::new(())).is_call());
}

/// The applicable index falls if an on-disk state machine must wait for a received snapshot.
#[test]
fn a_read_can_time_out_again_if_the_applicable_index_falls() {
    let mut desk = Desk::default();
    desk.reads("earlier", 1, 5, second(1));
    desk.pending.update_read_timers(6);
    desk.reads("later", 2, 6, second(2));
    for (applicable, deadline) in [(6, None), (5, Some(second(2))), (4, Some(second(1)))] {
        desk.pending.update_read_timers(applicable);
        assert_eq!(desk.pending.blocked_reads_end(applicable), deadline);
    }
    desk.pending.give_up_blocked_reads(4, second(2));
    assert_eq!(desk.results(), ["earlier: NoLeader", "later: NoLeader"]);
}

#[test]
fn the_queue_of_proposals_behaves_like_a_sorted_list() {
    let mut random = fastrand::Rng::with_seed(0);
    let (mut queue, mut list) = (Proposals::default(), Vec::new());
    for term in 0..2000 {
        let index = random.u64(1..20);
        let place = list.partition_point(|old: &Position| old.index <= index);
        let position = |proposed: Proposed| proposed.at;
        match random.u8(..10) {
            0 => assert!(
                list.drain(..place)
                    .eq(queue.take_up_to(index).map(position))
            ),
            1 => {
                let taken = queue.take_after(index).into_iter().map(position);
                assert!(list.drain(place..).eq(taken));
            }
            _ => {
                let (at, caller) = (at(index, term), Responder::promise().0);
                queue.insert(Proposed { at, caller });
                list.insert(place, at);
            }
        }
        let ends = [queue.first(), queue.last()].map(|end| end.map(|proposed| &proposed.at));
        assert_eq!(
            (queue.len(), ends),
            (list.len(), [list.first(), list.last()])
        );
    }
}
