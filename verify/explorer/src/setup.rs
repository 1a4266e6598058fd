//! Describes configurations whose nodes run as in production: with data directory identities,
//! snapshot files, and background threads that work outside the lock.

use std::time::Duration;

use biglock::Time;
use biglock::raft::{Settings, StorageId};

use super::Order;
use super::canonical_name::NOW;
use super::event::Event;

/// A search configuration ([`Order`]) with the extra settings for running nodes as in production.
/// The fields refer to nodes by index, counted from 0.
#[derive(Clone, Copy)]
pub(super) struct Setup {
    /// The base configuration. Its event limits apply only to the search, not to the `opening`
    /// script.
    pub order: Order,
    /// A script, made of reusable parts, that leads to the state from which the search starts.
    pub opening: &'static [&'static [Move]],
    /// The nodes that take no step in the search.
    pub absent: &'static [u8],
    /// The nodes that may crash or take a snapshot.
    pub disturbed: &'static [u8],
    /// The nodes with slow background work. On these nodes, a job such as a disk write completes in
    /// a separate step, so other events can happen while the job is in progress.
    pub slow: &'static [u8],
    /// Whether applied entries are evicted from memory, and must be read back from disk.
    pub log_on_disk: bool,
    /// The nodes that have leases enabled.
    pub leases: &'static [u8],
    /// The nodes whose timeouts are a third of the usual ones.
    pub short_timeouts: &'static [u8],
    /// The times that the nodes' shared clock steps through, as offsets in milliseconds. If the
    /// list is empty, the clock does not advance.
    pub moments: &'static [u64],
    /// The ID of node 0's data directory. The directory of node `n` gets this ID plus `n`.
    pub first_dir: u64,
    /// A second cluster, whose messages are misdelivered to the cluster under test. Only the
    /// messages from the last part of the second cluster's `opening` script are used.
    pub neighbour: Option<&'static Order>,
}

/// One instruction of the script that runs before the search.
#[derive(Clone, Copy)]
pub(super) enum Move {
    /// Runs an event on the node with this index, and then completes the node's pending work, such
    /// as disk writes.
    On(u8, Event),
    /// Delivers the messages addressed to the listed nodes, including newly sent messages, until
    /// none is left. Messages to other nodes stay in transit.
    Exchange(&'static [u8]),
    /// The messages in transit are lost.
    Lose,
    /// The messages in transit are held back until the script ends and the search begins.
    Delay,
}

impl Setup {
    pub fn has_clock(&self) -> bool {
        !self.moments.is_empty()
    }

    /// The time after `ticks` clock ticks: [`NOW`] plus ten seconds plus `moments[ticks]`
    /// milliseconds. If `moments` is empty, the time is always `NOW`, when the nodes start.
    pub fn time(&self, ticks: u8) -> Time {
        let moment = self.moments.get(usize::from(ticks));
        moment.map_or(NOW, |millis| NOW + Duration::from_millis(10_000 + millis))
    }

    pub fn folder(&self, nth: usize) -> StorageId {
        StorageId(self.first_dir + nth as u64)
    }

    /// Applies the `nth` node's own election timeouts and lease to `settings`.
    pub fn settle(&self, nth: u8, settings: &mut Settings) {
        if self.short_timeouts.contains(&nth) {
            settings.election_timeout_min /= 3;
            settings.election_timeout_max /= 3;
        }
        let longest = settings.election_timeout_min * 9 / 10;
        settings.lease = self.leases.contains(&nth).then_some(longest);
    }
}
