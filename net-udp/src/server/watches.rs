//! Serves [watches](crate::codec#watches): answers their polls, and sends a notice when a watched
//! answer has changed.
//!
//! The node does not know which queries a command affects. So after entries have been applied, it
//! repeats all watched queries in a *pass*. Polls and passes both run as callbacks on the apply
//! thread, between two jobs of the state machine, so neither sees a half-applied batch.
//!
//! A pass delays commands. It therefore works in short slices, and rests nine times as long as it
//! has worked. Passes thus take at most a tenth of the apply thread, but with many distinct queries
//! a notice comes later. The polls are ordinary reads, and are not part of that tenth. While the
//! passes find no change, they rest longer, so that idle watches cost the writers only half of it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use biglock::node::{Responder, Seen, WaitCondition};
use biglock::{Clock, Inbox, Outside, Time};
use bytes::Bytes;

use super::reply::OpenRequest;
use super::{Reader, batches, outcomes};
use crate::codec::{self, AnswerDigest, CallOutcome, ClientReply, MAX_NOTICED, Notice, Outcome};
use crate::codec::{QueryId, SAFE_DATAGRAM, WatchPoll};
use crate::link::Link;
use crate::locked_state::watches::{MAX_QUERY_BYTES, MAX_WATCHES, Recipient};

/// After this time, a slice starts no further query, and sends at most one more notice.
const SLICE: Duration = Duration::from_millis(1);
const REST_PER_WORK: u32 = 9;
const IDLE_REST_PER_WORK: u32 = 19;

/// A slice can seem very long because the process was paused. That must not stop the notices.
const MAX_REST: Duration = Duration::from_secs(3);

/// The estimated cost of waking the threads for a slice, which counts as work.
const WAKE_UP: Duration = Duration::from_micros(20);

/// How many queries a pass copies in one critical section.
const QUERIES_PER_SECTION: usize = 64;

/// Stores the address of a listener, and replies. The reply tells a new listener to poll, because
/// the node has dropped any earlier notices for it.
pub(super) fn listen(outside: &mut Outside, open: &OpenRequest, inbox: &Inbox, listener: u64) {
    let (request, to, now) = (open.id, open.from, clock(inbox).now());
    let (is_new, warns) = open.link.enter(outside, "remember a listener", |state| {
        let is_new = (state.watches).listen(now, listener, Recipient { request, to });
        (is_new, state.watches.take_warning())
    });
    warn_if(warns, &open.link);
    let notice = if is_new {
        Notice::Missed
    } else {
        Notice::Changed(Vec::new())
    };
    open.reply(outside, outcome_of(&notice));
}

/// Answers the first polls of a batch, and remembers those whose answer is unchanged. The caller
/// has passed the read barrier.
pub(super) fn answer_polls(
    outside: &Outside,
    open: &OpenRequest,
    (inbox, reader): (Inbox, &Reader),
    (listener, polls): (u64, &[WatchPoll]),
) {
    let outside = &mut outside.again();
    let queries = polls.iter().map(|poll| (&poll.query, Some(poll.known)));
    let reply = batches::run_queries(&open.link, reader, queries);
    let now = clock(&inbox).now();
    let (starts, warns) = open.link.enter(outside, "remember watches", |state| {
        for (poll, outcome) in polls.iter().zip(reply.outcomes()) {
            if *outcome == CallOutcome::Unchanged {
                state.watches.add(now, listener, &poll.query, poll.known);
            }
        }
        (state.watches.start_passes(), state.watches.take_warning())
    });
    open.reply(outside, reply.finish());
    warn_if(warns, &open.link);
    if starts {
        let passes = Passes {
            link: open.link.clone(),
            reader: reader.clone(),
            checked: inbox.node().applied_index(outside),
            inbox,
            rest_end: Time::ZERO,
            are_idle: false,
            current: None,
        };
        passes.await_entries(outside);
    }
}

/// Watches use the node's clock, because the node ends the rests.
fn clock(inbox: &Inbox) -> &Clock {
    inbox.node().monitor().clock()
}

fn warn_if(is_due: bool, link: &Link) {
    if is_due {
        tracing::warn!(
            node = link.id.0,
            "clients watch more than {MAX_WATCHES} queries or {} MiB of queries on this node, so \
             further watches notice a change only at their next poll, within a second. Use fewer \
             or shorter queries, or share a client among the watches of a process",
            MAX_QUERY_BYTES >> 20
        );
    }
}

fn outcome_of(notice: &Notice) -> Outcome {
    Outcome::Value(biglock::codec::encode(notice).into())
}

/// The state of the passes. It moves from each callback to the next, so only one exists.
struct Passes {
    link: Arc<Link>,
    inbox: Inbox,
    reader: Reader,
    /// The applied index when the latest pass began. Any later entry needs another pass.
    checked: u64,
    rest_end: Time,
    /// Whether no change has been found since the start of the latest complete pass.
    are_idle: bool,
    current: Option<Pass>,
}

