//! What each caller sees if something happens to a batch, or to one of its calls. Every test also
//! ends with the checks of [`World::audit`], such as exactly-once and unchanged sequence numbers.

use std::collections::BTreeSet;
use std::io::Read;
use std::time::Duration;

use biglock::{Change, NodeId};
use biglock_udp::{ClientError, LastResponse};

use super::ms;
use super::node::State;
use super::world::{COMMAND, READ, TIMEOUT, World};
use crate::executor::block_on;

/// With the default delays, a request is in the leader's log after this time, but not committed.
const UNTIL_APPENDED: Duration = Duration::from_micros(1500);

/// Starts more commands than the client sends at once, and lets the nodes fall silent.
fn block_all_lanes(world: &mut World, timeout: Duration) -> Vec<usize> {
    set_all(world, State::Hidden);
    let mut calls = Vec::new();
    for _ in 0..40 {
        calls.push(world.start(COMMAND.within(timeout)));
        world.run_for(ms(10));
    }
    calls
}

fn set_all(world: &World, state: State) {
    (1..=3).for_each(|host| world.site().node(host).state = state);
}

fn sessions_used(world: &World) -> usize {
    let requests = world.site().store().requests.clone();
    let numbers = requests.into_iter().flat_map(|request| request.calls);
    BTreeSet::from_iter(numbers.filter_map(|(_, number)| Some(number?.0))).len()
}

#[test]
fn after_a_prefix_commits_and_the_leader_changes_the_same_numbers_are_resent() {
    for state in [State::Runs, State::Killed, State::Silent] {
        for kept in 0..=6 {
            let mut world = World::warm();
            let calls = world.start_all([COMMAND; 6]);
            world.run_for(UNTIL_APPENDED);
            assert_eq!(world.requests(), [&calls[..]]);
            world.site().depose(kept, state);
            world.run_for(ms(200));
            assert!(world.site().store().ran.ends_with(&calls[..kept]));
            world.site().elect(2);
            world.expect_answers(&calls);
            assert_eq!(sessions_used(&world), 1);
            world.finish();
        }
    }
}

#[test]
fn if_the_node_refuses_a_later_command_the_earlier_ones_return_and_the_rest_is_resent() {
    for accepted in 0..6 {
        let mut world = World::warm();
        let calls = world.start_all([COMMAND; 6]);
        world.site().store().refuses = Some(calls[accepted]);
        world.expect_answers(&calls[..accepted]);
        assert!(world.calls[calls[accepted]].result.is_none());
        world.expect_answers(&calls);
        assert_eq!(world.requests()[0], calls);
        assert_eq!(world.requests()[1..].concat(), calls[accepted..]);
        assert_eq!(world.appends(&calls), [1; 6]);
        world.finish();
    }
}

#[test]
fn a_command_that_is_too_large_fails_alone_and_the_limit_is_not_for_the_sum() {
    for position in 0..6 {
        let (mut world, mut plans) = (World::warm(), [COMMAND.sized(900, 0); 6]);
        world.site().store().max_command = Some(1000);
        plans[position] = COMMAND.sized(1000, 0);
        let mut calls = world.start_all(plans);
        let error = world.error(calls[position]).unwrap();
        let is_too_large = matches!(error, ClientError::TooLarge { limit: 1000, .. });
        assert!(is_too_large && !error.may_have_run(), "{error:?}");
        assert_eq!(world.requests(), [&calls[..]]);
        calls.remove(position);
        world.expect_answers(&calls);
        world.finish();
    }
}

#[test]
fn if_replies_are_large_the_node_answers_a_prefix_and_the_rest_follows() {
    for kind in [COMMAND, READ] {
        let mut world = World::warm();
        let calls = world.start_all([kind.sized(0, 15_000); 8]);
        world.expect_answers(&calls);
        assert_eq!(world.requests()[0], calls);
        assert_eq!(world.requests()[1..].concat(), calls[3..]);
        world.finish();
    }
}

