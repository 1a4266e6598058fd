//! Runs the real pool and real clients in virtual time, without threads.
//!
//! The clients share only the queue. So each has a clock and a node of its own, and a call runs to
//! its end in one step. The clock of the pool follows the client that is free first.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::pin::Pin;
use std::sync::mpsc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use biglock::{Outside, Time};
use biglock_doubles::network::VirtualNetwork;
use biglock_udp::internals::ManualPool;
use biglock_udp::{Client, ClientError, PoolCall};

use crate::tables::network::{Network, listing};
use crate::tables::node::{Node, Script, State};

pub(super) const CLIENTS: usize = 2;
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const MAX_COMMAND: usize = 10_000;

/// The link of each client.
const DELAY: Duration = Duration::from_millis(5);
const BYTE_TIME: Duration = Duration::from_micros(50);

/// About the time that a request and its reply spend on the link, if they have this many bytes.
pub(super) fn transfer_time(bytes: usize) -> Duration {
    DELAY * 2 + BYTE_TIME * (bytes as u32 + 150)
}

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

type PooledClient = (Network, Client);

/// A client with a node of its own, which is silent during the outage.
fn connect(seed: u64, outage: &Range<Time>) -> PooledClient {
    let (mut nodes, mut config) = (Node::cluster_with_senders(&[1]), listing(&[1], TIMEOUT));
    nodes.get_mut(&1).unwrap().runs_scripts = true;
    (config.max_command_bytes, config.patience) = (Some(MAX_COMMAND), 6 * TIMEOUT);
    let (network, client) = Network::with_seeded_client(nodes, config, seed);
    network.site().set_delay(DELAY);
    network.site().set_byte_time(BYTE_TIME);
    for (time, state) in [(outage.start, State::Silent), (outage.end, State::Runs)] {
        let wait = time.since(Time::ZERO);
        (network.site()).change_after(wait, move |nodes| nodes.get_mut(&1).unwrap().state = state);
    }
    (network, client)
}

fn run_closure((network, client): &mut PooledClient, number: usize, closure: Closure) -> Ended {
    let command = biglock::codec::encode(&Script {
        number,
        work: closure.node_work,
        answer_length: closure.answer_bytes,
        padding: vec![0; closure.command_bytes].into(),
    });
    let begun = network.now();
    let (result, decided) = (client.call(command.clone()).map(drop), network.now());
    let mut second = None;
    if result.is_ok() {
        let repeat = || (client.call(command).map(drop), network.now().since(decided));
        second = closure.repeats.then(repeat);
        network.site().pause(closure.own_work);
    }
    Ended {
        number,
        time: begun..network.now(),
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
    let clients = Vec::from_iter((0..CLIENTS as u64).map(|seed| connect(seed, &outage)));
    let networks = Vec::from_iter(clients.iter().map(|(network, _)| network.clone()));
    let mut arrivals = VirtualNetwork::default();
    for (number, planned) in plan.iter().copied().enumerate() {
        arrivals.schedule(planned.queued, (number, planned));
    }
    let mut pool = ManualPool::new(clients, arrivals.clock());
    let (report, reports) = mpsc::channel();
    let (mut kept, mut given_up) = (Vec::new(), VecDeque::new());
    loop {
        let free = Vec::from_iter(networks.iter().map(Network::now));
        let (now, client) = free.iter().copied().zip(0..).min().unwrap();
        while let Some((number, planned)) = arrivals.advance(now) {
            // The calls of these clients have returned, but not yet in the time of the pool.
            let busy = free.iter().filter(|free| **free > planned.queued).count();
            let report = report.clone();
            let mut future = pool.with_busy_clients(busy).run(move |client| {
                report
                    .send(run_closure(client, number, planned.closure))
                    .unwrap();
            });
            if matches!(planned.caller, Caller::Polls | Caller::GivesUp(_)) {
                assert!(poll(&mut future).is_pending());
            }
            match planned.caller {
                Caller::Polls | Caller::PollsLater => kept.push(future),
                Caller::DropsUnpolled => {}
                Caller::GivesUp(after) => given_up.push_back((planned.queued + after, future)),
            }
        }
        while given_up.front().is_some_and(|(at, _)| *at <= now) {
            given_up.pop_front();
        }
        if !pool.turn(client, &Outside::caller()) {
            let Some(next) = plan.iter().find(|planned| planned.queued > now) else {
                break;
            };
            networks[client].site().pause(next.queued.since(now));
        }
    }
    assert!(kept.iter_mut().all(|future| poll(future).is_ready()));
    let ran = networks.iter().flat_map(|network| {
        network.site().pause(TIMEOUT);
        network.site().nodes[&1].scripts.clone().into_values()
    });
    (reports.try_iter().collect(), ran.collect())
}