#[derive(Default)]
struct Pass {
    /// The query that ran last, and whether no other follows it.
    last: Option<Bytes>,
    has_run_all: bool,
    has_found_change: bool,
    unsent: VecDeque<(Recipient, Notice)>,
}

/// The passes end, because nothing is watched any more.
struct NoWatches;

impl Passes {
    fn await_entries(self, outside: &mut Outside) {
        let next = WaitCondition::Applied(self.checked.saturating_add(1));
        self.resume_when(outside, next, None);
    }

    fn rest(self, outside: &mut Outside) {
        let rest = self.rest_end.since(self.now());
        self.resume_when(outside, WaitCondition::Stop, Some(rest));
    }

    /// If the node stops first, the passes end. Its state may then be incomplete.
    fn resume_when(self, outside: &mut Outside, event: WaitCondition, timeout: Option<Duration>) {
        let inbox = self.inbox.clone();
        let resume = Responder::call(move |outside, seen: Seen| {
            if seen.is_ok() {
                self.run_slice(&mut outside.again());
            }
        });
        inbox.node().notify_when(outside, event, timeout, resume);
    }

    fn run_slice(mut self, outside: &mut Outside) {
        let begun = self.now();
        if begun < self.rest_end {
            return self.rest(outside);
        }
        let mut pass = self.current.take().unwrap_or_else(|| {
            self.checked = self.inbox.node().applied_index(outside);
            Pass::default()
        });
        while !pass.is_done() && self.now() < begun + SLICE {
            if pass.unsent.is_empty()
                && let Err(NoWatches) = self.run_queries(outside, &mut pass, begun + SLICE)
            {
                return;
            }
            // The first notice leaves even if the slice is over. After an expensive query, it would
            // otherwise wait for a long rest.
            if let Some((recipient, notice)) = pass.unsent.pop_front() {
                self.send(outside, recipient, &notice);
                // A notified client often answers with a command, as when a lock changes hands. The
                // remaining queries can see its effect if they run after the rest.
                if pass.unsent.is_empty() {
                    break;
                }
            }
        }
        // A manual clock may stand still, and then a rest would never end.
        let wake_up = WAKE_UP * u32::from(!clock(&self.inbox).is_manual());
        let now = self.now();
        self.are_idle &= !pass.has_found_change;
        let rest_per_work = if self.are_idle {
            IDLE_REST_PER_WORK
        } else {
            REST_PER_WORK
        };
        self.rest_end = now + MAX_REST.min((now.since(begun) + wake_up) * rest_per_work);
        if pass.is_done() {
            self.are_idle = !pass.has_found_change;
            self.await_entries(outside);
        } else {
            self.current = Some(pass);
            self.rest(outside);
        }
    }

    /// Runs the next queries, at least one, and queues the notices for those that have changed.
    fn run_queries(
        &self,
        outside: &mut Outside,
        pass: &mut Pass,
        until: Time,
    ) -> Result<(), NoWatches> {
        let now = self.now();
        let next = self.link.enter(outside, "take watched queries", |state| {
            (state.watches).queries_after(now, pass.last.as_ref(), QUERIES_PER_SECTION)
        });
        let next = next.ok_or(NoWatches)?;
        let (is_last, mut next) = (next.len() < QUERIES_PER_SECTION, next.into_iter());
        let mut changed = Vec::new();
        for (query, known) in next.by_ref() {
            // If the reader panics, the client's next poll gets the error.
            let answer = || outcomes::read(|| (self.reader)(&query)).ok();
            let is_known = |known| answer().is_some_and(|it| AnswerDigest::of_joined(&it) == known);
            if !known.is_some_and(is_known) {
                changed.push((query.clone(), QueryId::of(&query)));
            }
            pass.last = Some(query);
            if self.now() >= until {
                break;
            }
        }
        pass.has_run_all = is_last && next.len() == 0;
        if !changed.is_empty() {
            pass.has_found_change = true;
            let notices = (self.link).enter(outside, "forget changed watches", |state| {
                state.watches.take(&changed)
            });
            for (recipient, ids) in notices {
                let notice = |ids: &[QueryId]| (recipient, Notice::Changed(ids.into()));
                pass.unsent.extend(ids.chunks(MAX_NOTICED).map(notice));
            }
        }
        Ok(())
    }

    fn send(&self, outside: &mut Outside, Recipient { request, to }: Recipient, notice: &Notice) {
        let ((client, xid), outcome, link) = (request, outcome_of(notice), &self.link);
        let reply = ClientReply {
            client,
            xid,
            outcome,
        };
        let buffer = &mut [0; SAFE_DATAGRAM];
        let encoded = codec::encode_client_reply(buffer, link.cluster, link.id, &reply);
        // If the notice is lost, the client's next poll finds the change.
        let _ = link.send_reply(outside, encoded, to);
    }

    fn now(&self) -> Time {
        clock(&self.inbox).now()
    }
}

impl Pass {
    fn is_done(&self) -> bool {
        self.has_run_all && self.unsent.is_empty()
    }
}