#[test]
fn a_large_call_travels_alone_and_a_large_result_is_fetched_alone() {
    for kind in [COMMAND, READ] {
        let mut world = World::warm();
        let plans = [kind, kind.sized(17_000, 0), kind.sized(0, 17_000), kind];
        let calls = world.start_all(plans);
        world.expect_answers(&calls);
        let mut requests = world.requests();
        requests.sort();
        let expected = [&[calls[0], calls[2], calls[3]], &calls[1..2], &calls[2..3]];
        assert_eq!(requests, expected);
        world.finish();
    }
}

/// Together these replies exceed what the cluster stores before it evicts a session.
#[test]
fn large_replies_do_not_cost_a_new_client_its_session() {
    let mut world = World::cold(1);
    world.site().set_delay(Duration::from_micros(10));
    let calls = world.start_all([COMMAND.sized(0, 3 << 20); 24]);
    // Fetching all of them would take long, and an eviction would already hit the first batch.
    world.expect_answers(&calls[..2]);
    assert_eq!(world.site().store().sessions.len(), 1);
    assert!(world.site().store().ran.len() < 20);
}

#[test]
fn if_the_session_expires_within_a_batch_only_sent_calls_are_in_doubt() {
    for finished in 0..6 {
        let mut world = World::warm();
        let sent = world.start_all([COMMAND; 6]);
        world.site().store().expires_before = Some(sent[finished]);
        world.run_for(Duration::from_micros(2500));
        // The reply is on its way. These calls wait for it, because no other lane can be had.
        world.site().max_sockets = Some(0);
        let idle_lanes = world.site().sockets.len() - 1;
        (0..idle_lanes).for_each(|_| drop(world.spawn(|client| client.members())));
        let unsent = world.start_all([COMMAND; 3]);
        world.expect_answers(&sent[..finished]);
        for call in &sent[finished..] {
            let error = world.error(*call);
            assert!(matches!(error, Some(ClientError::SessionExpired)));
        }
        world.expect_answers(&unsent);
        // The second entry is the inquiry.
        assert_eq!(world.appends(&sent[..finished]), vec![1; finished]);
        assert_eq!(world.appends(&sent[finished..]), vec![2; 6 - finished]);
        assert_eq!(sessions_used(&world), 2);
        world.finish();
    }
}

#[test]
fn while_a_client_closes_a_short_timeout_of_one_call_costs_no_other_call() {
    let mut world = World::cold(1);
    set_all(&world, State::Hidden);
    world.start(READ.within(ms(50)));
    let unawaited = Vec::from_iter((0..10).map(|_| world.detach(COMMAND)));
    let closed = world.close();
    world.run_for(ms(500));
    set_all(&world, State::Runs);
    world.run_for(TIMEOUT);
    block_on(closed).unwrap();
    assert_eq!(world.appends(&unawaited), [1; 10]);
}

#[test]
fn close_fails_if_a_new_client_cannot_send_its_only_call() {
    let mut world = World::cold(1);
    set_all(&world, State::Hidden);
    world.detach(COMMAND);
    let closed = world.close();
    world.run_for(2 * TIMEOUT);
    assert!(matches!(
        block_on(closed),
        Err(ClientError::DetachedFailed {
            count: 1,
            may_have_run: false,
            ..
        })
    ));
}

#[test]
fn if_one_deadline_passes_only_that_caller_fails_and_nothing_is_appended_again() {
    for kind in [COMMAND, READ] {
        for position in 0..4 {
            let (mut world, mut plans) = (World::warm(), [kind; 4]);
            (1..=3).for_each(|host| world.site().node(host).work = ms(900));
            plans[position] = kind.within(ms(300));
            let mut calls = world.start_all(plans);
            assert_eq!(world.expect_timeout(calls[position]), kind.is_command);
            assert_eq!(world.requests()[0].len(), calls.len());
            calls.remove(position);
            world.expect_answers(&calls);
            assert!(world.latency(calls[0]) < ms(910));
            assert_eq!(world.appends(&calls), [usize::from(kind.is_command); 3]);
            world.finish();
        }
    }
}

