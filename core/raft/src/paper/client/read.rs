//! Linearizable reads without log entries (section 8; dissertation, 6.4): by read index, or by
//! lease if clocks are reliable.
//!
//! Each read gets a read index. A state that includes all entries up to it is recent enough. The
//! leader uses its commit index, after it has committed an entry of its own term. It must then
//! confirm that it still leads, by a heartbeat round that begins after the read. Round numbers are
//! unique within a term, so a late reply to an earlier round does not confirm a later read.

use std::collections::BTreeMap;

use biglock_base::Time;
use thiserror::Error;

use crate::extensions::events;
use crate::{Body, NodeId, Progress, ProgressState, Raft, Role, StepContext};

/// Identifies a read by a caller of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// The result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadAnswer {
    /// The read.
    pub id: ReadId,
    /// The index that the state machine must have applied. `None` if no leader answered in time.
    pub index: Option<u64>,
}

/// Why a read was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ReadRefused {
    /// Too many reads are pending.
    #[error("too many reads are waiting")]
    Busy,
}

/// The latest read of each node. Its read index is valid for all earlier reads of that node.
type Readers = BTreeMap<NodeId, ReadId>;

/// Reads that are pending at the leader, including its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Reads {
    /// Reads that wait for the next round to begin.
    pub(crate) new: Readers,
    /// Reads that wait for replies to a round. Only one such round is in progress, and reads that
    /// arrive in the meantime share the next one.
    confirming: Option<ReadRound>,
}

impl Reads {
    pub(crate) fn is_empty(&self) -> bool {
        self.new.is_empty() && self.confirming.is_none()
    }

