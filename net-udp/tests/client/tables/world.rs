//! Runs concurrent calls of one client in virtual time, and checks what the client promises for
//! every call. The test's thread does the work of the client's dispatcher and of an async executor.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, Wake};
use std::time::Duration;

use biglock::Time;
use biglock::codec::{decode, encode};
use biglock_udp::internals::ManualThreads;
use biglock_udp::{Client, ClientConfig, ClientError, ClientFuture, LastResponse};
use bytes::Bytes;

use super::baton::Runner;
use super::ms;
use super::network::{Network, Nodes, Site, listing};
use super::node::Node;
use super::store::{Answer, Request, Script, Store};

pub const TIMEOUT: Duration = ms(10_000);

/// A lane notices a deadline within this time.
pub const PRECISION: Duration = ms(1);

/// No test has a call or a `close` that takes as long.
const FOREVER: Duration = ms(600_000);

/// A command or read to make.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub is_command: bool,
    /// The padding of the call and of its answer, in bytes.
    pub sizes: (usize, usize),
    /// The time that the state machine needs.
    pub work: Duration,
    pub timeout: Duration,
}

pub const COMMAND: Plan = Plan {
    is_command: true,
    sizes: (0, 0),
    work: Duration::ZERO,
    timeout: TIMEOUT,
};

pub const READ: Plan = Plan {
    is_command: false,
    ..COMMAND
};

impl Plan {
    pub fn sized(self, call: usize, answer: usize) -> Plan {
        let sizes = (call, answer);
        Plan { sizes, ..self }
    }

    pub fn taking(self, work: Duration) -> Plan {
        Plan { work, ..self }
    }

    pub fn within(self, timeout: Duration) -> Plan {
        Plan { timeout, ..self }
    }

    pub fn payload(self, call: usize) -> Vec<u8> {
        encode(&Script {
            call,
            work: self.work,
            answer_length: self.sizes.1,
            padding: vec![0; self.sizes.0].into(),
        })
    }
}

/// What a caller has seen. Calls are numbered in the order in which they began.
#[derive(Debug)]
pub struct Record {
    pub plan: Plan,
    pub begun: Time,
    /// The highest version in any answer before this call began.
    known_version: usize,
    pub ended: Time,
    /// The number of calls that had begun when this one ended.
    ended_before: usize,
    /// The version in the answer. `None` while the call runs, or if its future was dropped.
    pub result: Option<Result<usize, ClientError>>,
}

struct Bell(usize, Sender<usize>);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        let _ = self.1.send(self.0);
    }
}

pub struct World {
    network: Network,
    /// `None` once a test has dropped it.
    pub client: Option<Client>,
    threads: ManualThreads,
    runners: Vec<Runner>,
    pub jobs: usize,
    pub calls: Vec<Record>,
    pub futures: BTreeMap<usize, ClientFuture<Bytes>>,
    woken: (Sender<usize>, Receiver<usize>),
    /// The calls that have ended, and that `next_end` has not returned yet.
    ended: VecDeque<usize>,
    known_version: usize,
}

impl World {
    pub fn new(nodes: Nodes, config: ClientConfig, seed: u64) -> World {
        let (network, client) = Network::with_seeded_client(nodes, config, seed);
        network.site().store = Some(Store::default());
        network.site().set_seed(seed);
        World {
            network,
            threads: client.manual_threads(),
            client: Some(client),
            runners: Vec::new(),
            jobs: 0,
            calls: Vec::new(),
            futures: BTreeMap::new(),
            woken: channel(),
            ended: VecDeque::new(),
            known_version: 0,
        }
    }

    /// A new client of three nodes. The first one leads, and commits after 1 ms.
    pub fn with_hosts(hosts: [u64; 3], seed: u64) -> World {
        let mut nodes = Node::cluster_with_senders(&hosts);
        nodes.values_mut().for_each(|node| node.work = ms(1));
        World::new(nodes, listing(&hosts, TIMEOUT), seed)
    }

    pub fn cold(seed: u64) -> World {
        World::with_hosts([1, 2, 3], seed)
    }

    pub fn warm() -> World {
        World::cold(1).warmed()
    }

    /// Makes enough calls that calls which begin together share a batch from now on.
    pub fn warmed(mut self) -> World {
        for plan in [COMMAND, COMMAND, READ] {
            let calls = self.start_all([plan; 4]);
            self.expect_answers(&calls);
        }
        self.run_for(ms(10));
        self.site().store().requests.clear();
        self
    }

