//! The conformance test for transports. It gives each transport a fake inbox, which records
//! incoming messages and replies as a node would.

mod load;
mod stall;

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use self::stall::Stall;
use super::samples::{self, TERM};
use super::violation::{Checked, Violation, brief, failed};
use crate::lock::sync::spawn;
use crate::node::{MIN_PAYLOAD, NodeThreads};
use crate::raft::{Body, Entry, Members, Message, NodeId};
use crate::{Clock, Config, Inbox, LocalNetwork, MemoryStorage, Node, Outside, Receive, Transport};

const PAYLOAD: &str = "`max_payload` is at least `MIN_PAYLOAD`";
const STARTS: &str = "`start` succeeds, and returns";
const ARRIVES: &str =
    "a message of each kind reaches the node that it names, if it is retransmitted";
const UNCHANGED: &str = "a transport neither alters nor invents a message";
const ADDRESSED: &str = "a message reaches only the node that it names";
const TOGETHER: &str = "`send` sends all its messages, also to different nodes";
const REPLIES: &str = "the thread that delivers a message can send the reply meanwhile";
const FORMER: &str = "a node receives from a former member, and its reply arrives";
const LONGEST: &str = "a message with `max_payload` bytes of entries or of a snapshot arrives";
const LONG: &str = "a message within the limits of `long_messages` arrives";
const DROPS: &str = "`send` drops a message that it cannot send, and returns";
const STOPS: &str = "`stop` returns when the transport has dropped its inbox";
const RUNS: &str = "the check needs a thread and an idle node";

/// The retransmission interval for small messages.
const REPEAT: Duration = Duration::from_millis(20);
/// The longest payload that the check sends, whatever a transport permits.
const MAX_TESTED: usize = 16 << 20;

/// The request that makes the test's fake inbox send a reply.
const REQUEST: Body = Body::ReadIndex { read: 1 };
const REPLY: Body = Body::ReadIndexReply {
    read: 1,
    index: Some(1),
};

/// The message that blocks its receiving thread during a [`Stall`].
const STALL: Body = Body::ReadIndex { read: 0 };

/// Tests three transports against the contract of [`Transport`]. They must belong to nodes 1, 2 and
/// 3, be able to reach each other, and not be started yet.
///
/// The check sends every kind of message, including the largest that the transport allows (up to 16
/// MiB). It retransmits like a node, so the transport may lose, duplicate and reorder messages. It
/// also replies from the delivering thread and to a former member, and sends in bursts, from
/// several threads, and to an unknown node. Finally, it sends thousands of messages to a node that
/// has stopped reading and to one that has shut down, and stops the transports.
///
/// It cannot restart a transport, so it does not test [reconnecting](Transport#dead-peers). It
/// also misses a dead peer that delays each `send` by less than `timeout`. And if the first unread
/// message already holds up the other peers, it assumes that the transports share a receiving
/// thread, and skips the test of a peer that has stopped reading.
///
/// `timeout` is how long a call may block, and how long a message is retransmitted. Only a check
/// that fails, or a `stop` that drains a dead peer's queue, waits that long, so choose several
/// seconds. A call that blocks leaves a thread behind.
///
/// ```
/// use std::time::Duration;
/// use biglock::{LocalNetwork, contract::check_transport};
///
/// let network = LocalNetwork::new();
/// check_transport([1, 2, 3].map(|id| network.transport(id)), Duration::from_secs(10))?;
/// # Ok::<(), biglock::contract::Violation>(())
/// ```
///
/// # Errors
/// The first rule that a transport breaks.
pub fn check_transport<T: Transport + 'static>(
    transports: [T; 3],
    timeout: Duration,
) -> Result<(), Violation> {
    let transports = transports.map(|transport| Arc::new(transport) as _);
    supervise(transports, timeout)
}

