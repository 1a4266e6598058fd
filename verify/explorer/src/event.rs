//! The events that can happen in a state, and their outcome for one node.

use super::invariants::GOALS;
use super::machine::Machine;

/// The result of an event on one node.
pub struct Outcome {
    /// The interned ID of the node's state after the event.
    pub next: u32,
    /// The interned IDs of the messages that the node sent.
    pub sent: Vec<u32>,
    /// The reads that completed, as (read ID, read index). The index is `None` if the read failed.
    pub answers: Vec<(u64, Option<u64>)>,
    /// The ID of the read that the event started, if any.
    pub read: Option<u64>,
    /// The reachability goals that the event reached, with bit `n` for the n-th entry of [`GOALS`].
    pub reached: u64,
    /// The interned IDs of the critical sections that the node ran.
    pub sections: Vec<u32>,
    /// The property that the event violated, if any.
    pub broken: Option<String>,
}

/// An event on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Action {
    /// The index of the node, counted from 0.
    pub node: u8,
    /// The event.
    pub event: Event,
}

/// Something that can happen to a node. This is a compact form of [`Input`](super::machine::Input),
/// with numeric IDs in place of references.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The message with this interned ID arrives. If the flag is true, the message arrives so late
    /// that the node's last contact with a leader no longer counts as recent.
    Receive(u32, bool),
    /// The node's election timeout fires.
    Campaign,
    /// The election thread counts the votes.
    Count,
    /// Heartbeats are due.
    Beat,
    /// The leader's heartbeat timer fires after a long silence. The leader then abandons any
    /// leadership transfer, or steps down if check-quorum finds no majority.
    GiveUp,
    /// A client proposes a command.
    Propose,
    /// The client that has a session sends or retries its request.
    Call,
    /// The current write becomes durable.
    Written,
    /// The node crashes and restarts. The flag is true if the write in progress reached the disk.
    Crash(bool),
    /// The node takes a snapshot.
    Snapshot,
    /// The node starts the membership change with this index in `Order::changes`.
    ///
    /// In searches that model background threads, a value of 24 or more has a different meaning: it
    /// encodes a variant of the private `Background` enum, such as a thread finishing its job.
    Change(u8),
    /// The node starts a leadership transfer to the n-th node.
    Transfer(u8),
    /// A client reads.
    Read,
    /// The node retries its read requests.
    Retry,
    /// The failure detector wrongly tells a follower that its leader has exited.
    WrongReport,
}

/// An event of a node's background threads or environment. Only searches that run nodes as in
/// production (see [`Setup`](super::setup::Setup)) have these events. Adding variants to the public
/// [`Event`] would be a breaking change, so these events are encoded as unused values of
/// [`Event::Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Background {
    /// The apply thread finishes its job.
    Apply = 24,
    /// The snapshot thread finishes its job.
    Save,
    /// The thread that does the disk I/O for follower catch-up finishes one job: reading log
    /// entries, reading a snapshot chunk, or storing a snapshot chunk.
    Transfer,
    /// The node's clock advances to the next time in `Setup::moments`.
    Tick,
    /// The messages of another cluster arrive.
    Strays,
}

impl Background {
    pub(super) fn event(self) -> Event {
        Event::Change(self as u8)
    }

    pub(super) fn text(self) -> &'static str {
        match self {
            Background::Apply => "has applied entries or a snapshot",
            Background::Save => "has saved its snapshot",
            Background::Transfer => "has read or stored data of a transfer",
            Background::Tick => "its clock advances",
            Background::Strays => "messages of another cluster arrive",
        }
    }
}

impl Event {
    /// Decodes this event as a `Background` event. Returns `None` for an ordinary event, or if the
    /// node has no background threads.
    pub(super) fn background(self, machine: &Machine) -> Option<Background> {
        use Background::{Apply, Save, Strays, Tick, Transfer};
        machine.host()?;
        [Apply, Save, Transfer, Tick, Strays]
            .into_iter()
            .find(|background| background.event() == self)
    }

    pub(super) fn number(self) -> u32 {
        match self {
            Event::Receive(message, late) => 64 + 2 * message + u32::from(late),
            Event::Campaign => 0,
            Event::Count => 1,
            Event::Beat => 2,
            Event::GiveUp => 3,
            Event::Propose => 4,
            Event::Written => 5,
            Event::Crash(torn) => 6 + u32::from(torn),
            Event::Snapshot => 8,
            Event::Read => 9,
            Event::Retry => 10,
            Event::Call => 11,
            Event::WrongReport => 12,
            Event::Transfer(to) => 16 + u32::from(to),
            Event::Change(nth) => 32 + u32::from(nth),
        }
    }
}

/// Returns the bit mask that represents `goal` in a set of reachability goals.
///
/// # Panics
/// If the goal is not in [`GOALS`].
pub fn bit(goal: &str) -> u64 {
    let nth = GOALS.iter().position(|&known| known == goal);
    1 << nth.unwrap_or_else(|| panic!("\"{goal}\" is no goal"))
}
