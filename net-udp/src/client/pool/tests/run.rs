//! Runs the real pool and real clients in virtual time, without threads.
//!
//! The clients share only the queue. So each has a clock and a node of its own, and a call runs to
//! its end in one step. The clock of the pool follows the client that is free first.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use biglock::{Outside, Time};

use super::super::{ClientPool, PoolCall, QueueState, Worker};
use super::node::{ManualClock, Surroundings, command};
use crate::{Client, ClientError};

pub(super) const CLIENTS: usize = 2;
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const MAX_COMMAND: usize = 10_000;

/// What a closure does.
#[derive(Clone, Copy, Default)]
pub(super) struct Closure {
    /// The time that the node needs for a command.
    pub(super) node_work: Duration,
    pub(super) command_bytes: usize,
    pub(super) answer_bytes: usize,
    /// Whether a second request follows the answer to the first one.
    pub(super) repeats: bool,
    /// The time that the closure needs after an answer.
    pub(super) own_work: Duration,
}

/// What the caller does with the future.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    Polls,
    /// It keeps the future, and polls it only at the end.
    PollsLater,
    DropsUnpolled,
    /// It polls the future, and drops it after this time.
    GivesUp(Duration),
}

#[derive(Clone, Copy)]
pub(super) struct Planned {
    pub(super) queued: Time,
    pub(super) closure: Closure,
    pub(super) caller: Caller,
}

/// A closure that has run.
pub(super) struct Ended {
    /// Its place in the plan.
    pub(super) number: usize,
    pub(super) time: Range<Time>,
    /// The result of the first request, and when it was known.
    pub(super) result: Result<(), ClientError>,
    pub(super) decided: Time,
    /// The result of the second request, and its time.
    pub(super) second: Option<(Result<(), ClientError>, Duration)>,
}

type PooledClient = (Client, Surroundings);

fn run_closure((client, around): &mut PooledClient, number: usize, closure: Closure) -> Ended {
    let (work, begun) = (closure.node_work, around.now());
    let command = command(number, work, closure.command_bytes, closure.answer_bytes);
    let (result, decided) = (client.call(command.clone()).map(drop), around.now());
    let mut second = None;
    if result.is_ok() {
        let repeat = || (client.call(command).map(drop), around.now().since(decided));
        second = closure.repeats.then(repeat);
        around.pass(around.now() + closure.own_work);
    }
    Ended {
        number,
        time: begun..around.now(),
        result,
        decided,
        second,
    }
}

fn poll(future: &mut PoolCall<()>) -> Poll<()> {
    Pin::new(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// Returns the closures in the order in which they began, and the numbers of the commands that ran.
pub(super) fn run(plan: &[Planned], outage: Range<Time>) -> (Vec<Ended>, BTreeSet<usize>) {
    let ((calls, waiting), clock) = (crossbeam_channel::unbounded(), ManualClock::new());
    let pool = ClientPool {
        calls,
        clients: CLIENTS,
        queue: Arc::new(QueueState::new(clock.clock().clone())),
    };
    let mut workers = Vec::from_iter((0..CLIENTS as u64).map(|seed| {
        let around = Surroundings::new(outage.clone());
        let client = around.client(TIMEOUT, MAX_COMMAND, seed);
        Worker::new((client, around), waiting.clone())
    }));
    let (report, reports) = mpsc::channel();
    let (mut kept, mut given_up) = (Vec::new(), VecDeque::new());
    let mut plan = plan.iter().copied().enumerate().peekable();
    loop {
        let free = Vec::from_iter(workers.iter().map(|worker| worker.client.1.now()));
        let worker = workers
            .iter_mut()
            .min_by_key(|worker| worker.client.1.now());
        let worker = worker.unwrap();
        let now = worker.client.1.now();
        while let Some((number, planned)) = plan.next_if(|(_, planned)| planned.queued <= now) {
            clock.advance(planned.queued);
            // The calls of these clients have returned, but not yet in the time of the pool.
            let busy = free.iter().filter(|free| **free > planned.queued).count();
            pool.queue.open.fetch_add(busy, Ordering::SeqCst);
            let report = report.clone();
            let mut future = pool.run(move |client| {
                report
                    .send(run_closure(client, number, planned.closure))
                    .unwrap();
            });
            pool.queue.open.fetch_sub(busy, Ordering::SeqCst);
            if matches!(planned.caller, Caller::Polls | Caller::GivesUp(_)) {
                assert!(poll(&mut future).is_pending());
            }
            match planned.caller {
                Caller::Polls | Caller::PollsLater => kept.push(future),
                Caller::DropsUnpolled => {}
                Caller::GivesUp(after) => given_up.push_back((planned.queued + after, future)),
            }
        }
        clock.advance(now);
        while given_up.front().is_some_and(|(at, _)| *at <= now) {
            given_up.pop_front();
        }
        match (worker.take_waiting(), plan.peek()) {
            (Some(call), _) => worker.run(call, &Outside::caller()),
            (None, Some((_, next))) => worker.client.1.pass(next.queued),
            (None, None) => break,
        }
    }
    assert!(kept.iter_mut().all(|future| poll(future).is_ready()));
    let ran = workers.iter().flat_map(|Worker { client, .. }| {
        client.1.pass(client.1.now() + TIMEOUT);
        client.1.ran()
    });
    (reports.try_iter().collect(), ran.collect())
}