#[test]
fn if_all_lanes_are_blocked_queued_calls_fail_on_time_and_do_not_run() {
    let mut world = World::warm();
    let blocking = block_all_lanes(&mut world, TIMEOUT);
    let queued = world.start_all([300, 100, 200].map(|it| COMMAND.within(ms(it))));
    for &call in &queued {
        let (error, heard) = (world.error(call).unwrap(), LastResponse::NotSent);
        assert!(matches!(error, ClientError::TimedOut { heard: it, .. } if *it == heard));
        assert!(!error.may_have_run());
        assert_eq!(world.latency(call), world.calls[call].plan.timeout);
    }
    set_all(&world, State::Runs);
    world.expect_answers(&blocking);
    world.audit().unwrap();
    assert_eq!(world.appends(&queued), [0; 3]);
}

/// Each call returns to the queue after its first request, and then fails for another reason.
#[test]
fn a_call_that_was_sent_once_in_any_request_may_have_run() {
    let resent = |then: &dyn Fn(&mut World)| {
        let mut world = World::warm();
        let calls = world.start_all([COMMAND.sized(100, 15_000).within(ms(500)); 4]);
        world.run_for(UNTIL_APPENDED);
        world.site().detains.insert(calls[3]);
        then(&mut world);
        world.expect_answers(&calls[..3]);
        assert!(world.error(calls[3]).unwrap().may_have_run());
        assert!(world.site().store().ran.contains(&calls[3]));
        world.finish();
    };
    // The second request is lost.
    resent(&|_| {});
    // A lower size limit refuses the second request at its first attempt.
    resent(&|world| {
        world.site().store().max_command = Some(50);
        world.site().release();
    });
}

#[test]
fn a_sent_call_that_expires_in_the_queue_may_have_run() {
    let mut world = World::warm();
    let call = world.start(COMMAND.sized(0, 17_000).within(ms(500)));
    let other = world.start(COMMAND);
    // Large commands take all lanes on which the large result could be fetched.
    let large = world.start_all([COMMAND.sized(17_000, 0); 32]);
    world.run_for(UNTIL_APPENDED);
    world.site().node(1).work = ms(900);
    assert!(world.expect_timeout(call));
    assert_eq!(world.appends(&[call, other]), [1, 1]);
    world.expect_answers(&large);
    world.finish();
}

#[test]
fn a_dropped_future_cancels_its_call_and_a_detached_one_runs() {
    let mut world = World::warm();
    let sent = block_all_lanes(&mut world, TIMEOUT)[0];
    let polled = world.start(COMMAND);
    // Its wait in the queue is longer than its timeout.
    let detached = world.detach(COMMAND.within(ms(100)));
    world.give_up(polled);
    let closed = world.close();
    world.run_for(ms(500));
    set_all(&world, State::Runs);
    world.audit().unwrap();
    let ran = [sent, polled, detached].map(|call| world.site().store().ran.contains(&call));
    assert_eq!(ran, [true, false, true]);
    block_on(closed).unwrap();
}

/// The network delays a command beyond its timeout, and delivers it at the worst moment.
#[test]
fn a_timed_out_command_cannot_run_after_a_later_one_while_an_earlier_one_is_pending() {
    for shares_a_batch in [false, true] {
        for earlier_timeout in [ms(2000), TIMEOUT] {
            let mut world = World::warm();
            let earlier = world.start(COMMAND.within(earlier_timeout));
            world.site().detains.extend([earlier, earlier + 1]);
            if !shares_a_batch {
                world.run_for(ms(20));
            }
            let failed = world.start(COMMAND.within(ms(300)));
            assert!(world.expect_timeout(failed));
            let (later, read) = (world.start(COMMAND), world.start(READ));
            world.expect_answers(&[read]);
            assert!(world.latency(read) < ms(10), "reads do not wait");
            world.run_for(ms(3000));
            world.site().release();
            world.expect_answers(&[later]);
            world.finish();
        }
    }
}

