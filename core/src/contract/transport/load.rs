//! The steps that send as a busy leader does: in bursts, from several threads, and to dead peers.

use std::iter::repeat_n;
use std::slice;
use std::time::Duration;

use super::{Check, RUNS, STALL, between, payload_of};
use crate::contract::samples;
use crate::contract::violation::{Checked, Violation, failed};
use crate::lock::sync::spawn;
use crate::raft::{Body, Message};
use crate::{Clock, Outside};

const BURST: &str = "`max_payload` limits each message, not all messages of one `send` together";
const THREADS: &str = "several threads can call `send` at the same time";
const DEAD: &str = "a dead peer blocks neither `send` nor the messages to other peers";
const RESUMES: &str = "messages reach a peer again when it resumes reading";

/// A dead peer gets this many rounds of messages. The total of about 5,000 messages and 10 MiB is
/// enough to fill the usual queues and socket buffers.
const ROUNDS: usize = 80;
const ROUND_MESSAGES: usize = 64;
const ROUND_BYTES: usize = 128 << 10;

/// The number of extra rounds without heartbeats that come first. Otherwise, heartbeats could fill
/// a dead peer's short queue before the data has filled a send buffer that all peers share.
const DATA_ROUNDS: usize = 8;

/// A slow transport gets only as many rounds as fit in this time, or in half the check's timeout.
/// It can then deliver the backlog within that timeout.
const MAX_FLOOD_TIME: Duration = Duration::from_secs(3);

/// How long to wait for a message whose loss is not a violation.
const PROBE_TIME: Duration = Duration::from_secs(1);

impl Check {
    /// Sends several full messages in one call. Only the missing ones are retransmitted, so a
    /// transport with a short queue passes.
    pub(super) fn send_burst(&mut self) -> Checked {
        let payload = self.transports[0].max_payload().min(1 << 20);
        let count = (ROUND_BYTES / payload).clamp(2, 16);
        let chunk = |less| between(1, 2, samples::chunk(payload - less));
        let mut missing = Vec::from_iter((1..=count).map(chunk));
        while let Some(first) = missing.first().cloned() {
            let burst = missing.clone();
            self.retransmit(BURST, &burst, &mut missing, burst.len() - 1, self.timeout)?;
            if missing.len() == burst.len() {
                return Err(self.lost(BURST, &first));
            }
        }
        Ok(())
    }

    pub(super) fn send_concurrently(&mut self) -> Checked {
        let mut threads = Vec::new();
        for length in [100, 200, 300] {
            let message = between(1, 2, samples::commands(1, length));
            self.sent.push(message.clone());
            let transport = self.transports[0].clone();
            let thread = spawn("check", move || {
                let outside = Outside::claim("check");
                (0..16).for_each(|_| transport.send(&outside, slice::from_ref(&message)));
            });
            threads.push(thread.map_err(failed(RUNS))?);
        }
        for thread in threads {
            self.tests(THREADS);
            if !thread.join() {
                return Err(Violation::new(THREADS, "a call panicked"));
            }
        }
        self.transmit(THREADS, &[self.fresh(1, 2)])
    }

    /// Keeps sending to node 3 while that node reads nothing.
    pub(super) fn send_to_stalled_peer(&mut self) -> Checked {
        self.stall.begin();
        self.transmit(DEAD, &[between(1, 3, STALL)])?;
        // The transports of a test may share their receiving threads. The stall then affects all
        // nodes, and shows nothing about the sender.
        if self.reaches(1, 2, PROBE_TIME)? {
            let chunk = samples::chunk(self.transports[0].max_payload().min(ROUND_BYTES / 2));
            if !self.flood(&chunk, ROUNDS)? && self.reaches(2, 1, PROBE_TIME)? {
                let observed = "node 2 receives nothing from node 1 while node 3 does not read";
                return Err(Violation::new(DEAD, observed));
            }
        }
        self.stall.end();
        self.transmit(RESUMES, &[self.fresh(1, 3)])
    }

    /// Keeps sending to node 3 after its transport has stopped.
    pub(super) fn send_to_stopped_peer(&mut self) -> Checked {
        // Fewer rounds are enough here, because there are no socket buffers to fill.
        if self.flood(&samples::commands(0, 0), ROUNDS / 4)? {
            return Ok(());
        }
        let observed = "node 2 receives nothing from node 1 after node 3 has stopped";
        Err(Violation::new(DEAD, observed))
    }

    /// Sends many copies of `data` and many heartbeats to nodes 2 and 3, and returns whether node 2
    /// stays reachable. Each round waits for node 2, so that a slow link builds up no backlog.
    fn flood(&mut self, data: &Body, rounds: usize) -> Checked<bool> {
        let to_both = |body: &Body| [3, 2].map(|to| between(1, to, body.clone()));
        let (data, heartbeats) = (to_both(data), to_both(&samples::commands(0, 0)));
        let copies = ROUND_BYTES.checked_div(payload_of(&data[0])).unwrap_or(0);
        let clock = Clock::monotonic();
        let end = clock.now() + MAX_FLOOD_TIME.min(self.timeout / 2);
        let only_data = repeat_n(copies, DATA_ROUNDS).filter(|&count| count > 0);
        let counts = only_data.chain(repeat_n(copies.max(ROUND_MESSAGES), rounds));
        for count in counts.take_while(|_| clock.now() < end) {
            self.sent.extend(data.iter().chain(&heartbeats).cloned());
            for number in (0..count).take_while(|_| clock.now() < end) {
                self.tests(DEAD);
                let messages = if number < copies { &data } else { &heartbeats };
                self.transports[0].send(&self.outside, messages);
            }
            if !self.reaches(1, 2, self.timeout)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether a new message arrives if it is retransmitted for up to `limit`.
    fn reaches(&mut self, from: u64, to: u64, limit: Duration) -> Checked<bool> {
        let probe = [self.fresh(from, to)];
        let mut missing = probe.to_vec();
        self.retransmit(DEAD, &probe, &mut missing, 0, limit)?;
        Ok(missing.is_empty())
    }

    /// A small message that differs from all earlier ones.
    fn fresh(&self, from: u64, to: u64) -> Message {
        let (read, index) = (self.sent.len() as u64, None);
        between(from, to, Body::ReadIndexReply { read, index })
    }
}
