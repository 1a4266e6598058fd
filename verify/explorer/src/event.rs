//! The events that can happen in a state, and their outcome for one node.

use super::invariants::GOALS;
use super::machine::Machine;

/// The result of an event on one node.
pub struct Outcome {
    /// The node afterwards.
    pub next: u32,
    /// The messages that it sends.
    pub sent: Vec<u32>,
    /// The reads that it completes.
    pub answers: Vec<(u64, Option<u64>)>,
    /// The read that it starts.
    pub read: Option<u64>,
    /// The goals that it reaches: bit `n` for the n-th of [`GOALS`].
    pub reached: u64,
    /// Its critical sections.
    pub sections: Vec<u32>,
    /// The property that it breaks.
    pub broken: Option<String>,
}

/// An event on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Action {
    /// The node.
    pub node: u8,
    /// The event.
    pub event: Event,
}

/// An event. An [`Input`](super::machine::Input) with numbers in place of references.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// This message arrives. The flag is true if the node has had no recent contact with a leader.
    Receive(u32, bool),
    /// An election timeout passes.
    Campaign,
    /// The election thread counts the votes.
    Count,
    /// Heartbeats are due.
    Beat,
    /// Heartbeats are due, and the leader has waited too long for a majority or a transfer.
    GiveUp,
    /// A client proposes a command.
    Propose,
    /// The client of the session sends its request.
    Call,
    /// The current write becomes durable.
    Written,
    /// The node crashes and restarts. The flag is true if the current write is on the disk.
    Crash(bool),
    /// The node takes a snapshot.
    Snapshot,
    /// The node starts the n-th configured membership change. In configurations with production
    /// settings, values from 24 up stand for internal events, such as the end of a job.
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

/// An event that only a node with a [`Setup`](super::setup::Setup) has. [`Event`] is public and
/// exhaustive, so these use spare numbers of [`Event::Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Background {
    /// The apply thread finishes its job.
    Apply = 24,
    /// The snapshot thread finishes its job.
    Save,
    /// The transfer thread finishes its next job.
    Transfer,
    /// The clock advances to its next moment.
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
    /// The internal event that this one stands for on this node.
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

/// The bit of a goal.
///
/// # Panics
/// If the goal is not in [`GOALS`].
pub fn bit(goal: &str) -> u64 {
    let nth = GOALS.iter().position(|&known| known == goal);
    1 << nth.unwrap_or_else(|| panic!("\"{goal}\" is no goal"))
}
