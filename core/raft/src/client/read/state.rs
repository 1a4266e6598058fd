//! The reads that wait: those of this node's callers, and at a leader those of all nodes.

use std::collections::BTreeMap;

use biglock_base::Time;

use crate::NodeId;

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

/// The latest read of each node. Its read index is valid for all earlier reads of that node.
type Readers = BTreeMap<NodeId, ReadId>;

/// Reads that are pending at the leader, including its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Reads {
    /// Reads that wait for the next round to begin.
    pub(super) new: Readers,
    /// Reads that wait for replies to a round. Only one such round is in progress, and reads that
    /// arrive in the meantime share the next one.
    pub(super) confirming: Option<ReadRound>,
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
pub(super) struct ReadRound {
    pub(super) round: u64,
    /// The commit index at the beginning of the round.
    pub(super) commit: u64,
    pub(super) readers: Readers,
}

/// Reads by callers of this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct OwnReads {
    /// The number of the next read.
    pub(super) next: u64,
    /// A lease answers no read with a lower number.
    pub(super) first_leased: u64,
    /// The pending reads, and when each is given up. All have the same timeout, so the first one
    /// expires first.
    pub(super) waiting: BTreeMap<ReadId, Time>,
    /// When to repeat the request to the leader. `None` if no request is unanswered. Reads that
    /// arrive while one is unanswered share the next request.
    pub(super) retry_at: Option<Time>,
    pub(super) answers: Vec<ReadAnswer>,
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
    pub(super) fn answer(&mut self, latest: ReadId, index: Option<u64>) -> bool {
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

    /// Whether a read is pending that a lease must not answer.
    pub(super) fn need_round(&self) -> bool {
        let first = self.waiting.first_key_value();
        first.is_some_and(|(id, _)| id.0 < self.first_leased)
    }

    pub(super) fn latest(&self) -> Option<ReadId> {
        self.waiting.last_key_value().map(|(&id, _)| id)
    }
}
