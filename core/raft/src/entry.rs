//! Log entries and their positions.

use biglock_base::Time;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Members, Registry, SessionRequest, StateVersion, Term};

/// The position of an entry in the log: its term and index. `Position::default()` is the position
/// before the first entry.
///
/// Positions are ordered as in section 5.4.1: a log is *more up to date* than another if its last
/// entry has a later term, or the same term and a higher index.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Position {
    /// The entry's term. This field comes first, so that the derived ordering compares terms before
    /// indexes.
    pub term: Term,
    /// The index. The first entry has index 1.
    pub index: u64,
}

/// A log entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The term of the leader that created this entry.
    pub term: Term,
    /// The entry's timestamp, in *log time*: a clock that advances with the current leader's clock,
    /// and never goes backwards along the log (dissertation, 6.3).
    pub time: Time,
    /// The command or other content of the entry.
    pub payload: Payload,
}

/// The content of an entry.
///
/// This enum will never gain variants, so an exhaustive `match` keeps compiling. The protocol
/// evolves through [state versions](StateVersion#how-the-protocol-grows).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Payload {
    /// Nothing: "each leader commits a blank no-op entry at the start of its term" (section 8).
    Noop,
    /// A command for the state machine.
    Command(#[serde(deserialize_with = "biglock_base::codec::read_bytes")] Bytes),
    /// A command in a client session, which runs at most once (section 8; dissertation, 6.3). It is
    /// boxed because every entry takes as much memory as the largest variant.
    Session(Box<SessionRequest>),
    /// The members of the cluster from this entry on (dissertation, 4.1).
    Members(Members),
    /// The state version that applies from this entry on.
    StateVersion(StateVersion),
    /// The identity of the cluster from this entry on.
    Registry(Box<Registry>),
}

// Keep `Entry` small, because writing entries to memory is a large part of the cost of a command.
const _: () = assert!(size_of::<Entry>() <= 56);

impl Entry {
    /// The maximum encoded size of an entry without its payload, in bytes.
    pub const OVERHEAD: usize = 32;

    /// The maximum encoded size of this entry, in bytes.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn size(&self) -> usize {
        Entry::OVERHEAD + self.payload.size()
    }

    /// The commands in `entries` that are so large that an encoding should not copy them.
    #[doc(hidden)]
    pub fn large_commands(entries: &[Entry]) -> Vec<Bytes> {
        let large = entries
            .iter()
            .filter(|it| it.payload.command_len() >= 32 << 10);
        let commands = large.filter_map(|entry| match &entry.payload {
            Payload::Command(command) => Some(command),
            Payload::Session(call) if let SessionRequest::Call { command, .. } = &**call => {
                Some(command)
            }
            _ => None,
        });
        commands.cloned().collect()
    }
}

impl Payload {
    /// Whether this takes effect as soon as it is appended, as the members and the registry do. The
    /// protocol looks at no other payload until it is applied.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(crate) fn is_setting(&self) -> bool {
        // There is no wildcard, so that a new kind of payload must be classified here.
        match self {
            Payload::Members(_) | Payload::Registry(_) => true,
            Payload::Noop
            | Payload::Command(_)
            | Payload::Session(_)
            | Payload::StateVersion(_) => false,
        }
    }

    /// The length of the command, in bytes. Zero if there is none.
    pub fn command_len(&self) -> usize {
        match self {
            Payload::Command(command) => command.len(),
            Payload::Session(request) => request.command_len(),
            Payload::Noop
            | Payload::Members(_)
            | Payload::StateVersion(_)
            | Payload::Registry(_) => 0,
        }
    }

    /// The maximum encoded size in addition to [`Entry::OVERHEAD`], in bytes.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn size(&self) -> usize {
        match self {
            Payload::Noop => 0,
            Payload::Command(command) => command.len(),
            Payload::Session(request) => request.size(),
            Payload::Members(members) => members.size(),
            Payload::StateVersion(_) => 1,
            Payload::Registry(registry) => 16 + 17 * registry.folders.len(),
        }
    }
}
