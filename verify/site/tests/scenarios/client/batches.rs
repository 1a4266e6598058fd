//! What each caller sees if something happens to a batch, or to one of its calls. Every test also
//! ends with the checks of [`World::audit`], such as exactly-once and unchanged sequence numbers.

use std::collections::BTreeSet;
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use biglock::node::Responder;
use biglock::raft::{Body, LongMessages, Payload, Raft, UsableSpace};
use biglock::{Message, Outside, SessionRequest};
use biglock_site::Setup;
use biglock_udp::codec::{AnyAsk, MAX_LONG};
use biglock_udp::{ClientError, LastResponse};

use super::callers::{COMMAND, READ, World};
use super::closing::close_within;
use super::{ALL, TIMEOUT};
use crate::ms;
use crate::testbed::State;
use crate::testbed::requests::lists;

/// With the default delays, a request is in the leader's log after this time, but not applied.
const UNTIL_APPENDED: Duration = Duration::from_micros(1500);

/// Starts more commands than the client sends at once, and lets the nodes fall silent.
fn block_all_lanes(world: &mut World, timeout: Duration) -> Vec<usize> {
    world.set_state(ALL, State::Hidden);
    let mut calls = Vec::new();
    for _ in 0..40 {
        calls.push(world.start(COMMAND.within(timeout)));
        world.run_for(ms(10));
    }
    calls
}

fn sessions_used(world: &World) -> BTreeSet<u64> {
    let numbers = world
        .requests
        .seen
        .iter()
        .flat_map(|request| request.calls());
    numbers.filter_map(|(_, number)| Some(number?.0)).collect()
}

fn limit_commands(setup: &mut Setup, bytes: usize) {
    setup.hooks =
        Box::new(move |it| it.with_long_messages(Some(LongMessages::new(MAX_LONG, bytes))));
}

/// Makes node 1 send no entry after the index `last`.
fn limit_replication(setup: &mut Setup, last: Arc<AtomicU64>) {
    let shorten = move |message: &Message| {
        let mut message = message.clone();
        if let (1, Body::AppendEntries { prev, entries, .. }) =
            (message.from.0, message.body.inner_mut())
        {
            let space = last.load(Relaxed).saturating_sub(prev.index) as usize;
            *entries = entries.part(0..space.min(entries.len()));
        }
        message
    };
    setup.hooks = Box::new(|transport| {
        transport.on_send(move |udp, outside, messages| {
            udp.send(outside, &Vec::from_iter(messages.iter().map(&shorten)));
        })
    });
}

#[test]
fn after_a_prefix_commits_and_the_leader_changes_the_same_numbers_are_resent() {
    for state in [State::Runs, State::Killed, State::Silent] {
        for kept in 0..=6 {
            let last = Arc::new(AtomicU64::new(u64::MAX));
            let mut world = World::with(ALL, 1, |it| limit_replication(it, last.clone())).warmed();
            last.store(world.machine(1).raft(Raft::commit) + kept as u64, Relaxed);
            let calls = world.start_all([COMMAND; 6]);
            world.run_for(UNTIL_APPENDED);
            assert_eq!(world.requests(), [&calls[..]]);
            world.depose(1, state);
            world.run_for(ms(200));
            let stored = world.machine(2).raft(|raft| raft.log().last().index);
            assert_eq!(stored, last.load(Relaxed));
            world.elect(2);
            world.expect_answers(&calls);
            assert_eq!(sessions_used(&world).len(), 1);
            world.finish();
        }
    }
}

#[test]
fn if_the_node_refuses_a_later_command_the_earlier_ones_return_and_the_rest_is_resent() {
    for accepted in 1..6 {
        let configure = |it: &mut Setup| it.node.max_unapplied_bytes = 3500 * accepted;
        let mut world = World::with(ALL, 1, configure).warmed();
        let calls = world.start_all([COMMAND.sized(3000, 0); 6]);
        world.expect_answers(&calls[..accepted]);
        assert!(world.calls[calls[accepted]].result.is_none());
        world.expect_answers(&calls);
        assert_eq!(world.requests()[0], calls);
        let resent = BTreeSet::from_iter(world.requests()[1..].concat());
        assert_eq!(Vec::from_iter(resent), calls[accepted..]);
        assert_eq!(world.appends(&calls), [1; 6]);
        world.finish();
    }
}

