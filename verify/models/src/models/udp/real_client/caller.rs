//! Calls the client, and checks the properties of every call.

use std::time::Duration;

use biglock::Time;
use biglock_site::{Scenario, State};
use biglock_udp::codec::SAFE_DATAGRAM;
use biglock_udp::internals::ClientSystem;
use biglock_udp::{Client, ClientConfig, ClientError};
use bytes::Bytes;

use super::faults::Fault;
use super::machine::{ASKS_FOR_LONG, Owner, PADDING, padding};
use super::scene::{LATENCY, Scene};
use super::system::{FakeSystem, Usage};
use crate::models::udp::CHECKED;
use crate::models::udp::network::{CLIENT, LONG};
use crate::models::udp::process::{address, answer};

pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const PATIENCE: Duration = Duration::from_secs(3);

/// How long a call may take once a leader is reachable. If faults blocked the call for a time `t`,
/// the total limit is `RECOVERY + 2 × t`, to allow for the client's backoff.
const RECOVERY: Duration = Duration::from_millis(350);

/// Traffic limits as `(base, interval)`: a call may use `base + duration / interval` datagrams per
/// request fragment. `LOOKUPS` limits a call's DNS lookups with the same formula.
const DATAGRAMS: (u32, Duration) = (24, Duration::from_millis(30));
const LOOKUPS: (u32, Duration) = (1, Duration::from_millis(50));

pub(super) const SUCCEEDS: &str = "a call succeeds after a fault";
pub(super) const IN_DOUBT: &str = "a command runs although its call fails";
pub(super) const EXPIRES: &str = "a session expires";
pub(super) const TWO_SENDERS: &str = "two running nodes begin a long answer";

/// Makes calls with the production client, and checks them. Calls are numbered, and each command or
/// query starts with its call's number, so that it can be recognised in logs and replies.
pub(super) struct Caller {
    client: Client,
    system: FakeSystem,
    number: u8,
    /// Commands by call number: `done` lists those that succeeded, and `denied` lists those whose
    /// error says that they did not run.
    done: Vec<u8>,
    denied: Vec<u8>,
    /// The time at which the previous call ended, if that call was a successful command. Success
    /// shows that the client knew the leader at that time.
    settled: Option<Time>,
}

impl Caller {
    pub(super) fn new(scene: Scene, mut config: ClientConfig) -> Caller {
        (config.timeout, config.patience) = (CALL_TIMEOUT, PATIENCE);
        config.insecure = true;
        let (clock, system) = (scene.site.clock(), FakeSystem::new(scene));
        let socket = ClientSystem::with_one_socket(system.clone(), (address(CLIENT), 1), clock);
        Caller {
            client: Client::over(config, socket).expect("the configuration is valid"),
            system,
            number: 0,
            done: Vec::new(),
            denied: Vec::new(),
            settled: None,
        }
    }

