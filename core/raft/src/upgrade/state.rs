//! What a node knows about the releases of the other members.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Message, NodeId, Term};

/// The number of the read index request that asks for the latest version that the receiver knows.
pub(crate) const VERSION: u64 = u64::MAX;

/// The number of the read index request that asks the receiver to introduce itself.
pub(crate) const IDENTITY: u64 = u64::MAX - 1;

/// A member that is asked this often and does not answer is down.
const MAX_ASKED: u8 = 10;

/// What a leader asks all members before it uses a feature.
#[derive(Clone, Copy, Debug)]
#[repr(u64)]
pub(crate) enum Question {
    Version = VERSION,
    Identity = IDENTITY,
}

/// The state of a node in a cluster whose members may run different releases.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Upgrades {
    /// The latest reply without an address of each node that has not answered its probe.
    pub(super) held: BTreeMap<NodeId, Message>,
    /// The nodes of an earlier release, and the term in which a probe showed that.
    pub(super) earlier_release: BTreeMap<NodeId, Term>,
    /// The limits of the transport for messages that release 0.1.0 could not receive.
    pub(super) long_messages: Option<LongMessages>,
}

impl Upgrades {
    /// The limits for long messages, if all members receive them.
    pub(crate) fn limits_in_force(&self) -> Option<LongMessages> {
        self.long_messages.filter(|long| long.in_force)
    }

    /// Records that this node addresses its replies, so it runs no earlier release.
    pub(crate) fn record_addressed_reply(&mut self, from: NodeId) {
        self.held.remove(&from);
        self.earlier_release.remove(&from);
    }
}

/// The limits for messages that a node of release 0.1.0 could not receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LongMessages {
    /// The maximum size of the entries, or of the snapshot data, in one message, in bytes. A
    /// message with a single entry may be longer.
    pub max_payload: usize,
    /// The maximum length of a command, in bytes.
    pub max_command: usize,
    /// Whether all members know these limits.
    pub(super) in_force: bool,
}

impl LongMessages {
    /// Limits that are not in force yet.
    pub fn new(max_payload: usize, max_command: usize) -> LongMessages {
        LongMessages {
            max_payload,
            max_command,
            in_force: false,
        }
    }
}

/// How far a leader is with raising the version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Negotiation {
    /// The nodes that know the latest version.
    pub(super) ready: BTreeSet<NodeId>,
    /// Whether a member has answered that it does not know it.
    pub(super) refused: bool,
    /// How often the members were asked, up to [`MAX_ASKED`].
    asked: u8,
    /// Whether the entry is in the log.
    pub(super) proposed: bool,
}

impl Negotiation {
    /// Records that the members are asked once more.
    pub(super) fn count_question(&mut self) {
        self.asked = MAX_ASKED.min(self.asked + 1);
    }

    /// Whether the version stays for now, because a member does not know it or is down.
    pub(super) fn is_stalled(&self) -> bool {
        !self.proposed && (self.refused || self.asked >= MAX_ASKED)
    }
}
