//! Runs concurrent calls of one client in virtual time, and checks what the client promises for
//! every call. The test's thread does the work of an async executor.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake};
use std::time::Duration;

use biglock::codec::{decode, encode};
use biglock::raft::{Payload, Raft};
use biglock::{SessionRequest, Time};
use biglock_site::{Scenario, Setup, locked};
use biglock_udp::{Client, ClientError, ClientFuture, LastResponse};
use bytes::Bytes;

use super::{ALL, TIMEOUT};
use crate::ms;
use crate::testbed::service::{Answer, Call};
use crate::testbed::{FOREVER, REMOTE, Testbed, listing};

/// A lane notices a deadline within this time.
const PRECISION: Duration = ms(1);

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
        encode(&Call {
            number: call,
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

/// Adds a call to those whose futures must be polled.
struct Bell(usize, Arc<Mutex<VecDeque<usize>>>);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        locked(&self.1).push_back(self.0);
    }
}

/// A testbed, and the calls of its client.
pub struct World {
    bed: Testbed,
    pub calls: Vec<Record>,
    pub futures: BTreeMap<usize, ClientFuture<Bytes>>,
    woken: Arc<Mutex<VecDeque<usize>>>,
    /// The calls that have ended, and that `next_end` has not returned yet.
    ended: VecDeque<usize>,
    known_version: usize,
}

impl Deref for World {
    type Target = Testbed;

    fn deref(&self) -> &Testbed {
        &self.bed
    }
}

impl DerefMut for World {
    fn deref_mut(&mut self) -> &mut Testbed {
        &mut self.bed
    }
}

impl World {
    pub fn new(bed: Testbed) -> World {
        World {
            bed,
            calls: Vec::new(),
            futures: BTreeMap::new(),
            woken: Arc::default(),
            ended: VecDeque::new(),
            known_version: 0,
        }
    }

    /// A new client of three nodes. The first one leads, and each applies entries after 1 ms.
    pub fn with(hosts: &[u64], seed: u64, configure: impl Fn(&mut Setup)) -> World {
        let mut bed = Testbed::new(seed);
        bed.add_cluster(hosts, hosts[0], configure);
        bed.set_work(hosts, ms(1));
        bed.connect(listing(hosts, TIMEOUT));
        World::new(bed)
    }

    /// The same with hosts that are not on loopback, at this round-trip time from the client.
    pub fn remote(round_trip: Duration, seed: u64) -> World {
        let mut world = World::with(&REMOTE[..3], seed, |_| ());
        world.network.set_delay(round_trip / 2);
        world
    }

    pub fn cold() -> World {
        World::with(ALL, 1, |_| ())
    }

    pub fn warm() -> World {
        World::cold().warmed()
    }

    /// Makes enough calls that calls which begin together share a batch from now on.
    pub fn warmed(mut self) -> World {
        for plan in [COMMAND, COMMAND, READ] {
            let calls = self.start_all([plan; 4]);
            self.expect_answers(&calls);
        }
        self.run_for(ms(10));
        self.requests.seen.clear();
        self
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

    /// Starts blocking code as a task. That code may wait only for the network.
    pub fn spawn<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(Client) -> T + Send + 'static,
    ) -> Receiver<T> {
        let (client, (report, result)) = (self.client(), channel());
        self.site
            .system
            .spawn(move || drop(report.send(work(client))));
        self.pass(Duration::ZERO);
        result
    }

    fn poll(&mut self, call: usize) {
        let waker = Arc::new(Bell(call, self.woken.clone())).into();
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
            assert_eq!((answer.number, answer.padding.len()), expected);
            self.known_version = self.known_version.max(answer.version);
            answer.version
        }));
        self.futures.remove(&call);
        self.ended.push_back(call);
    }

    /// Runs until a call ends, and returns that call. Returns `None` at the time `until`.
    pub fn next_end(&mut self, until: Time) -> Option<usize> {
        // The client's dispatcher runs after any task, and then sees what this thread has done.
        self.site.system.spawn(|| ());
        let woken = self.woken.clone();
        while self.ended.is_empty() && self.bed.run(until, |_| !locked(&woken).is_empty()) {
            let calls = std::mem::take(&mut *locked(&woken));
            calls.into_iter().for_each(|call| self.poll(call));
        }
        self.ended.pop_front()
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
        let all = self.requests.seen.iter().map(|request| request.calls());
        let numbers = all.map(|calls| Vec::from_iter(calls.iter().map(|it| it.0)));
        numbers.filter(|calls| !calls.is_empty()).collect()
    }

    /// How often each of these calls is in the longest log.
    pub fn appends(&self, calls: &[usize]) -> Vec<usize> {
        let number = |payload: &Payload| match payload {
            Payload::Session(request) if let SessionRequest::Call { command, .. } = &**request => {
                Call::of(command).map(|call| call.number)
            }
            _ => None,
        };
        let log = |raft: &Raft| Vec::from_iter(raft.log().iter().map(|it| number(&it.1.payload)));
        let logs = self.site.machines.values().map(|it| it.raft(log));
        let log = logs.max_by_key(Vec::len).unwrap();
        let count = |call: &usize| log.iter().filter(|it| **it == Some(*call)).count();
        calls.iter().map(count).collect()
    }

    /// The commands that have run, in order.
    pub fn ran(&self) -> Vec<usize> {
        locked(&self.bed.ran).clone()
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
        self.release();
        self.run_for(2 * TIMEOUT);
        let order = self.ran();
        let blame = |call: usize, why| Err(format!("call {call} {why}: {:?}", self.calls[call]));
        let mut numbers = BTreeMap::new();
        for (call, number) in self.requests.seen.iter().flat_map(|it| it.calls()) {
            if *numbers.entry(call).or_insert(number) != number {
                return blame(call, "is resent with another number");
            }
        }
        let (mut ran, mut newest) = (BTreeSet::new(), 0);
        for &call in &order {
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
                Some(Ok(version)) if plan.is_command && order[version - 1] != call => {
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