    /// From now on, allows at most one fault from each list in `budget`.
    pub(super) fn allow(&self, budget: &[&'static [Fault]]) {
        self.system.state().scene.budget = budget.into();
    }

    /// A clone of the client, for calls that this type does not check.
    pub(super) fn client(&self) -> Client {
        self.client.clone()
    }

    /// Delivers the datagrams that were held back during such calls.
    pub(super) fn release_held(&self) {
        (0..2).for_each(|_| self.system.state().scene.end_call());
    }

    pub(super) fn pause(&mut self, time: Duration) {
        self.system.state().scene.pass(time);
        self.settled = None;
    }

    /// Runs a command of this length.
    pub(super) fn write(&mut self, length: usize) {
        let (command, result) = self.call(length, Client::call);
        match result {
            Ok(reply) => {
                self.check(reply == answer(&command), "a call gets another's reply");
                self.done.push(self.number);
                self.settled = Some(self.now());
            }
            Err(error) if error.may_have_run() => {}
            Err(_) => self.denied.push(self.number),
        }
        self.check_logs();
    }

    /// Simulates overloaded nodes, by holding back all client requests until `time` has passed.
    pub(super) fn delay_requests(&mut self, time: Duration) {
        let scene = &mut self.system.state().scene;
        scene.requests_wait_until = scene.now() + time;
        scene.calm_from = scene.calm_from.max(scene.requests_wait_until);
    }

    pub(super) fn read(&mut self) {
        self.ask(1);
    }

    /// Makes a read with a large, fragmented reply, and checks that the reply is not sent twice.
    /// Several nodes may start sending it, but at most one of those still running may get past the
    /// halfway point, which is a few send windows in.
    pub(super) fn read_long(&mut self) {
        self.system.state().scene.fragment_bytes.clear();
        self.settled = None;
        self.ask(ASKS_FOR_LONG);
        let state = self.system.state();
        let machines = state.scene.site.machines.iter();
        let running = machines.filter(|(_, it)| it.state() == State::Runs);
        let sent = running.filter_map(|(at, _)| state.scene.fragment_bytes.get(at));
        let sent = Vec::from_iter(sent.copied());
        if sent.len() > 1 {
            state.scene.world.reached(TWO_SENDERS);
        }
        drop(state);
        self.check(
            sent.iter().filter(|bytes| **bytes > PADDING / 2).count() <= 1,
            &format!("a long answer is sent twice: {sent:?} bytes"),
        );
    }

    /// Makes a read with a query of `length` bytes, and checks the reply.
    fn ask(&mut self, length: usize) {
        let reply = match self.call(length, Client::read).1 {
            Ok(reply) => reply,
            Err(error) => return self.check(!error.may_have_run(), "a read is in doubt"),
        };
        self.check(reply[0] == self.number, "a call gets another's reply");
        let is_whole = reply.ends_with(&vec![0; padding(length)]);
        self.check(is_whole, "a long answer is damaged");
        let is_own = reply[1] == Owner::Own as u8;
        self.check(is_own, "the client uses another cluster: it reads there");
        let (log, seen) = (self.log([Owner::Own]), &reply[2..]);
        let is_missed = |number| log.contains(number) && !seen.contains(number);
        self.check(!self.done.iter().any(is_missed), "a read misses a command");
    }

    /// Requests a snapshot from `node`. No other node can serve this request, so it fails if
    /// another cluster has taken over the node's address.
    pub(super) fn snapshot(&mut self, node: u64) {
        self.system.state().usage = Usage::default();
        let is_taken = self.client.snapshot(node).is_ok();
        let has_faults = !self.system.state().scene.faults.is_empty();
        self.check(is_taken || has_faults, "a snapshot fails without a cause");
        self.system.state().scene.end_call();
        self.settled = None;
    }

    /// Ends the model with one or two more commands, without new faults. Meanwhile, any delayed
    /// datagrams arrive, and must do no harm.
    pub(super) fn finish(mut self) {
        self.allow(&[]);
        self.write(1);
        let calm_from = self.system.state().scene.calm_from;
        if self.settled.is_none_or(|since| since < calm_from) {
            self.pause(calm_from.since(self.now()) + 4 * LATENCY);
            self.write(1);
        }
        let world = self.system.state().scene.world.clone();
        if self
            .log([Owner::Own])
            .iter()
            .any(|it| !self.done.contains(it))
        {
            world.reached(IN_DOUBT);
        }
        world.reached(CHECKED);
    }

    /// Makes a call, and checks its duration, its network traffic, and that any error is justified.
    fn call(
        &mut self,
        length: usize,
        call: fn(&Client, Bytes) -> Result<Bytes, ClientError>,
    ) -> (Bytes, Result<Bytes, ClientError>) {
        self.number += 1;
        self.system.state().usage = Usage::default();
        let (begun, input) = (self.now(), Bytes::from(vec![self.number; length]));
        let result = call(&self.client, input.clone());
        let taken = self.now().since(begun);
        self.check_cost(begun, taken, length);
        let mut state = self.system.state();
        let scene = &mut state.scene;
        scene.end_call();
        let has_reason = match &result {
            Ok(_) => {
                if begun < scene.calm_from {
                    scene.world.reached(SUCCEEDS);
                }
                true
            }
            Err(ClientError::TimedOut { .. } | ClientError::Unresolved { .. }) => {
                taken >= CALL_TIMEOUT
            }
            Err(ClientError::SessionExpired) => {
                scene.world.reached(EXPIRES);
                std::mem::take(&mut scene.has_ended_session)
            }
            Err(ClientError::TooLarge { .. }) => {
                length >= LONG && scene.leader() != Some(address(1))
            }
            Err(_) => false,
        };
        drop(state);
        if let Err(error) = &result {
            self.check(
                has_reason,
                &format!("a call fails without a cause: {error}"),
            );
        }
        (input, result)
    }

    fn check_cost(&mut self, begun: Time, taken: Duration, length: usize) {
        let state = self.system.state();
        let (usage, calm_from) = (state.usage, state.scene.calm_from);
        drop(state);
        let is_settled = self.settled.take().is_some_and(|since| calm_from <= since);
        let limit = |(first, pause): (u32, Duration)| first + taken.div_duration_f32(pause) as u32;
        // A client that knows the leader needs at most two datagrams: the request, and a query for
        // the member list.
        let datagrams = if is_settled && length < LONG {
            2
        } else {
            // Allow enough acks to receive a large reply twice, because the reply starts over if
            // the node that sends it stops.
            let transfers = if length == ASKS_FOR_LONG { 2 } else { 0 };
            let acks = transfers * PADDING.div_ceil(SAFE_DATAGRAM);
            limit(DATAGRAMS) * length.div_ceil(SAFE_DATAGRAM) as u32 + acks as u32
        };
        let recovery = RECOVERY + 2 * calm_from.since(begun);
        for (holds, what) in [
            (taken <= CALL_TIMEOUT + LATENCY, "outlasts its timeout"),
            (taken <= recovery, "misses a leader that it can reach"),
            (usage.datagrams <= datagrams, "sends too many datagrams"),
            (usage.lookups <= limit(LOOKUPS), "makes too many lookups"),
        ] {
            if !holds {
                self.check(false, &format!("a call {what}: {taken:?}, {usage:?}"));
            }
        }
    }

    fn check_logs(&self) {
        let elsewhere = self.log([Owner::Other, Owner::Anonymous]);
        self.check(
            elsewhere.is_empty(),
            "the client uses another cluster: a command runs there",
        );
        let log = self.log([Owner::Own]);
        let has_run = |number| log.contains(number);
        self.check(
            log.is_sorted_by(|a, b| a < b),
            "a command runs twice, or after a later one",
        );
        self.check(
            self.done.iter().all(has_run),
            "an acknowledged command has not run",
        );
        self.check(
            !self.denied.iter().any(has_run),
            "a command runs although its error denies that",
        );
    }

    /// The concatenated logs of the given clusters.
    fn log(&self, owners: impl IntoIterator<Item = Owner>) -> Vec<u8> {
        let scene = &self.system.state().scene;
        owners.into_iter().flat_map(|it| scene.log(it)).collect()
    }

    fn now(&self) -> Time {
        self.system.state().scene.now()
    }

    fn check(&self, holds: bool, violation: &str) {
        let (number, faults) = (self.number, &self.system.state().scene.faults);
        assert!(holds, "{violation} (call {number}, faults: {faults:?})");
    }
}
