//! A user's call, and a queue of such calls with their deadlines.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use biglock::lock::{OneshotReceiver, Promise, catch_panic, promise};
use biglock::{NodeId, Outside, Time};
use bytes::Bytes;

use super::watches::Watching;
use crate::client::error::{ClientError, LastResponse};
use crate::codec::{AnswerDigest, BYTES_PER_CALL, MAX_BATCHED_CALL};

pub(crate) type CallResult = Result<Bytes, ClientError>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Command,
    Read,
    /// A read that is repeated until its answer differs from a known one.
    Watch,
}

/// A command's session and sequence number. It keeps both unless it is known never to have run.
#[derive(Clone, Copy)]
pub(crate) struct Number {
    pub(crate) session: u64,
    pub(crate) sequence: u64,
}

/// The nodes that a command was sent to, and that may have led when it arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recipients {
    None,
    One(NodeId),
    Several,
}

impl Recipients {
    pub(crate) fn add(&mut self, node: NodeId) {
        *self = match *self {
            Recipients::None => Recipients::One(node),
            Recipients::One(only) if only == node => *self,
            _ => Recipients::Several,
        };
    }
}

/// A command or query that has no result yet. It is in the queue or in one batch, or it rests.
pub(crate) struct UserCall {
    /// Counts the client's calls, in the order in which they began.
    pub(crate) id: u64,
    pub(crate) kind: Kind,
    pub(crate) payload: Bytes,
    /// Whether the call takes a lane for large calls. Its payload or its result is too large for a
    /// batch, or it is an inquiry or a command that waits for disk space.
    pub(crate) travels_alone: bool,
    pub(crate) timeout: Duration,
    pub(super) begun: Time,
    /// See [`Calls::place_start`].
    pub(super) place_start: Time,
    /// `Time::NEVER` while the call is queued and detached.
    pub(crate) deadline: Time,
    /// Whether the call was detached at its start. Nobody could retry it, so the time in the queue
    /// does not count against its timeout.
    pub(crate) is_detached: bool,
    pub(crate) number: Option<Number>,
    /// Whether this is a command that has been sent, in any request.
    pub(crate) may_have_run: bool,
    pub(crate) recipients: Recipients,
    /// Whether a copy of this command may be under way that no node is known to have refused.
    pub(crate) has_stray_attempt: bool,
    /// Whether this is a small command that was sent singly, and answered with `Busy`.
    pub(crate) was_busy: bool,
    /// Whether the command's session has ended, so that it only asks for its outcome.
    pub(crate) is_inquiry: bool,
    /// Set if the kind is `Watch`.
    watching: Option<Box<Watching>>,
    /// `None` once the caller has its result.
    result: Option<Promise<CallResult>>,
}

impl UserCall {
    pub(crate) fn new(
        kind: Kind,
        payload: Bytes,
        timeout: Duration,
    ) -> (UserCall, OneshotReceiver<CallResult>) {
        let (result, receiver) = promise();
        let call = UserCall {
            id: 0,
            kind,
            travels_alone: payload.len() > MAX_BATCHED_CALL,
            payload,
            timeout,
            begun: Time::ZERO,
            place_start: Time::ZERO,
            deadline: Time::ZERO,
            is_detached: false,
            number: None,
            may_have_run: false,
            recipients: Recipients::None,
            has_stray_attempt: false,
            was_busy: false,
            is_inquiry: false,
            watching: None,
            result: Some(result),
        };
        (call, receiver)
    }

    /// `timeout` applies to each poll. If no change is found, the result is the known answer.
    pub(crate) fn of_watch(
        query: Bytes,
        timeout: Duration,
        watching: Watching,
    ) -> (UserCall, OneshotReceiver<CallResult>) {
        let (mut call, receiver) = UserCall::new(Kind::Watch, query, timeout);
        call.watching = Some(Box::new(watching));
        (call, receiver)
    }

    /// Makes a command new again, because it has never run and its session has ended.
    pub(crate) fn restart(&mut self) {
        (self.number, self.recipients) = (None, Recipients::None);
        (
            self.may_have_run,
            self.has_stray_attempt,
            self.was_busy,
            self.is_inquiry,
        ) = Default::default();
        self.travels_alone = self.payload.len() > MAX_BATCHED_CALL;
    }

    pub(crate) fn watching(&self) -> &Watching {
        self.watching.as_ref().expect("the call is a watch's")
    }

    /// Whether the call's future has been dropped.
    pub(super) fn is_abandoned(&self) -> bool {
        self.result.as_ref().is_some_and(Promise::is_abandoned)
    }

    /// Whether the caller still waits for the result.
    pub(crate) fn is_awaited(&self) -> bool {
        self.is_open() && !self.is_abandoned()
    }

    /// Whether the call has no result yet.
    pub(crate) fn is_open(&self) -> bool {
        self.result.is_some()
    }

    /// Gives the caller its result. This runs a task's waker, whose panic must not cost the other
    /// calls of the batch their results.
    pub(crate) fn finish(&mut self, outside: &Outside, result: CallResult) {
        if let Some(promise) = self.result.take() {
            let _ = catch_panic(|| promise.fulfill(outside, result));
        }
    }

    pub(crate) fn timed_out(&self, heard: LastResponse) -> ClientError {
        ClientError::TimedOut {
            timeout: self.timeout,
            heard,
            may_have_run: self.may_have_run,
        }
    }