#[test]
fn a_read_after_a_write_joins_no_request_that_was_already_sent() {
    let mut world = World::warm();
    let early = world.start_all([READ.taking(ms(2)), READ.taking(ms(400))]);
    world.run_for(ms(10));
    let write = world.start(COMMAND);
    world.expect_answers(&[write]);
    let late = world.start(READ);
    assert!(world.calls[early[1]].result.is_none());
    world.expect_answers(&[late, early[1]]);
    let version = |call: usize| *world.calls[call].result.as_ref().unwrap().as_ref().unwrap();
    assert!(version(early[1]) < version(write) && version(write) == version(late));
    world.finish();
}

#[test]
fn concurrent_calls_have_no_order_and_a_batch_is_not_atomic() {
    let mut world = World::warm();
    let first = world.start(COMMAND);
    world.site().detains.insert(first);
    world.run_for(ms(20));
    let second = world.start(COMMAND);
    world.expect_answers(&[second]);
    world.site().release();
    world.expect_answers(&[first]);
    assert!(world.site().store().ran.ends_with(&[second, first]));

    let batch = world.start_all([COMMAND.within(ms(500)); 4]);
    world.run_for(UNTIL_APPENDED);
    world.site().depose(2, State::Silent);
    assert!(batch.iter().all(|call| world.expect_timeout(*call)));
    assert!(world.site().store().ran.ends_with(&batch[..2]));
    world.finish();
}

#[test]
fn a_backup_or_a_membership_change_holds_up_no_call() {
    let mut world = World::warm();
    // Each node takes a second for the administrative request that arrives now.
    (1..=3).for_each(|host| world.site().node(host).work = ms(1000));
    let change = world.spawn(|client| client.change_members(Change::Demote(NodeId(3))));
    let backup = world.spawn(|client| client.backup(TIMEOUT).unwrap().read_to_end(&mut vec![]));
    world.run_for(ms(20));
    (1..=3).for_each(|host| world.site().node(host).work = ms(1));
    let calls = world.start_all([COMMAND, READ].repeat(4));
    world.expect_answers(&calls);
    assert!(calls.iter().all(|call| world.latency(*call) == ms(3)));
    assert!(change.try_recv().is_err() && backup.try_recv().is_err());
    world.audit().unwrap();
    change.try_recv().unwrap().unwrap();
    backup.try_recv().unwrap().unwrap();
}

#[test]
fn after_close_or_the_drop_of_the_last_clone_calls_finish_and_the_session_is_closed() {
    for calls_close in [false, true] {
        let mut world = World::warm();
        let calls = block_all_lanes(&mut world, TIMEOUT);
        let closed = calls_close.then(|| world.close());
        if calls_close {
            let late = world.start(READ);
            assert!(matches!(world.error(late), Some(ClientError::Closed)));
        } else {
            world.client = None;
        }
        world.run_for(ms(500));
        set_all(&world, State::Runs);
        world.expect_answers(&calls);
        world.run_for(ms(10));
        assert!(world.site().store().sessions.is_empty());
        closed.map(block_on).transpose().unwrap();
        world.finish();
    }
}

/// Node 1 refuses a command for lack of disk space, but its reply is late.
#[test]
fn a_late_refusal_is_in_doubt() {
    for has_new_leader in [false, true] {
        let mut world = World::warm();
        let replies_at = world.now() + ms(3000);
        world.site().node(1).lacks_room = true;
        world.site().node(1).stalls_until = replies_at;
        world.site().node(2).work = ms(5000);
        let call = world.start(COMMAND);
        world.run_for(ms(10));
        if has_new_leader {
            world.site().elect(2);
        }
        let error = world.error(call).unwrap();
        assert!(error.may_have_run(), "{error}");
        assert!(error.to_string().contains("delete data"), "{error}");
        assert!(world.requests().len() > 1);
        assert_eq!(world.appends(&[call]), [usize::from(has_new_leader)]);
        world.finish();
    }
}
