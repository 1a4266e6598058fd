//! Log replication (5.3) and commitment (5.4.2).
//!
//! This file has the leader's view of a follower: how far its log matches, and how entries are sent
//! to it.

mod commit;
mod follower;
mod heartbeat;
mod leader;
pub(crate) mod proposal;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use biglock_base::Time;

use crate::{Conflict, HeartbeatRound, Snapshot};

/// After this many heartbeats without a new confirmed entry, a long message may be lost.
const HEARTBEATS_UNTIL_LOST: u8 = 10;

/// The leader's view of another server (figure 2: nextIndex and matchIndex).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Progress {
    /// "Index of the next log entry to send" (figure 2).
    pub next: u64,
    /// "Index of highest log entry known to be replicated" (figure 2), durably.
    pub matched: u64,
    /// When its last reply arrived.
    pub heard: Time,
    /// The latest heartbeat round that it acknowledged.
    pub beat: HeartbeatRound,
    /// The highest commit index that the leader has sent to it.
    pub told: u64,
    /// How the leader sends to it.
    pub sending: ProgressState,
    /// What the transport may still be sending: the last entry of the latest
    /// [large message](crate::LongMessages), or of a message queued behind it. During a snapshot
    /// transfer, the heartbeat round of the latest chunk.
    pub long: u64,
    /// The number of heartbeats since then, or since the follower confirmed new entries.
    pub quiet: u8,
}

/// How a leader sends to a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ProgressState {
    /// The leader searches for the last index at which the logs match, with one message at a time.
    Probing {
        /// Whether a probe is unanswered.
        asked: bool,
    },
    /// The logs are known to match at some index, so the leader sends entries without waiting for
    /// replies.
    Streaming {
        /// The last index of each unanswered message with entries.
        in_flight: VecDeque<u64>,
    },
    /// The leader sends a snapshot, because its log no longer has the entries that the follower
    /// needs.
    Snapshot {
        /// The snapshot being sent. It is completed even if the leader takes a newer one.
        snapshot: Snapshot,
        /// The length of its data, if that is in the `SnapshotStore`.
        stored: Option<u64>,
        /// The number of bytes that the follower has received.
        acked: u64,
        /// The number of bytes sent. `None` before the first chunk.
        sent: Option<u64>,
        /// Whether the follower has received nothing new since the last heartbeat.
        silent: bool,
        /// The number of consecutive replies that confirmed nothing new, up to a small limit.
        repeated: u8,
    },
}

impl Progress {
    /// The initial state: "nextIndex initialized to leader last log index + 1, matchIndex to 0"
    /// (figure 2).
    pub(crate) fn new(next: u64, now: Time) -> Progress {
        Progress {
            next,
            matched: 0,
            heard: now,
            beat: HeartbeatRound::default(),
            told: 0,
            sending: ProgressState::Probing { asked: false },
            long: 0,
            quiet: 0,
        }
    }

    /// Records that the follower's log durably matches the leader's up to `index`.
    fn record_match(&mut self, index: u64) {
        let known = self.matched;
        self.matched = known.max(index);
        if index > known {
            self.quiet = 0;
        }
        match &mut self.sending {
            ProgressState::Streaming { in_flight } => {
                while in_flight.front().is_some_and(|&last| last <= index) {
                    in_flight.pop_front();
                }
            }
            // The match is lower than the probe because the rest is not durable yet. Another reply
            // follows.
            ProgressState::Probing { .. } if self.matched + 1 >= self.next => self.stream(),
            ProgressState::Probing { .. } => {}
            ProgressState::Snapshot { snapshot, .. } if self.matched >= snapshot.last.index => {
                self.long = 0;
                self.stream();
            }
            ProgressState::Snapshot { .. } => {}
        }
        self.next = self.next.max(self.matched + 1);
    }

    fn stream(&mut self) {
        self.sending = ProgressState::Streaming {
            in_flight: VecDeque::new(),
        };
    }

    /// Whether this heartbeat compares the last entry sent, so that the reply shows whether a
    /// message was lost. Usually it does. But it could overtake a long message, and would report it
    /// as lost.
    fn is_loss_check_due(&mut self) -> bool {
        let waits = self.matched < self.long && self.quiet < HEARTBEATS_UNTIL_LOST;
        self.quiet += u8::from(waits);
        !waits
    }

    /// Whether a conflict answers the latest message, and not an old one. A conflict within the
    /// known match is ignored: the follower has lost durable entries, and an immediate retry would
    /// repeat without end.
    fn expects(&self, conflict: Conflict) -> bool {
        match self.sending {
            _ if conflict.prev <= self.matched => false,
            ProgressState::Probing { .. } => conflict.prev == self.next - 1,
            ProgressState::Streaming { .. } => true,
            ProgressState::Snapshot { .. } => false,
        }
    }
}
