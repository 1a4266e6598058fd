//! Tells a dead machine from a slow process. A kernel accepts connections to the TCP probe port
//! even while the process is stopped or starved. So if a port that has just worked falls silent,
//! the machine or its link is gone.
//!
//! A *round* opens a connection every few milliseconds until one is answered. Each check starts a
//! round, and is reported once the round has waited for `patience + 2 × slowest answer`, unless
//! anything else arrives from the leader. A round also tests the port once a second. If a round
//! gets no answer at all, as behind a firewall, silence does not count until a test succeeds.
//!
//! The *slowest answer* is the longest wait of recent rounds, so it covers the round-trip time,
//! jitter, queues and loss. A round continues after its report, even under the next leader. If the
//! machine returns before an election timeout has passed, the report was a false alarm, and the
//! late answer makes this node more patient for some minutes.
//!
//! A round adds up its planned pauses instead of reading the clock, so that a pause of this node's
//! own machine does not count as silence.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::Time;
use biglock::raft::ProcessCheck;

use super::begin_probe;
use crate::link::Link;
use crate::link::probe::{Finding, OpenProbe, Question};

/// How many connections a round opens within a check's patience, so that loss is not silence.
const PROBES: u32 = 6;

const TEST_INTERVAL: Duration = Duration::from_secs(1);

/// Each test shortens the slowest answer by this fraction, which halves it in three minutes.
const DECAY: u32 = 256;

/// What this node knows about the answers of its leaders' machines.
#[derive(Default)]
pub(in crate::transport) struct SilenceWatch {
    /// The probe port that is watched, and whether it has answered the latest round.
    port: Option<SocketAddr>,
    is_reliable: bool,
    next_test: Time,
    slowest_answer: Duration,
    /// The `patience` and the `timeout` of the node's checks.
    patience: Duration,
    timeout: Duration,
    round: Option<Round>,
}

struct Round {
    probes: Vec<OpenProbe>,
    /// The sum of the pauses that have ended without an answer.
    waited: Duration,
    /// The length and the end of the current pause.
    pause: Duration,
    pause_ends: Time,
    /// The check to report, and the value of `waited` at which to do so.
    report: Option<(ProcessCheck, Duration)>,
    /// Whether a sign of life has cancelled a report. The probes are then stuck in a queue, or
    /// blocked, so the round reports no later check either.
    is_refuted: bool,
}

impl SilenceWatch {
    /// When to call [`poll`](SilenceWatch::poll) again.
    pub(super) fn due(&self) -> Option<Time> {
        let pause_ends = self.round.as_ref().map(|round| round.pause_ends);
        pause_ends.or(self.port.map(|_| self.next_test))
    }

    pub(super) fn is_test_due(&self, now: Time) -> bool {
        self.port.is_some() && self.next_test <= now
    }

    /// Starts to wait for an answer from `port`, to which the caller has just sent a probe.
    pub(super) fn begin_check(&mut self, now: Time, check: ProcessCheck, port: Option<SocketAddr>) {
        (self.patience, self.timeout) = (check.patience, check.timeout());
        // An answer from before this check must not end its round.
        self.take_answer();
        if self.is_reliable && port == self.port {
            let wait = self.patience + 2 * self.slowest_answer;
            let round = self.begin_round(now);
            round.report.take_if(|(earlier, _)| *earlier != check);
            if !round.is_refuted {
                round.report.get_or_insert((check, round.waited + wait));
            }
        }
    }

    /// Returns the current round, which may be a new one.
    fn begin_round(&mut self, now: Time) -> &mut Round {
        let pause = self.slowest_answer.max(self.patience / PROBES);
        self.round.get_or_insert_with(|| Round {
            probes: Vec::new(),
            waited: Duration::ZERO,
            pause,
            pause_ends: now + pause,
            report: None,
            is_refuted: false,
        })
    }

    /// Cancels the report. The round continues, because the port may still be slow or blocked.
    pub(super) fn on_sign_of_life(&mut self) {
        if let Some(round) = &mut self.round {
            round.is_refuted |= round.report.take().is_some();
        }
    }

    /// Ends the round, because the machine has answered a connection to `port`.
    pub(super) fn on_answer(&mut self, port: SocketAddr) {
        if let Some(round) = self.round.take_if(|_| self.port == Some(port)) {
            self.slowest_answer = self.slowest_answer.max(round.waited);
            self.is_reliable = true;
        }
    }

    /// Does what is due, and returns a check for which the machine has been silent long enough.
    /// `port` is the probe port of the current leader.
    pub(super) fn poll(
        &mut self,
        link: &Link,
        now: Time,
        port: Option<SocketAddr>,
    ) -> Option<ProcessCheck> {
        self.take_answer();
        let report = self.continue_round(link, now);
        if self.round.is_none() {
            if self.port != port {
                (self.port, self.is_reliable, self.next_test) = (port, false, now);
            }
            if let Some(port) = port.filter(|_| self.is_test_due(now)) {
                self.next_test = now + TEST_INTERVAL;
                self.slowest_answer -= self.slowest_answer / DECAY;
                let probe = begin_probe(link, Question::Connection, port);
                self.begin_round(now).probes.push(probe);
            }
        }
        report
    }

    fn take_answer(&mut self) {
        let mut probes = self.round.iter_mut().flat_map(|round| &mut round.probes);
        match probes.find_map(|probe| probe()).zip(self.port) {
            // A local error, such as a lack of file descriptors, says nothing about the leader.
            Some((Finding::Failed(_), _)) => (self.round, self.is_reliable) = (None, false),
            Some((_, port)) => self.on_answer(port),
            None => {}
        }
    }

    fn continue_round(&mut self, link: &Link, now: Time) -> Option<ProcessCheck> {
        let round = self.round.as_mut().filter(|it| it.pause_ends <= now)?;
        round.waited += round.pause;
        if round.waited >= self.timeout {
            (self.round, self.is_reliable) = (None, false);
            return None;
        }
        round.pause = self.patience.max(round.waited) / PROBES;
        let report = round.report.take_if(|(_, at)| *at <= round.waited);
        if let Some((_, at)) = round.report {
            round.pause = round.pause.min(at - round.waited);
        }
        round.pause_ends = now + round.pause;
        if let Some(port) = self.port.filter(|_| self.is_reliable) {
            (round.probes).push(begin_probe(link, Question::Connection, port));
        }
        report.map(|(check, _)| check)
    }
}
