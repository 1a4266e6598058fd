//! How far the members are behind their leader, for the guards of transfers and member changes.
//!
//! Each entry has the time at which it was appended, so the first one that a member lacks shows how
//! long the next commit would wait for that member.

use biglock_base::Time;

use crate::{LeaderState, NodeId, Payload, Raft, StepContext};

impl Raft {
    /// The index up to which the log of this leader is durable on a member, which may be itself.
    pub(crate) fn confirmed_by(&self, id: NodeId) -> u64 {
        if id == self.id() {
            self.durability.log
        } else {
            self.follower(id).map_or(0, |follower| follower.matched)
        }
    }

    /// The log time of the first entry of this term that a member has not confirmed. Zero if that
    /// entry has left the memory.
    fn first_unconfirmed(&self, leading: &LeaderState, id: NodeId) -> Option<Time> {
        let next = leading.noop_index.max(self.confirmed_by(id) + 1);
        let time = || self.log.get(next).map_or(Time::ZERO, |entry| entry.time);
        (next <= self.log.last().index).then(time)
    }

    /// Whether a member has confirmed all entries that this leader had appended at `time`.
    pub(crate) fn has_confirmed_until(&self, id: NodeId, time: Time) -> bool {
        self.role.leading().is_some_and(|leading| {
            let first = self.first_unconfirmed(leading, id);
            first.is_none_or(|first| first > leading.log_time_at(time))
        })
    }

    /// Whether a member has confirmed all entries of this leader that are older than the longest
    /// election timeout.
    #[doc(hidden)]
    pub fn keeps_up(&self, id: NodeId, now: Time) -> bool {
        self.role.leading().is_some_and(|leading| {
            let first = self.first_unconfirmed(leading, id);
            let timeout = self.settings.election_timeout_max;
            first.is_none_or(|first| leading.log_time_at(now) < first + timeout)
        })
    }

    /// Gives the members something to write before this voter loses its vote, unless an entry was
    /// appended since that was requested at `asked`. An idle cluster does not show a hung disk.
    #[doc(hidden)]
    pub fn probe_disks(&mut self, without: NodeId, asked: Time) {
        let Some(leading) = self.role.leading().filter(|it| it.transfer.is_none()) else {
            return;
        };
        let is_valid = self.members().votes(without) && self.members().voters().count() > 1;
        if is_valid && self.log.last_time() < leading.log_time_at(asked) {
            // With the time of the request, so that the guard waits for it.
            let (now, random) = (asked, 0);
            self.append_entry(StepContext { now, random }, Payload::Noop);
            self.send_entries();
        }
    }

    /// Gives the target of a transfer something to write. With a hung disk and the complete log, it
    /// would depose this leader and never win its election.
    #[doc(hidden)]
    pub fn probe_target(&mut self, at: StepContext, to: NodeId) {
        let is_free = self.role.leading().is_some_and(|it| it.transfer.is_none());
        let is_valid = to != self.id() && self.members().votes(to) && !self.is_leaving();
        if is_free && is_valid && self.replies(to, at.now) {
            // No proposal, which a full backlog would refuse.
            self.append_entry(at, Payload::Noop);
            self.send_entries();
        }
    }
}

impl LeaderState {
    /// The log time that an entry gets if it is appended at this time of the node.
    pub(crate) fn log_time_at(&self, time: Time) -> Time {
        let (log_time, begin) = self.log_clock;
        log_time + time.since(begin)
    }
}
