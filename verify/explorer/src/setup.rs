//! Configurations with nodes as they ship: with identities, snapshots in files, and threads that
//! work without the lock.

use std::time::Duration;

use biglock::Time;
use biglock::raft::{Settings, StorageId};

use super::Order;
use super::canonical_name::NOW;
use super::event::Event;

/// What such a configuration has in addition to its [`Order`]. Nodes are counted from 0.
#[derive(Clone, Copy)]
pub(super) struct Setup {
    /// The rest of the configuration. Its bounds count from the end of the opening.
    pub order: Order,
    /// One history, in parts, at whose end the search begins.
    pub opening: &'static [&'static [Move]],
    /// The nodes that take no step in the search.
    pub absent: &'static [u8],
    /// The nodes that may crash or take a snapshot.
    pub disturbed: &'static [u8],
    /// The nodes on which each piece of work without the lock ends in a step of its own.
    pub slow: &'static [u8],
    /// Whether applied entries leave the memory, and are read from the disk.
    pub log_on_disk: bool,
    /// The nodes with leases.
    pub leases: &'static [u8],
    /// The nodes whose timeouts are a third of the usual ones.
    pub short_timeouts: &'static [u8],
    /// The times that the common clock shows, in milliseconds. Empty if there is no clock.
    pub moments: &'static [u64],
    /// The number of the first node's data directory.
    pub first_folder: u64,
    /// Another cluster. The messages of the last part of its opening arrive in this one.
    pub neighbour: Option<&'static Order>,
}

/// A move of an opening.
#[derive(Clone, Copy)]
pub(super) enum Move {
    /// An event on a node, and all the work that it causes there.
    On(u8, Event),
    /// These nodes exchange messages until none is left. Other messages stay in transit.
    Exchange(&'static [u8]),
    /// The messages in transit are lost.
    Lose,
    /// The messages in transit do not arrive before the search.
    Delay,
}

impl Setup {
    pub fn has_clock(&self) -> bool {
        !self.moments.is_empty()
    }

    /// The time after so many ticks. A clock begins long after [`NOW`], when the nodes first start.
    pub fn time(&self, ticks: u8) -> Time {
        let moment = self.moments.get(usize::from(ticks));
        moment.map_or(NOW, |millis| NOW + Duration::from_millis(10_000 + millis))
    }

    pub fn folder(&self, nth: usize) -> StorageId {
        StorageId(self.first_folder + nth as u64)
    }

    /// Applies what differs from node to node.
    pub fn settle(&self, nth: u8, settings: &mut Settings) {
        if self.short_timeouts.contains(&nth) {
            settings.election_timeout_min /= 3;
            settings.election_timeout_max /= 3;
        }
        let longest = settings.election_timeout_min * 9 / 10;
        settings.lease = self.leases.contains(&nth).then_some(longest);
    }
}
