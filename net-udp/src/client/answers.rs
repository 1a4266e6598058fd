//! Chooses among the fragmented replies that arrive during a call. It does no I/O.
//!
//! A request may have reached several nodes, and each sends its answer. The client *declines* a
//! transfer by acknowledging all of it, so a node of any release stops sending.
//!
//! 1. A transfer is declined as soon as its first fragment names another call.
//! 2. The answer with the fewest missing bytes is never declined.
//! 3. The other answers share a small *trial*. After the trial, an answer continues only while it
//!    would end much sooner than each answer ahead of it, whose sender may be slow or dead. It also
//!    continues if it would end in time, and the answer ahead may not.
//! 4. If fragments arrive far too slowly for the timeout, the client may ask another node.
//!
//! Rule 2 ensures that a wrong speed estimate never discards the reply with the most progress.
//!
//! The client normally keeps the fastest sender. Each other sender wastes the fragments that it
//! had in flight, which for a small reply can be all of them. A node that is asked later sends the
//! reply from the beginning, and needs a few round trips to grow its window. At a round-trip time
//! of about 160 ms, the trial may end before that node has reached full speed. The client then
//! keeps the slow sender, and the call may time out.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::Time;

use crate::codec;
use crate::fragment::{Incomplete, Source};

/// The length of an answer, divided by the bytes of the trial.
const TRIAL_DIVISOR: usize = 64;

/// "Much sooner" is this many times as soon. Senders that share a link differ by less.
const SOONER: f64 = 2.0;

/// Rule 4 measures the pace over this time, or over a quarter of a short timeout, and over at least
/// so many fragments.
const PERIOD: Duration = Duration::from_millis(500);
const PERIOD_FRAGMENTS: u32 = 12;

/// A measured pace may be wrong by this factor. Within it, rule 3 does not rely on the answer that
/// is ahead, and rule 4 begins no trial: on a slow link of the client, that could make it late.
const MARGIN: f64 = 1.5;

/// The transfers that may answer one call.
#[derive(Default)]
pub(super) struct Answers {
    /// The client, and the number of the call without the tag of the cluster.
    call: (u64, u32),
    until: Time,
    by_sender: BTreeMap<Source, Answer>,
    /// When the latest of all transfers began.
    trial_begun: Time,
    period: Period,
    shortest_period: Duration,
}

struct Answer {
    transfer: u64,
    /// Whether its first fragment has arrived. Otherwise it may belong to another call.
    is_confirmed: bool,
    /// The bytes that are missing now, and those when the trial began.
    missing: usize,
    missing_at_trial: usize,
}

/// The recent fragments of all senders. Repeated and declined ones count: they use the link, too.
#[derive(Default)]
struct Period {
    begun: Time,
    latest: Time,
    /// The longest time in this period without a fragment of any sender. The pace omits it,
    /// because one stall says nothing about the link.
    longest_link_gap: Duration,
    fragments: u32,
    bytes: usize,
}

/// What to do about a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// Receive the rest. If it is too slow, also ask another node.
    Keep { is_too_slow: bool },
    /// The `preferred` sender is ahead. Without one, the transfer belongs to another call.
    Decline { preferred: Option<Source> },
}

impl Answers {
    pub(super) fn new(call: (u64, u32), now: Time, until: Time) -> Answers {
        Answers {
            call,
            until,
            shortest_period: PERIOD.min(until.since(now) / 4),
            ..Answers::default()
        }
    }

    /// The transfer of this sender has ended, or is declined.
    pub(super) fn remove(&mut self, from: Source) {
        self.by_sender.remove(&from);
    }

    /// Removes any transfer, and returns its sender.
    pub(super) fn pop(&mut self) -> Option<Source> {
        Some(self.by_sender.pop_first()?.0)
    }

    /// Counts a fragment of any transfer for the pace.
    pub(super) fn count(&mut self, now: Time, bytes: usize) {
        let period = &mut self.period;
        period.longest_link_gap = period.longest_link_gap.max(now.since(period.latest));
        period.latest = now;
        period.fragments = period.fragments.saturating_add(1);
        period.bytes = period.bytes.saturating_add(bytes);
    }

    /// A fragment of this transfer has arrived, and others are missing.
    pub(super) fn choose(&mut self, now: Time, from: Source, state: &Incomplete<'_>) -> Choice {
        let call = codec::request_of_reply(state.beginning);
        if call.is_some_and(|(client, xid)| (client, xid as u32) != self.call) {
            return Choice::Decline { preferred: None };
        }
        let missing = state.total - state.arrived;
        // The reassembler forgets an idle transfer, which then begins again.
        let continues =
            |known: &Answer| known.transfer == state.transfer && known.missing >= missing;
        let known = self.by_sender.remove(&from).filter(continues);
        if known.is_none() {
            self.begin_trial(now);
        }
        let answer = Answer {
            transfer: state.transfer,
            is_confirmed: call.is_some(),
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

    /// Whether one answer is ahead and still arrives, and rule 3 does not keep the other.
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

    /// Whether the missing bytes would arrive far too late (rule 4). It decides once in a period.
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
    /// The time for the missing bytes, as a multiple of the time since the trial began. It is
    /// infinite if nothing has arrived in the trial.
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
