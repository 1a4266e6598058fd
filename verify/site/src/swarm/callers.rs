//! The application's tasks: callers and watchers that share clients, and an operator.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use biglock::{Bytes, Change, NodeId, Time};
use biglock_udp::codec::Refused;
use biglock_udp::{Client, ClientConfig, ClientError, ClientFuture};
use fastrand::Rng;

use super::audit::Audit;
use super::plan::{MIB, Plan, below, pick};
use super::service::{self, Action, SLOTS};
use super::{CLUSTER, Goal, SECOND, address, client_host, keys};
use crate::{System, locked};

/// The default timeout of a call.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// A call may end this long after its timeout, because a socket's wait has a minimum length.
const LATE: Duration = Duration::from_millis(2);

/// The longest time for which a caller sets a timer.
pub(super) const MAX_TIMER: Duration = Duration::from_secs(2);

/// What the tasks share with the scenario.
#[derive(Default)]
pub(super) struct Board {
    /// The current client of each host, and the number that identifies it in the audit.
    clients: Vec<(usize, Client)>,
    opened: usize,
    /// The highest node ID so far, and the nodes that the operator has removed.
    pub(super) last_node: u64,
    pub(super) removed: Vec<u64>,
    /// Calls that begin from this time on must succeed, unless they lack disk space.
    pub(super) calm_from: Option<Time>,
    /// Tells the callers to end.
    pub(super) is_over: bool,
    /// The number of tasks that have yet to end, without the watchers.
    pub(super) running: usize,
    /// Each watcher's slot, and the version in its latest answer.
    pub(super) watched: Vec<(usize, u64)>,
}

/// A task's view of the run.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) plan: Arc<Plan>,
    pub(super) system: System,
    pub(super) audit: Arc<Mutex<Audit>>,
    pub(super) board: Arc<Mutex<Board>>,
    pub(super) random: Rng,
    /// The position of its client in the list.
    pub(super) host: usize,
}