    /// Adds a request of a follower. A repeated request changes nothing if its reads already wait
    /// for a round.
    pub(crate) fn add(&mut self, reader: NodeId, latest: ReadId, room: usize) {
        let confirming = self.confirming.as_ref();
        let waits = confirming.and_then(|confirming| confirming.readers.get(&reader));
        if waits.is_none_or(|&waits| waits < latest) {
            let full = self.new.len() >= room;
            match self.new.get_mut(&reader) {
                Some(known) => *known = latest.max(*known),
                None if full => {}
                None => drop(self.new.insert(reader, latest)),
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ReadRound {
    pub(crate) round: u64,
    /// The commit index at the beginning of the round.
    pub(crate) commit: u64,
    readers: Readers,
}

/// Reads by callers of this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct OwnReads {
    /// The number of the next read.
    pub(crate) next: u64,
    /// The pending reads, and when each is given up. All have the same timeout, so the first one
    /// expires first.
    pub(crate) waiting: BTreeMap<ReadId, Time>,
    /// When to repeat the request to the leader. `None` if no request is unanswered. Reads that
    /// arrive while one is unanswered share the next request.
    retry_at: Option<Time>,
    answers: Vec<ReadAnswer>,
}

impl OwnReads {
    /// Read numbers begin at a random value, so that a reply to an earlier run of this node matches
    /// no new read.
    pub(crate) fn starting_at(random: u64) -> OwnReads {
        OwnReads {
            // Halving the value leaves room, so that the numbers never overflow.
            next: random >> 1,
            ..OwnReads::default()
        }
    }

    /// Completes all reads up to `latest`. Returns false if none of them was pending.
    fn answer(&mut self, latest: ReadId, index: Option<u64>) -> bool {
        // A higher number belongs to an earlier run of this node. A lower one matches no pending
        // read.
        if latest.0 >= self.next {
            return false;
        }
        let later = self.waiting.split_off(&ReadId(latest.0 + 1));
        let answered = std::mem::replace(&mut self.waiting, later);
        let answers = answered.keys().map(|&id| ReadAnswer { id, index });
        self.answers.extend(answers);
        if self.waiting.is_empty() {
            self.retry_at = None;
        }
        !answered.is_empty()
    }

    pub(crate) fn latest(&self) -> Option<ReadId> {
        self.waiting.last_key_value().map(|(&id, _)| id)
    }
}

impl Raft {
    /// Starts a read. [`take_reads`](Raft::take_reads) returns the result, possibly at once.
    ///
    /// # Errors
    /// If too many reads are pending.
    pub fn read(&mut self, at: StepContext) -> Result<ReadId, ReadRefused> {
        if self.own_reads.waiting.len() >= self.settings.max_reads {
            return Err(ReadRefused::Busy);
        }
        let id = ReadId(self.own_reads.next);
        self.own_reads.next += 1;
        let until = at.now + self.settings.operation_timeout();
        self.own_reads.waiting.insert(id, until);
        if self.role.leading().is_some() || self.own_reads.retry_at.is_none() {
            self.request_read_index(at);
        }
        Ok(id)
    }

    /// Sets the number of the first read. Call it before any read. A reply to an earlier run of
    /// this node must match no new read, so `random` must differ in each run, even if the seed is
    /// the same.
    #[doc(hidden)]
    pub fn number_reads_from(&mut self, random: u64) {
        self.own_reads = OwnReads::starting_at(random);
    }

    /// Returns the completed reads.
    pub fn take_reads(&mut self) -> Vec<ReadAnswer> {
        std::mem::take(&mut self.own_reads.answers)
    }

    /// When [`retry`](Raft::retry) next needs to be called.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn retry_due(&self) -> Option<Time> {
        let Some((_, &first)) = self.own_reads.waiting.first_key_value() else {
            return self.leader_expires();
        };
        let all = [Some(first), self.own_reads.retry_at, self.leader_expires()];
        all.into_iter().flatten().min()
    }

    /// Fails expired reads, gives up on a silent leader, and resends the request for the remaining
    /// reads if a retry is due.
    pub fn retry(&mut self, at: StepContext) {
        if self.leader_expires().is_some_and(|time| time <= at.now) {
            self.become_follower(at, None);
        }
        self.give_up_reads(at);
        if self.own_reads.retry_at.is_some_and(|again| again <= at.now) {
            self.request_read_index(at);
        }
    }

    /// Requests a read index for all pending reads. The request names the latest one, whose read
    /// index is valid for all.
    pub(crate) fn request_read_index(&mut self, at: StepContext) {
        let Some(read) = self.own_reads.latest() else {
            return;
        };
        let me = self.id();
        if let Role::Leader(leading) = &mut self.role {
            self.own_reads.retry_at = Some(Time::NEVER);
            leading.now = at.now;
            leading.reads.new.insert(me, read);
            return self.advance_reads(at);
        }
        self.own_reads.retry_at = Some(at.now + self.settings.heartbeat);
        if let Some(leader) = self.leader() {
            self.send(leader, Body::ReadIndex { read: read.0 });
        }
    }

    /// Gives up expired reads: there is no leader, or it is unreachable.
    pub(crate) fn give_up_reads(&mut self, at: StepContext) {
        let waiting = self.own_reads.waiting.iter();
        let late = waiting.take_while(|(_, until)| **until <= at.now);
        if let Some((&latest, _)) = late.last() {
            self.own_reads.answer(latest, None);
        }
    }

    /// Handles a node's request for the index that it must apply before a read.
    pub(crate) fn on_read_index(&mut self, at: StepContext, from: NodeId, read: u64) {
        let room = self.settings.max_reads;
        let Role::Leader(leading) = &mut self.role else {
            return self.send(from, Body::ReadIndexReply { read, index: None });
        };
        leading.now = at.now;
        leading.reads.add(from, ReadId(read), room);
        self.advance_reads(at);
    }

    /// Handles the leader's reply to that request.
    pub(crate) fn on_read_index_reply(
        &mut self,
        at: StepContext,
        from: NodeId,
        read: u64,
        index: Option<u64>,
    ) {
        // A node that does not lead returns no index. The request is repeated later.
        if self.leader() == Some(from)
            && index.is_some()
            && self.own_reads.answer(ReadId(read), index)
        {
            // Request an index for the reads that arrived in the meantime.
            self.request_read_index(at);
        }
    }

    /// Answers the reads whose round a majority has answered, and starts a round for waiting reads.
    pub(crate) fn advance_reads(&mut self, at: StepContext) {
        while let Some(leading) = self.role.leading()
            && !leading.reads.is_empty()
        {
            let commit = self.commit;
            let round = leading.round;
            let proved = self.reached_by_majority(leading, round, |follower| follower.beat.round);
            let leased = events::lease_answers_reads(self, leading, at.now);
            // "If the leader has not yet marked an entry from its current term committed, it waits
            // until it has done so": only then does it know the latest committed entries
            // (dissertation, 6.4).
            let knows = commit >= leading.noop_index;
            let Role::Leader(leading) = &mut self.role else {
                return;
            };
            let reads = &mut leading.reads;
            let mut ready = Vec::new();
            let answered = |confirming: &mut ReadRound| Some(confirming.round) <= proved;
            if let Some(confirming) = reads.confirming.take_if(answered) {
                ready.push((confirming.commit, confirming.readers));
            }
            if leased && knows {
                let confirming = reads.confirming.take().map(|confirming| confirming.readers);
                let new = std::mem::take(&mut reads.new);
                ready.extend(confirming.into_iter().chain([new]).map(|all| (commit, all)));
            }
            let begin = knows && reads.confirming.is_none() && !reads.new.is_empty();
            if begin {
                reads.confirming = Some(ReadRound {
                    round: leading.round + 1,
                    commit,
                    readers: std::mem::take(&mut reads.new),
                });
            }
            let done = ready.is_empty();
            for (index, readers) in ready {
                for (reader, latest) in readers {
                    self.answer_reads(reader, latest, index);
                }
            }
            if begin {
                self.send_heartbeats(at);
            } else if done {
                return;
            }
        }
    }

    fn answer_reads(&mut self, reader: NodeId, latest: ReadId, index: u64) {
        if reader == self.id() {
            self.own_reads.answer(latest, Some(index));
            return;
        }
        let (read, index) = (latest.0, Some(index));
        self.send(reader, Body::ReadIndexReply { read, index });
        // The reader can serve its reads only when it knows that the index is committed.
        let lags = |f: &Progress| {
            f.told < self.commit && matches!(f.sending, ProgressState::Streaming { .. })
        };
        if self.follower(reader).is_some_and(lags) {
            self.send_heartbeat(reader);
        }
    }

    /// Schedules a request to the next leader for the pending reads of this node's callers. Other
    /// nodes repeat their own requests.
    pub(crate) fn reschedule_reads(&mut self, at: StepContext) {
        let again = at.now + self.settings.heartbeat;
        self.own_reads.retry_at = self.own_reads.latest().map(|_| again);
    }
}
