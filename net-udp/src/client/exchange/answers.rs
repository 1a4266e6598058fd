//! Chooses which large, fragmented reply to keep receiving when several arrive. It does no I/O.
//!
//! A retried request may reach several nodes, whose replies then compete for the client's
//! bandwidth. The client *declines* an unwanted reply by acknowledging all of its fragments, which
//! makes a node of any release stop sending.
//!
//! 1. A reply is declined as soon as its first fragment shows that it belongs to another request.
//! 2. The reply with the fewest missing bytes is never declined.
//! 3. The other replies share a small byte budget, the *trial*, to show their speed. After the
//!    trial, a reply is kept only while it would finish much sooner than every reply ahead of it,
//!    whose sender may be slow or dead. It is also kept if it would meet the request's deadline and
//!    the reply ahead might not.
//! 4. If fragments arrive far too slowly to meet the deadline, the client may ask another node.
//!
//! Rule 2 ensures that a wrong speed estimate never discards the reply with the most progress.
//!
//! The client normally keeps the fastest sender. Each other sender wastes the fragments that it
//! had in flight, which for a small reply can be all of them. A node that is asked later sends the
//! reply from the beginning, and needs a few round trips to grow its window. At a round-trip time
//! of about 160 ms, the trial may end before that node has reached full speed. The client then
//! keeps the slow sender, and the request may time out.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::Time;

use crate::codec;
use crate::fragment::{Incomplete, Source};

/// When several nodes send the same large reply, the client compares their speeds before it stops
/// the senders that are behind. For this *trial*, each of those senders may deliver at least an
/// equal share of `reply size / TRIAL_DIVISOR` bytes.
const TRIAL_DIVISOR: usize = 64;

/// When two nodes send the same reply, the less complete copy is kept if it would finish this many
/// times sooner than the other. A smaller difference can arise just from sharing a link.
const SOONER: f64 = 2.0;

/// The minimum time over which throughput is measured before a reply is judged too slow. If a
/// quarter of the request's timeout is shorter, that is used instead.
const PERIOD: Duration = Duration::from_millis(500);
/// The minimum number of fragments in one throughput measurement.
const PERIOD_FRAGMENTS: u32 = 12;

/// The safety factor for estimates of when a large reply will be complete:
///
/// - If `estimated time × MARGIN` meets the deadline, the reply is safely on time.
/// - If even `estimated time / MARGIN` misses the deadline, the client may ask another node.
///
/// In between, the client keeps waiting, because a second reply would compete for bandwidth and
/// could make the first reply late.
const MARGIN: f64 = 1.5;

/// Tracks the progress of the fragmented replies that are arriving during one request.
#[derive(Default)]
pub(crate) struct Answers {
    client: u64,
    /// The request number, without the cluster tag, that a reply to this request must carry.
    number: u32,
    pub(crate) until: Time,
    by_sender: BTreeMap<Source, Answer>,
    /// When the newest reply began to arrive. The senders' speeds are compared from this time on.
    trial_begun: Time,
    period: Period,
    shortest_period: Duration,
}

struct Answer {
    transfer: u64,
    /// Whether the reply is known to belong to this request. False until its first fragment, which
    /// contains the request ID, has arrived.
    is_confirmed: bool,
    /// The number of bytes of the reply that have not arrived yet.
    missing: usize,
    /// The value of `missing` when the current comparison of the senders' speeds began.
    missing_at_trial: usize,
}

/// One measurement of the client's incoming throughput, over all senders. Duplicate and unwanted
/// fragments count too, because they also use the link's bandwidth.
#[derive(Default)]
struct Period {
    begun: Time,
    latest: Time,
    /// The longest gap between fragments in this period. It is excluded when computing throughput,
    /// because a single stall says nothing about the link's speed.
    longest_link_gap: Duration,
    fragments: u32,
    bytes: usize,
}

/// Whether to keep receiving a fragmented reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// Keep receiving the reply. If `is_too_slow`, also send the request to another node.
    Keep { is_too_slow: bool },
    /// Make the sender stop. `preferred` is the sender whose reply is further along, or `None` if
    /// the declined reply belongs to another request.
    Decline { preferred: Option<Source> },
}

impl Answers {
    pub(crate) fn new(client: u64, number: u32, now: Time, until: Time) -> Answers {
        Answers {
            client,
            number,
            until,
            shortest_period: PERIOD.min(until.since(now) / 4),
            ..Answers::default()
        }
    }