    /// The bytes that the call adds to a batch.
    pub(super) fn size(&self) -> usize {
        let digest = self.watching.as_ref().map(|_| size_of::<AnswerDigest>());
        self.payload.len() + BYTES_PER_CALL + digest.unwrap_or(0)
    }

    pub(super) fn place(&self) -> Place {
        match self.number {
            Some(_) => (None, self.id),
            None if self.kind == Kind::Watch => (Some(Time::ZERO), self.id),
            None => (Some(self.place_start + self.timeout), self.id),
        }
    }

    /// Whether this call is far more urgent than `other`, which began earlier. Calls with similar
    /// timeouts do not count, or a mix of timeouts would split every batch.
    pub(super) fn overtakes(&self, other: &UserCall) -> bool {
        self.id > other.id && self.timeout < other.timeout / 2
    }
}

/// A position in the queue. Commands that already have a number come first, because other commands
/// may have to wait for their results. The other calls are ordered by the ends of their timeouts,
/// even if they are detached, so one with a short timeout overtakes bulk work. The polls of watches
/// take turns instead.
pub(crate) type Place = (Option<Time>, u64);

/// Removing a dropped future's call from the list `in_order` moves at most half this many others.
const MAX_IN_ORDER: usize = 1024;

#[derive(Default)]
pub(super) struct Calls {
    /// Most calls arrive in the order of their places, which are also their deadlines. A plain list
    /// of those makes a busy client a tenth faster.
    in_order: VecDeque<UserCall>,
    /// All other calls.
    by_place: BTreeMap<Place, UserCall>,
    deadlines: BTreeSet<(Time, Place)>,
    /// The total [size](UserCall::size) of the calls.
    bytes: usize,
}

impl Calls {
    pub(super) fn len(&self) -> usize {
        self.in_order.len() + self.by_place.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn first(&self) -> Option<&UserCall> {
        let sorted = self.by_place.first_key_value().map(|(_, call)| call);
        (self.in_order.front().into_iter().chain(sorted)).min_by_key(|call| call.place())
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.first_to_expire().map_or(Time::NEVER, |(at, _)| at)
    }

    fn first_to_expire(&self) -> Option<(Time, Place)> {
        let listed = self.in_order.front().map(|it| (it.deadline, it.place()));
        listed
            .into_iter()
            .chain(self.deadlines.first().copied())
            .min()
    }

    /// The time from which the queue counts the timeout of a new call, to find its place.
    ///
    /// Detached calls never expire in the queue, so a long import can be overdue by any amount. A
    /// call that is far more urgent therefore counts from the same time as the first of them.
    pub(super) fn place_start(&self, call: &UserCall) -> Time {
        let endless = self.deadlines.range((Time::NEVER, (None, 0))..);
        let mut detached = endless.map(|(_, place)| &self.by_place[place]);
        // The first one may be urgent itself.
        let ends = [detached.next(), detached.next_back()];
        let is_overtaken = |it: &&UserCall| it.is_detached && call.overtakes(it);
        match ends {
            [Some(first), _] if ends.iter().flatten().any(is_overtaken) => first.place_start,
            _ => call.begun,
        }
    }

    pub(super) fn insert(&mut self, call: UserCall) {
        self.bytes += call.size();
        let place = call.place();
        if place.0 == Some(call.deadline)
            && !call.is_detached
            && self.in_order.len() < MAX_IN_ORDER
            && self.in_order.back().is_none_or(|last| last.place() < place)
        {
            return self.in_order.push_back(call);
        }
        self.deadlines.insert((call.deadline, place));
        self.by_place.insert(place, call);
    }

    pub(super) fn pop_first(&mut self) -> Option<UserCall> {
        self.take(self.first()?.place())
    }

    pub(super) fn pop_expired(&mut self, now: Time) -> Option<UserCall> {
        let (_, place) = self.first_to_expire().filter(|(at, _)| *at <= now)?;
        self.take(place)
    }

    /// Removes the call that was first queued at this place. It may have got a number since.
    pub(super) fn remove(&mut self, place @ (_, id): Place) -> Option<UserCall> {
        self.take(place).or_else(|| self.take((None, id)))
    }

    fn take(&mut self, place: Place) -> Option<UserCall> {
        let position = match self.in_order.front() {
            Some(first) if first.place() == place => Ok(0),
            _ => self.in_order.binary_search_by_key(&place, UserCall::place),
        };
        let call = match position {
            Ok(position) => self.in_order.remove(position),
            Err(_) => self.by_place.remove(&place),
        };
        Some(self.release(call?))
    }

    /// Makes `now` the deadline of the detached calls whose timeout is at most `longest`. Returns
    /// whether there are any.
    pub(super) fn expire_detached(&mut self, now: Time, longest: Duration) -> bool {
        let is_waiting =
            |_: &Place, call: &mut UserCall| call.is_detached && call.timeout <= longest;
        let detached = Vec::from_iter(self.by_place.extract_if(.., is_waiting));
        let has_any = !detached.is_empty();
        for (_, call) in detached {
            let mut call = self.release(call);
            call.deadline = now;
            self.insert(call);
        }
        has_any
    }

    fn release(&mut self, call: UserCall) -> UserCall {
        self.bytes -= call.size();
        self.deadlines.remove(&(call.deadline, call.place()));
        call
    }
}