/// A report from the thread that runs the check to its supervisor.
enum Progress {
    /// The thread is about to make a call that tests this rule.
    Tests(&'static str),
    /// Only the flooded transport's `stop` remains, and it may outlast the timeout.
    Drains,
    Ended(Checked),
}

/// Runs the check in another thread, to report a call that blocks or panics.
fn supervise(transports: [Arc<dyn Transport>; 3], timeout: Duration) -> Checked {
    let (progress, reports) = channel();
    let stall = Arc::new(Stall::default());
    let shared_stall = stall.clone();
    let run = move || {
        let (recorded, arrivals) = channel();
        let mut check = Check {
            transports,
            running: Vec::new(),
            arrivals,
            sent: Vec::new(),
            progress,
            stall: shared_stall,
            timeout,
            outside: Outside::claim("check"),
        };
        let result = check.start(&recorded).and_then(|()| check.run());
        check.stall.end();
        let _ = check.progress.send(Progress::Ended(result));
        while !check.running.is_empty() {
            let _ = check.stop_last();
        }
    };
    let _detached = spawn("check", run).map_err(failed(RUNS))?;
    let (mut rule, mut result, mut drains) = (RUNS, None, false);
    let observed = loop {
        match reports.recv_timeout(timeout.saturating_add(REPEAT)) {
            Ok(Progress::Tests(next)) => rule = next,
            Ok(Progress::Ended(ended)) => result = Some(ended),
            Ok(Progress::Drains) => drains = true,
            Err(RecvTimeoutError::Timeout) if drains => return result.unwrap_or(Ok(())),
            Err(RecvTimeoutError::Timeout) => break format!("a call blocks for {timeout:?}"),
            Err(RecvTimeoutError::Disconnected) => break "a call panicked".into(),
        }
    };
    stall.end();
    result.unwrap_or_else(|| Err(Violation::new(rule, observed)))
}

/// A fake node behind an inbox, which records the messages that arrive.
struct Recorder {
    id: NodeId,
    transport: Weak<dyn Transport>,
    recorded: Sender<Arrival>,
    stall: Arc<Stall>,
    idle_node: Arc<NodeThreads>,
}

/// The receiving node and the message, or `None` instead of the message if the receiving thread
/// panicked.
type Arrival = (NodeId, Option<Message>);

impl Receive for Recorder {
    fn receive(&self, outside: &mut Outside, message: Message) {
        let reply = (message.body == REQUEST).then(|| between(self.id.0, message.from.0, REPLY));
        let stalls = message.body == STALL;
        let _ = self.recorded.send((self.id, Some(message)));
        if stalls {
            self.stall.wait();
        }
        if let (Some(reply), Some(transport)) = (reply, self.transport.upgrade()) {
            transport.send(outside, &[reply]);
        }
    }

    fn receive_all(&self, outside: &mut Outside, messages: Vec<Message>) {
        for message in messages {
            self.receive(outside, message);
        }
    }

    fn receiver_panicked(&self) {
        let _ = self.recorded.send((self.id, None));
    }

    fn node(&self) -> Option<&NodeThreads> {
        Some(&self.idle_node)
    }
}

struct Check {
    transports: [Arc<dyn Transport>; 3],
    /// The recorder of each running transport, in the same order as `transports`.
    running: Vec<Weak<Recorder>>,
    arrivals: Receiver<Arrival>,
    /// Every message sent so far. A delayed or duplicate copy of any of them may still arrive.
    sent: Vec<Message>,
    progress: Sender<Progress>,
    stall: Arc<Stall>,
    timeout: Duration,
    outside: Outside,
}

impl Check {
    fn tests(&self, rule: &'static str) {
        let _ = self.progress.send(Progress::Tests(rule));
    }

    fn start(&mut self, recorded: &Sender<Arrival>) -> Checked {
        for (id, transport) in (1..).zip(&self.transports) {
            let payload = transport.max_payload();
            if payload < MIN_PAYLOAD {
                let observed = format!("{payload} is less than {MIN_PAYLOAD}");
                return Err(Violation::new(PAYLOAD, observed));
            }
            let mut config = Config::new(id, [1, 2, 3]);
            config.clock = Clock::manual();
            let (storage, unused) = (MemoryStorage::new(), LocalNetwork::new().transport(id));
            let recorder = Arc::new(Recorder {
                id: NodeId(id),
                transport: Arc::downgrade(transport),
                recorded: recorded.clone(),
                stall: self.stall.clone(),
                idle_node: Node::assemble(config, storage, unused, (), None)
                    .map_err(failed(RUNS))?,
            });
            self.running.push(Arc::downgrade(&recorder));
            self.tests(STARTS);
            let started = transport.start(Inbox::new(recorder));
            started.map_err(failed(STARTS))?;
            transport.members_changed(&self.outside, &samples::initial_members());
        }
        Ok(())
    }

    fn run(&mut self) -> Checked {
        for (from, to) in [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)] {
            self.transmit(ARRIVES, &[between(from, to, Body::TimeoutNow)])?;
        }
        for body in samples::bodies() {
            self.transmit(ARRIVES, &[between(1, 2, body)])?;
        }
        let read = |to, read| between(1, to, Body::ReadIndex { read });
        self.transmit(TOGETHER, &[read(2, 2), read(3, 3), read(2, 4), read(3, 5)])?;
        self.exchange(REPLIES, &[between(1, 2, REQUEST)], &[between(2, 1, REPLY)])?;

        self.transmit_longest(LONGEST, self.transports[0].max_payload())?;
        if let Some(long) = self.transports[0].long_messages() {
            self.transmit_longest(LONG, long.max_payload)?;
            let command = samples::commands(1, long.max_command.min(MAX_TESTED));
            self.transmit(LONG, &[between(1, 2, samples::addressed(command))])?;
        }

        self.exchange(DROPS, &[read(9, 6), read(2, 7)], &[read(2, 7)])?;
        self.send_burst()?;
        self.send_concurrently()?;

        // Node 3 acts as a leader that is removing itself.
        let remaining = Members::voting([1, 2].map(NodeId));
        self.tests(FORMER);
        self.transports[1].members_changed(&self.outside, &remaining);
        self.exchange(FORMER, &[between(3, 2, REQUEST)], &[between(2, 3, REPLY)])?;