    /// Stops tracking the reply from this sender, because it is complete or has been declined.
    pub(crate) fn remove(&mut self, from: Source) {
        self.by_sender.remove(&from);
    }

    /// Removes an arbitrary unfinished reply, and returns its sender.
    pub(crate) fn pop(&mut self) -> Option<Source> {
        Some(self.by_sender.pop_first()?.0)
    }

    /// Adds a received fragment, from any sender, to the throughput measurement.
    pub(crate) fn count(&mut self, now: Time, bytes: usize) {
        let period = &mut self.period;
        period.longest_link_gap = period.longest_link_gap.max(now.since(period.latest));
        period.latest = now;
        period.fragments = period.fragments.saturating_add(1);
        period.bytes = period.bytes.saturating_add(bytes);
    }

    /// Decides whether to keep receiving an incomplete reply, after some of its fragments arrived.
    pub(crate) fn choose(&mut self, now: Time, from: Source, state: &Incomplete<'_>) -> Choice {
        let request = codec::request_of_reply(state.beginning);
        if request.is_some_and(|(client, xid)| (client, xid as u32) != (self.client, self.number)) {
            return Choice::Decline { preferred: None };
        }
        let missing = state.total - state.arrived;
        // The missing bytes can only increase if the reassembler discarded the reply after a long
        // silence, and then started over. In that case, treat it as a new reply.
        let continues =
            |known: &Answer| known.transfer == state.transfer && known.missing >= missing;
        let known = self.by_sender.remove(&from).filter(continues);
        if known.is_none() {
            self.begin_trial(now);
        }
        let answer = Answer {
            transfer: state.transfer,
            is_confirmed: request.is_some(),
            missing,
            missing_at_trial: known.map_or(missing, |known| known.missing_at_trial),
        };
        let had_trial = state.arrived * self.by_sender.len() >= state.total / TRIAL_DIVISOR;
        let better = self
            .by_sender
            .iter()
            .find(|(_, other)| self.beats(now, other, &answer));
        let preferred = better.map(|(source, _)| *source);
        let choice = if preferred.is_some() && had_trial {
            Choice::Decline { preferred }
        } else {
            let is_too_slow = preferred.is_none() && self.is_too_slow(now, missing);
            Choice::Keep { is_too_slow }
        };
        self.by_sender.insert(from, answer);
        choice
    }

    fn begin_trial(&mut self, now: Time) {
        (self.trial_begun, self.period) = (now, Period::new(now));
        for answer in self.by_sender.values_mut() {
            answer.missing_at_trial = answer.missing;
        }
    }

    /// Compares two partly received replies, and returns true if `one` makes `other` unnecessary.
    /// For that, `one` must belong to this request, still be arriving, and lack no more bytes than
    /// `other`. Returns false if `other` would finish much sooner, or if `other` would meet the
    /// deadline and `one` might not.
    fn beats(&self, now: Time, one: &Answer, other: &Answer) -> bool {
        let time = now.since(self.trial_begun);
        let trials_left = self.until.since(now).div_duration_f64(time);
        let (needs, other_needs) = (one.trials_needed(), other.trials_needed());
        let only_other_is_in_time =
            needs * MARGIN > trials_left && other_needs < needs.min(trials_left);
        one.is_confirmed
            && one.missing <= other.missing
            && needs < SOONER * other_needs
            && !only_other_is_in_time
    }

    /// Whether, at the measured throughput, the `missing` bytes would arrive well after the
    /// request's deadline. Returns false until a measurement period is complete, and then starts a
    /// new one.
    fn is_too_slow(&mut self, now: Time, missing: usize) -> bool {
        let time = now.since(self.period.begun);
        if time < self.shortest_period || self.period.fragments < PERIOD_FRAGMENTS {
            return false;
        }
        let period = std::mem::replace(&mut self.period, Period::new(now));
        let time = time.saturating_sub(period.longest_link_gap);
        let periods_left = self.until.since(now).div_duration_f64(time);
        missing as f64 > MARGIN * period.bytes as f64 * periods_left
    }
}

impl Answer {
    /// Estimates the time until this reply is complete, relative to how long its speed has been
    /// measured. For example, 3.0 after measuring for 10 ms means another 30 ms. Infinite if no
    /// bytes have arrived during the measurement.
    fn trials_needed(&self) -> f64 {
        self.missing as f64 / (self.missing_at_trial - self.missing) as f64
    }
}

impl Period {
    fn new(now: Time) -> Period {
        Period {
            begun: now,
            latest: now,
            ..Period::default()
        }
    }
}