impl Caller {
    pub(super) fn board(&self) -> MutexGuard<'_, Board> {
        locked(&self.board)
    }

    pub(super) fn audit(&self) -> MutexGuard<'_, Audit> {
        locked(&self.audit)
    }

    pub(super) fn reached(&self, goal: Goal) {
        self.audit().goals.insert(goal);
    }

    /// A view for another task, on a random host.
    pub(super) fn fork(&mut self) -> Caller {
        Caller {
            random: self.random.fork(),
            host: self.random.usize(..self.plan.clients),
            ..self.clone()
        }
    }

    /// Runs `body` as a task, for whose end the scenario waits.
    pub(super) fn spawn(mut self, body: impl FnOnce(&mut Caller) + Send + 'static) {
        self.board().running += 1;
        self.system.clone().spawn(move || {
            body(&mut self);
            self.board().running -= 1;
        });
    }

    pub(super) fn client(&self) -> (usize, Client) {
        self.board().clients[self.host].clone()
    }

    fn is_calm(&self) -> bool {
        (self.board().calm_from).is_some_and(|time| time <= self.system.now())
    }

    /// Gives this host a new client.
    pub(super) fn connect(&self, host: usize) {
        let board = &mut *self.board();
        let nodes = (1..=board.last_node).filter(|id| !board.removed.contains(id));
        let mut config = ClientConfig::new(CLUSTER, nodes.map(|id| (NodeId(id), address(id))));
        (config.keys, config.insecure) = (keys(&self.plan), true);
        config.max_datagram = self.plan.max_datagram;
        board.opened += 1;
        let client = (board.opened, self.system.client(config, client_host(host)));
        match board.clients.get_mut(host) {
            Some(former) => *former = client,
            None => board.clients.push(client),
        }
    }

    /// Replaces this task's client, and closes the former one while others may still use it.
    pub(super) fn reconnect(&mut self) {
        let (number, client) = self.client();
        self.connect(self.host);
        let (failed, is_in_doubt) = match self.system.wait(Time::NEVER, client.close_async()) {
            Some(Ok(())) => (0, false),
            Some(Err(ClientError::SessionNotClosed(_))) => (0, true),
            Some(Err(why @ ClientError::DetachedFailed { count, .. })) => {
                self.reached(Goal::DetachedCommandFails);
                (count, why.may_have_run())
            }
            other => panic!("`close` returns {other:?}"),
        };
        self.audit().on_close(number, failed, is_in_doubt);
    }

    /// Makes about a hundred calls per second, together with the other callers.
    pub(super) fn make_calls(&mut self) {
        while !self.board().is_over {
            // A round time makes the calls of several callers share a batch.
            let pause = self.random.u64(..=2 * self.plan.callers as u64) * 10;
            let now = self.system.now().as_nanos() / 10_000_000 * 10;
            let until = Time::from_millis(now + pause.max(10));
            self.system.sleep(until.since(self.system.now()));
            self.make_call();
        }
    }

    fn make_call(&mut self) {
        let (plan, slot) = (self.plan.clone(), self.random.usize(1..SLOTS));
        // The estimate of a node's space does not cover the replies that its sessions store.
        let reply = self.size().min(plan.disk.map_or(MIB, |_| 4000));
        let (action, padding) = match self.random.u8(..16) {
            _ if self.random.f64() < plan.timers => {
                let millis = self.random.usize(..MAX_TIMER.as_millis() as usize);
                (Action::SetTimer(millis), 0)
            }
            0..6 => return self.read(slot),
            6 => (Action::Delete(slot), 0),
            _ => (Action::Append(slot), self.size()),
        };
        if self.random.f64() < plan.detached {
            let (number, client) = self.client();
            let id = self.audit().begin(number, true);
            return (client.call_async(service::command(id, action, padding, reply))).detach();
        }
        let patience = self.patience();
        let _ = self.command(patience, action, (padding, reply));
    }

    fn size(&mut self) -> usize {
        let limit = match self.random.f64() {
            chance if chance < self.plan.large => pick(&mut self.random, &[20_000, 400_000]),
            _ => pick(&mut self.random, &[10, 100, 2000]),
        };
        self.random.usize(..limit)
    }

    /// A call's timeout, and after how long its future is dropped.
    fn patience(&mut self) -> (Duration, Option<Duration>) {
        if self.is_calm() {
            return (TIMEOUT, None);
        }
        let timeout = pick(
            &mut self.random,
            &[TIMEOUT, TIMEOUT, 2 * SECOND, SECOND / 4],
        );
        let limit = pick(&mut self.random, &[6 * self.plan.latency, SECOND / 2]);
        let is_dropped = self.random.f64() < self.plan.dropped;
        (timeout, is_dropped.then(|| below(&mut self.random, limit)))
    }

    /// Awaits a call, and checks that any error has a cause. Returns `None` after dropping it.
    fn await_call(
        &self,
        (timeout, dropped_after): (Duration, Option<Duration>),
        call: ClientFuture<Bytes>,
    ) -> Option<Result<Bytes, ClientError>> {
        let (begun, is_calm) = (self.system.now(), self.is_calm());
        let result = (self.system).wait(begun + dropped_after.unwrap_or(timeout + LATE), call);
        let has_cause = match &result {
            Some(Ok(_)) => true,
            Some(Err(ClientError::TimedOut { .. })) => !is_calm,
            Some(Err(
                ClientError::Refused(Refused::NoRoom { .. })
                | ClientError::RefusedInDoubt(Refused::NoRoom { .. }),
            )) => self.plan.disk.is_some(),
            Some(Err(_)) => false,
            None => dropped_after.is_some(),
        };
        assert!(
            has_cause,
            "a call fails without a cause: {result:?}; it began at {begun:?}"
        );
        result
    }

    /// Runs a command, with this much padding in it and in its reply. Returns whether it succeeded.
    pub(super) fn command(
        &mut self,
        patience @ (timeout, _): (Duration, Option<Duration>),
        action: Action,
        (padding, reply): (usize, usize),
    ) -> bool {
        let (number, client) = self.client();
        let id = self.audit().begin(number, false);
        let call =
            (client.with_timeout(timeout)).call_async(service::command(id, action, padding, reply));
        if patience.1.is_some() && self.random.u8(..8) == 0 {
            // Like a disabled branch of `select!`, this drops the future before its first poll.
            self.audit().deny(id);
            return false;
        }
        tracing::debug!(
            "{:?} client {number} begins command {id}: {action:?}",
            self.system.now()
        );
        let result = self.await_call(patience, call);
        let shown = result.as_ref().map(|it| it.as_ref().map(drop));
        tracing::debug!("{:?} command {id} ends: {shown:?}", self.system.now());
        match &result {
            Some(Ok(reply)) => self.audit().on_reply(id, reply),
            Some(Err(why)) if !why.may_have_run() => self.audit().deny(id),
            _ => self.audit().give_up(id),
        }
        match result {
            Some(Err(ClientError::Refused(_))) => self.reached(Goal::CertainRefusal),
            Some(Err(ClientError::RefusedInDoubt(_))) => self.reached(Goal::RefusalInDoubt),
            _ => {}
        }
        matches!(result, Some(Ok(_)))
    }

    fn query(&mut self, slot: usize) -> Bytes {
        service::encode([slot as u64, self.size() as u64, 0, 0], 0)
    }

    fn read(&mut self, slot: usize) {
        let (patience, seen) = (self.patience(), locked(&self.audit).seen);
        let client = self.client().1.with_timeout(patience.0);
        let call = client.read_async(self.query(slot));
        if let Some(Ok(answer)) = self.await_call(patience, call) {
            self.audit().on_answer(slot, seen, &answer);
        }
    }

    /// Starts so many commands with large replies that the cluster evicts their session.
    pub(super) fn burst(&mut self) {
        self.system
            .sleep(below(&mut self.random, self.plan.duration));
        // Even the smallest window of a client allows this many.
        for _ in 0..32 {
            let caller = Caller {
                host: self.host,
                ..self.fork()
            };
            caller.spawn(|it| {
                it.command((TIMEOUT, None), Action::Append(1), (0, 3 * MIB));
            });
        }
    }

    /// Follows one slot for ever. Some watchers keep dropping their futures, as a `select!` does.
    pub(super) fn watch(&mut self) {
        let (slot, number) = (
            self.random.usize(..SLOTS),
            locked(&self.board).watched.len(),
        );
        self.board().watched.push((slot, 0));
        let query = service::encode(
            [slot as u64, pick(&mut self.random, &[0, 0, 20_000]), 0, 0],
            0,
        );
        let dropped_after = pick(
            &mut self.random,
            &[self.plan.latency + SECOND / 100, 60 * SECOND],
        );
        let (mut watch, mut known) = (self.client().1.watch(query.clone()), None);
        loop {
            let (seen, is_calm) = (locked(&self.audit).seen, self.is_calm());
            let until = self.system.now() + 3 * SECOND;
            // The same deadline applies to each new future, so it continues the same read.
            let result = loop {
                let (now, left) = (self.system.now(), until.since(self.system.now()));
                if let Some(result) = self
                    .system
                    .wait(now + dropped_after, watch.next_async(left))
                {
                    break result;
                }
            };
            match result {
                Ok(answer) => {
                    assert!(
                        answer.is_none() || answer != known,
                        "a watch repeats itself"
                    );
                    let answer = known.insert(answer.or(known.clone()).expect("a first answer"));
                    self.audit().on_answer(slot, seen, answer);
                    self.board().watched[number].1 = service::decode(answer)[0];
                }
                Err(ClientError::Closed) => {
                    (watch, known) = (self.client().1.watch(query.clone()), None)
                }
                Err(ClientError::TimedOut { .. }) if !is_calm => {}
                Err(why) => panic!("a watch fails without a cause: {why}"),
            }
        }
    }

    /// Adds the node `new`, and then removes `old`. Repeats each step until it has succeeded.
    pub(super) fn replace(&mut self, old: u64, new: u64) {
        let (id, address) = (NodeId(new), address(new).to_string());
        let (add, remove) = (
            Change::AddLearner { id, address },
            Change::Remove(NodeId(old)),
        );
        for change in [add, Change::Promote(id), remove] {
            while let Err(why) = self.client().1.change_members(change.clone()) {
                tracing::debug!("{:?} {change:?} fails: {why}", self.system.now());
                self.system.sleep(SECOND / 2);
            }
        }
        self.board().removed.push(old);
        self.reached(Goal::NodeReplaced);
    }

    /// Asks for a leadership transfer or a snapshot, either of which may fail.
    pub(super) fn operate(&mut self, node: u64) {
        let (_, client) = self.client();
        let _ = if self.random.bool() {
            client.transfer_leadership(node)
        } else {
            client.snapshot(node).map(drop)
        };
    }
}