    pub fn site(&self) -> MutexGuard<'_, Site> {
        self.network.site()
    }

    pub fn now(&self) -> Time {
        self.network.now()
    }

    pub fn client(&self) -> Client {
        self.client.clone().unwrap()
    }

    /// Starts a call on a new clone of the client, and polls its future.
    pub fn start(&mut self, plan: Plan) -> usize {
        let call = self.start_unpolled(plan);
        self.poll(call);
        call
    }

    /// Starts a call that nobody awaits.
    pub fn detach(&mut self, plan: Plan) -> usize {
        let call = self.start_unpolled(plan);
        self.futures.remove(&call).unwrap().detach();
        call
    }

    /// Drops the future of a call. The audit then checks its order like that of a failed call.
    pub fn give_up(&mut self, call: usize) {
        if self.futures.remove(&call).is_some() {
            self.calls[call].ended_before = self.calls.len();
        }
    }

    /// Starts to close the client.
    pub fn close(&self) -> impl Future<Output = Result<(), ClientError>> + Unpin + use<> {
        biglock_doubles::started(self.client().close_async())
    }

    pub fn start_all(&mut self, plans: impl IntoIterator<Item = Plan>) -> Vec<usize> {
        plans.into_iter().map(|plan| self.start(plan)).collect()
    }

    fn start_unpolled(&mut self, plan: Plan) -> usize {
        let (call, client) = (self.calls.len(), self.client().with_timeout(plan.timeout));
        self.calls.push(Record {
            plan,
            begun: self.now(),
            known_version: self.known_version,
            ended: Time::NEVER,
            ended_before: usize::MAX,
            result: None,
        });
        let future = if plan.is_command {
            client.call_async(plan.payload(call))
        } else {
            client.read_async(plan.payload(call))
        };
        self.futures.insert(call, future);
        call
    }

    /// Runs blocking code on a thread of its own. That code may wait only for the network.
    pub fn spawn<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(Client) -> T + Send + 'static,
    ) -> Receiver<T> {
        let (client, (report, result)) = (self.client(), channel());
        let runner = Runner::start(move || drop(report.send(work(client))));
        self.runners.extend(runner);
        result
    }

    fn poll(&mut self, call: usize) {
        let waker = Arc::new(Bell(call, self.woken.0.clone())).into();
        let Some(future) = self.futures.get_mut(&call) else {
            return;
        };
        let Poll::Ready(result) = Pin::new(future).poll(&mut Context::from_waker(&waker)) else {
            return;
        };
        let (now, begun) = (self.now(), self.calls.len());
        let record = &mut self.calls[call];
        (record.ended, record.ended_before) = (now, begun);
        record.result = Some(result.map(|bytes| {
            let answer: Answer = decode(&bytes).unwrap();
            let expected = (call, record.plan.sizes.1);
            assert_eq!((answer.call, answer.padding.len()), expected);
            self.known_version = self.known_version.max(answer.version);
            answer.version
        }));
        self.futures.remove(&call);
        self.ended.push_back(call);
    }

    /// Runs until a call ends, and returns that call. Returns `None` at the time `until`.
    pub fn next_end(&mut self, until: Time) -> Option<usize> {
        loop {
            let next_job = loop {
                match self.threads.take_job() {
                    Ok(job) => self.runners.extend(Runner::start(|| job.run())),
                    Err(time) => break time,
                }
                self.jobs += 1;
                assert!(self.jobs < 20_000, "the client has jobs without end");
            };
            while let Ok(call) = self.woken.1.try_recv() {
                self.poll(call);
            }
            if let Some(call) = self.ended.pop_front() {
                return Some(call);
            }
            if let Some(ready) = self.await_runner(next_job.min(until)) {
                let runner = self.runners.remove(ready).resume();
                self.runners.extend(runner);
            } else if next_job > until {
                return None;
            }
        }
    }

    /// Runs the network until a runner can continue, and returns its position.
    fn await_runner(&self, until: Time) -> Option<usize> {
        let (mut site, waits) = (self.site(), self.runners.iter().map(|it| it.wait));
        let next = waits.clone().map(|wait| wait.until).fold(until, Time::min);
        let mut has_events = true;
        loop {
            let now = site.now();
            let ready = waits.clone().position(|wait| {
                wait.until <= now || wait.socket.is_some_and(|it| site.has_input(it))
            });
            if ready.is_some() || !has_events {
                return ready;
            }
            has_events = site.step(next);
        }
    }

    pub fn run_until(&mut self, until: Time) {
        while self.next_end(until).is_some() {}
    }

    pub fn run_for(&mut self, time: Duration) {
        self.run_until(self.now() + time);
    }

    /// Runs until this call has ended, and returns its error, if any.
    pub fn error(&mut self, call: usize) -> Option<&ClientError> {
        self.poll(call);
        let until = self.now() + FOREVER;
        while self.calls[call].result.is_none() {
            self.next_end(until).expect("the call ends");
        }
        self.calls[call].result.as_ref()?.as_ref().err()
    }

    #[track_caller]
    pub fn expect_answers(&mut self, calls: &[usize]) {
        for call in calls {
            let error = self.error(*call);
            assert!(error.is_none(), "call {call}: {error:?}");
        }
    }

    /// Runs until this call has timed out. Returns whether it may have run.
    #[track_caller]
    pub fn expect_timeout(&mut self, call: usize) -> bool {
        match self.error(call) {
            Some(ClientError::TimedOut { may_have_run, .. }) => *may_have_run,
            other => panic!("call {call}: {other:?}"),
        }
    }

    pub fn latency(&self, call: usize) -> Duration {
        self.calls[call].ended.since(self.calls[call].begun)
    }

    /// The calls in each request that has reached a node.
    pub fn requests(&self) -> Vec<Vec<usize>> {
        let calls = |request: &Request| Vec::from_iter(request.calls.iter().map(|it| it.0));
        let mut requests = Vec::from_iter(self.site().store().requests.iter().map(calls));
        requests.retain(|calls| !calls.is_empty());
        requests
    }

    /// How often each of these calls has been appended to the log.
    pub fn appends(&self, calls: &[usize]) -> Vec<usize> {
        let mut site = self.site();
        let appends = &site.store().appends;
        Vec::from_iter(calls.iter().map(|it| appends.get(it).copied().unwrap_or(0)))
    }

    /// Like [`audit`](World::audit), and panics if a promise is broken.
    #[track_caller]
    pub fn finish(mut self) {
        self.audit().unwrap();
    }

    /// Lets all calls end and all delayed datagrams arrive. Then checks the promises for each call.
    pub fn audit(&mut self) -> Result<(), String> {
        while let Some(&call) = self.futures.keys().next() {
            self.error(call);
        }
        self.site().release();
        self.run_for(2 * TIMEOUT);
        let store = self.site().store.take().unwrap();
        let verdict = self.check(&store);
        self.site().store = Some(store);
        verdict
    }

    fn check(&self, store: &Store) -> Result<(), String> {
        let blame = |call: usize, why| Err(format!("call {call} {why}: {:?}", self.calls[call]));
        let mut numbers = BTreeMap::new();
        for &(call, number) in store.requests.iter().flat_map(|it| &it.calls) {
            if *numbers.entry(call).or_insert(number) != number {
                return blame(call, "is resent with another number");
            }
        }
        let (mut ran, mut newest) = (BTreeSet::new(), 0);
        for &call in &store.ran {
            if !ran.insert(call) {
                return blame(call, "runs twice");
            } else if newest >= self.calls[call].ended_before {
                return blame(call, "runs after a command that began after its end");
            }
            newest = newest.max(call);
        }
        for (call, record) in self.calls.iter().enumerate() {
            let (plan, was_sent) = (record.plan, numbers.contains_key(&call));
            let deadline = record.begun + plan.timeout;
            let why = match &record.result {
                None => continue,
                _ if record.ended > deadline + PRECISION => "ends late",
                Some(Ok(version)) if *version < record.known_version => "sees a stale state",
                Some(Ok(version)) if plan.is_command && store.ran[version - 1] != call => {
                    "succeeds without having run"
                }
                Some(Ok(_)) => continue,
                Some(Err(error)) if ran.contains(&call) && !error.may_have_run() => {
                    "has run, and its error denies that"
                }
                Some(Err(ClientError::TimedOut {
                    heard,
                    may_have_run,
                    ..
                })) => match (*heard == LastResponse::NotSent, may_have_run) {
                    (_, false) if plan.is_command && was_sent => "was sent, and is not in doubt",
                    (_, true) if !plan.is_command => "is a read, and is in doubt",
                    (true, true) => "is unsent, and in doubt",
                    (false, _) if record.ended < deadline => "times out early",
                    _ => continue,
                },
                Some(Err(_)) => continue,
            };
            return blame(call, why);
        }
        Ok(())
    }
}