        self.send_to_stalled_peer()?;
        self.stop_last()?;
        for number in 8..12 {
            let messages = [read(3, number), read(2, number)];
            self.exchange(DROPS, &messages, &messages[1..])?;
        }
        self.send_to_stopped_peer()?;
        // A thread of a node may still send while the node shuts down.
        self.exchange(DROPS, &[between(3, 1, Body::TimeoutNow)], &[])?;
        // Node 2 must stop in time although it has a few messages for a dead peer. Node 1 has over
        // a thousand, far more than a real node queues, and `stop` may try to connect for each.
        for _ in 0..4 {
            self.exchange(DROPS, &[between(2, 3, REPLY)], &[])?;
        }
        self.stop_last()?;
        self.judge_late_arrivals()?;
        let _ = self.progress.send(Progress::Drains);
        self.stop_last()?;
        self.judge_late_arrivals()
    }

    fn judge_late_arrivals(&self) -> Checked {
        let mut late = self.arrivals.try_iter();
        late.try_for_each(|arrival| self.judge(DROPS, arrival).map(drop))
    }

    /// Sends `payload` bytes in three forms: one large entry, many small entries, and a snapshot
    /// chunk.
    fn transmit_longest(&mut self, rule: &'static str, payload: usize) -> Checked {
        let payload = payload.min(MAX_TESTED);
        let count = (payload / Entry::OVERHEAD).clamp(1, 1000);
        let entries =
            |count| samples::commands(count, (payload / count).saturating_sub(Entry::OVERHEAD));
        for body in [entries(1), entries(count), samples::chunk(payload)] {
            self.transmit(rule, &[between(1, 2, samples::addressed(body))])?;
        }
        Ok(())
    }

    fn transmit(&mut self, rule: &'static str, messages: &[Message]) -> Checked {
        self.exchange(rule, messages, messages)
    }

    /// Retransmits `messages`, which must have the same sender, until all `awaited` messages have
    /// arrived.
    fn exchange(
        &mut self,
        rule: &'static str,
        messages: &[Message],
        awaited: &[Message],
    ) -> Checked {
        let mut missing = awaited.to_vec();
        self.retransmit(rule, messages, &mut missing, 0, self.timeout)?;
        missing
            .first()
            .map_or(Ok(()), |first| Err(self.lost(rule, first)))
    }

    /// Retransmits `messages` for up to `limit`, and removes those that arrive from `missing`.
    /// Stops retransmitting once no more than `tolerated` are missing.
    fn retransmit(
        &mut self,
        rule: &'static str,
        messages: &[Message],
        missing: &mut Vec<Message>,
        tolerated: usize,
        limit: Duration,
    ) -> Checked {
        self.sent.extend(messages.iter().chain(&*missing).cloned());
        let sender = messages[0].from.0 as usize - 1;
        // Before retransmitting large messages, allow enough time to send them at 1 MiB/s.
        let bytes: usize = messages.iter().map(payload_of).sum();
        let ticks_per_attempt = 1 + bytes as u128 / (20 << 10);
        for tick in 0..=limit.as_millis() / REPEAT.as_millis() {
            self.tests(rule);
            if tick % ticks_per_attempt == 0 {
                self.transports[sender].send(&self.outside, messages);
            }
            while !missing.is_empty()
                && let Ok(arrival) = self.arrivals.recv_timeout(REPEAT)
            {
                let arrived = self.judge(rule, arrival)?;
                missing.retain(|message| *message != arrived);
            }
            if missing.len() <= tolerated {
                break;
            }
        }
        Ok(())
    }

    fn lost(&self, rule: &'static str, message: &Message) -> Violation {
        let (timeout, lost) = (self.timeout, brief(message));
        Violation::new(
            rule,
            format!("this did not arrive within {timeout:?}: {lost}"),
        )
    }

    /// Checks that a received message is unmodified, and has arrived at the node it was addressed
    /// to.
    fn judge(&self, rule: &'static str, (node, message): Arrival) -> Checked<Message> {
        let panicked = || Violation::new(rule, format!("a receiving thread of {node} panicked"));
        let message = message.ok_or_else(panicked)?;
        let broken = if !self.sent.iter().rev().any(|sent| *sent == message) {
            UNCHANGED
        } else if message.to != node {
            ADDRESSED
        } else {
            return Ok(message);
        };
        let observed = format!("{node} received {}", brief(&message));
        Err(Violation::new(broken, observed))
    }

    /// Stops the last transport that runs.
    fn stop_last(&mut self) -> Checked {
        let recorder = self.running.pop().unwrap_or_default();
        self.tests(STOPS);
        self.transports[self.running.len()].stop(&self.outside);
        match recorder.upgrade() {
            Some(kept) => Err(Violation::new(
                STOPS,
                format!("the inbox of {} still exists", kept.id),
            )),
            None => Ok(()),
        }
    }
}

fn between(from: u64, to: u64, body: Body) -> Message {
    Message {
        from: NodeId(from),
        to: NodeId(to),
        term: TERM,
        body,
    }
}

fn payload_of(message: &Message) -> usize {
    match message.body.inner() {
        Body::AppendEntries { entries, .. } => entries.iter().map(Entry::size).sum(),
        Body::InstallSnapshot { chunk, .. } => chunk.bytes.len(),
        _ => 0,
    }
}