#[test]
fn a_command_that_is_too_large_fails_alone_and_the_limit_is_not_for_the_sum() {
    for position in 0..6 {
        let mut world = World::with(ALL, 1, |it| limit_commands(it, 1000)).warmed();
        let mut plans = [COMMAND.sized(900, 0); 6];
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
    let mut world = World::cold();
    world.network.set_delay(Duration::from_micros(10));
    let calls = world.start_all([COMMAND.sized(0, 3 << 20); 24]);
    // Fetching all of them would take long, and an eviction would already hit the first batch.
    world.expect_answers(&calls[..2]);
    assert_eq!(sessions_used(&world).len(), 1);
    assert!(world.ran().len() < 20);
}

#[test]
fn if_the_session_has_ended_only_sent_calls_are_in_doubt() {
    let mut world = World::warm();
    let first = world.start(COMMAND);
    world.expect_answers(&[first]);
    let session = sessions_used(&world).pop_first().unwrap();
    let close = Payload::Session(SessionRequest::Close { session }.into());
    let proposals = [(close, Responder::call(|_, _| ()))];
    (world
        .machine(1)
        .node()
        .propose(&mut Outside::caller(), proposals)
        .1)
        .unwrap();
    world.run_for(ms(10));
    let sent = world.start_all([COMMAND; 6]);
    world.run_for(Duration::from_micros(2500));
    // The reply is on its way. These calls wait for it, because no other lane can be had.
    world.site.system.resources().max_sockets = Some(0);
    let idle_lanes = world.site.system.resources().sockets.len() - 1;
    (0..idle_lanes).for_each(|_| drop(world.spawn(|client| client.members())));
    let unsent = world.start_all([COMMAND; 3]);
    for call in &sent {
        assert!(matches!(
            world.error(*call),
            Some(ClientError::SessionExpired)
        ));
    }
    world.expect_answers(&unsent);
    assert_eq!(sessions_used(&world).len(), 2);
    world.finish();
}

#[test]
fn if_one_deadline_passes_only_that_caller_fails_and_nothing_is_appended_again() {
    for kind in [COMMAND, READ] {
        for position in 0..4 {
            let (mut world, mut plans) = (World::warm(), [kind; 4]);
            world.set_work(ALL, ms(900));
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
        // The client sheds a call that has less than a hundredth of its time left.
        assert!(world.latency(call) >= world.calls[call].plan.timeout * 99 / 100);
    }
    world.set_state(ALL, State::Runs);
    world.expect_answers(&blocking);
    world.audit().unwrap();
    assert_eq!(world.appends(&queued), [0; 3]);
}

/// Each call returns to the queue after its first request, and then fails for another reason.
#[test]
fn a_call_that_was_sent_once_in_any_request_may_have_run() {
    let resent = |then: &dyn Fn(&mut World)| {
        let limit = |it: &mut Setup| limit_commands(it, if it.udp.id.0 == 2 { 50 } else { 1000 });
        let mut world = World::with(ALL, 1, limit).warmed();
        let calls = world.start_all([COMMAND.sized(100, 15_000).within(ms(500)); 4]);
        world.run_for(UNTIL_APPENDED);
        world.requests.detains.insert(calls[3]);
        world.expect_answers(&calls[..3]);
        then(&mut world);
        assert!(world.error(calls[3]).unwrap().may_have_run());
        assert!(world.ran().contains(&calls[3]));
        world.finish();
    };
    // The second request is lost.
    resent(&|_| {});
    // A new leader has a lower size limit, and refuses the second request at its first attempt.
    resent(&|world| {
        world.elect(2);
        world.release();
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
    world.set_work(&[1], ms(900));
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
    world.after(ms(500), |bed| bed.set_state(ALL, State::Runs));
    close_within(&mut world, TIMEOUT).unwrap();
    world.audit().unwrap();
    let ran = [sent, polled, detached].map(|call| world.ran().contains(&call));
    assert_eq!(ran, [true, false, true]);
}

/// The network delays a command beyond its timeout, and delivers it at the worst moment.
#[test]
fn a_timed_out_command_cannot_run_after_a_later_one_while_an_earlier_one_is_pending() {
    for shares_a_batch in [false, true] {
        for earlier_timeout in [ms(2000), TIMEOUT] {
            let mut world = World::warm();
            let earlier = world.start(COMMAND.within(earlier_timeout));
            world.requests.detains.extend([earlier, earlier + 1]);
            if !shares_a_batch {
                world.run_for(ms(20));
            }
            let failed = world.start(COMMAND.within(ms(300)));
            assert!(world.expect_timeout(failed));
            let (later, read) = (world.start(COMMAND), world.start(READ));
            world.expect_answers(&[read]);
            assert!(world.latency(read) < ms(10), "reads do not wait");
            world.run_for(ms(3000));
            world.release();
            world.expect_answers(&[later]);
            world.finish();
        }
    }
}

#[test]
fn a_backup_or_an_administrative_call_holds_up_no_call() {
    let mut world = World::warm();
    for host in ALL {
        world.node(*host).script = lists(vec![(1, Some(1))], 1, ms(1000));
    }
    let list = world.spawn(|client| client.members());
    let backup = world.spawn(|client| client.backup(TIMEOUT).unwrap().read_to_end(&mut vec![]));
    world.run_for(ms(20));
    let calls = world.start_all([COMMAND, READ].repeat(4));
    world.expect_answers(&calls);
    assert!(calls.iter().all(|call| world.latency(*call) == ms(3)));
    assert!(list.try_recv().is_err() && backup.try_recv().is_err());
    world.audit().unwrap();
    list.try_recv().unwrap().unwrap();
    backup.try_recv().unwrap().unwrap();
}

#[test]
fn after_close_or_the_drop_of_the_last_clone_calls_finish_and_the_session_is_closed() {
    for calls_close in [false, true] {
        let mut world = World::warm();
        let calls = block_all_lanes(&mut world, TIMEOUT);
        let _closed = calls_close.then(|| world.close());
        if calls_close {
            let late = world.start(READ);
            assert!(matches!(world.error(late), Some(ClientError::Closed)));
        } else {
            world.client = None;
        }
        world.run_for(ms(500));
        world.set_state(ALL, State::Runs);
        world.expect_answers(&calls);
        world.run_for(ms(10));
        let last = &world.requests.seen.last().unwrap().content.ask;
        assert!(matches!(
            last,
            AnyAsk::Session(SessionRequest::Close { .. })
        ));
        world.finish();
    }
}

/// Node 1 refuses a command for lack of disk space, but its reply is late.
#[test]
fn a_late_refusal_is_in_doubt() {
    for has_new_leader in [false, true] {
        let mut world = World::warm();
        let set_space = |world: &mut World, left| {
            for host in ALL {
                let (monitor, space) = (
                    world.machine(*host).node().monitor(),
                    UsableSpace {
                        left,
                        ceiling: left,
                    },
                );
                monitor.enter(&mut Outside::caller(), "set the space", |it| {
                    it.raft.set_space(space)
                });
            }
        };
        set_space(&mut world, 0);
        world.run_for(ms(1000));
        world.node(1).uplink.delay = ms(3000);
        let call = world.start(COMMAND);
        world.run_for(ms(10));
        if has_new_leader {
            set_space(&mut world, u64::MAX);
            world.set_work(&[2], ms(5000));
            world.elect(2);
        }
        let error = world.error(call).unwrap();
        assert!(error.may_have_run(), "{error}");
        assert!(error.to_string().contains("disk"), "{error}");
        assert!(world.requests().len() > 1);
        assert_eq!(world.appends(&[call]), [usize::from(has_new_leader)]);
        world.finish();
    }
}
