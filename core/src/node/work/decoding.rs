//! How a node learns whether its state machine has decoded a command.
//!
//! A user's state machine stands between the node and `typed::apply`, and passes on only bytes. So
//! the two exchange the rest in values of their thread.

use std::cell::Cell;

use crate::codec::Malformed;

thread_local! {
    /// Set while a node calls its state machine with a command.
    static RUN: Cell<Option<Run>> = const { Cell::new(None) };
    static REPORT: Cell<Option<Decoding>> = const { Cell::new(None) };
}

/// A node, from its start to its stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Run {
    /// Random, so it distinguishes this run from all others.
    pub(crate) number: u64,
    /// Whether the node needs the [`Shape`] of each command.
    pub(crate) takes_notes: bool,
    /// Whether the current command has decoded in an earlier run.
    pub(crate) command_is_noted: bool,
}

impl Run {
    /// The run for which this thread applies a command. `None` in a direct call of a state machine.
    pub(crate) fn current() -> Option<Run> {
        RUN.get()
    }

    /// Applies one command. Returns the result, and what the state machine has reported.
    pub(super) fn apply<R>(self, apply: impl FnOnce() -> R) -> (R, Option<Decoding>) {
        RUN.set(Some(self));
        let result = apply();
        RUN.set(None);
        (result, REPORT.take())
    }

    /// Reports to the node. If a state machine tries several types, the first that fits counts.
    pub(crate) fn report(self, decoding: Decoding) {
        let earlier = REPORT.take();
        let decoded = earlier.filter(|earlier| matches!(earlier, Decoding::Decoded(_)));
        REPORT.set(decoded.or(Some(decoding)));
    }
}

/// What a typed state machine has made of a command.
pub(crate) enum Decoding {
    Decoded(Shape),
    Skipped(Box<Skipped>),
}

/// The parts of its type that a command uses. A change of the type can affect only the commands
/// that use the changed part.
#[derive(Debug, Default)]
pub(crate) struct Shape {
    pub(crate) parts: Vec<Part>,
    /// The highest number of a variant, in any enum of the command.
    pub(crate) highest_variant: u32,
}

/// A part of a type that only some values have: a variant, or the content of an option or a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Part {
    /// The field that contains the enum, option or list.
    pub(crate) field: Field,
    /// The number of the variant, or 0 for content.
    pub(crate) choice: u32,
}

/// A field of a type. The value has a meaning only within one process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Field {
    /// The address of the name of the type.
    pub(crate) owner: usize,
    pub(crate) variant: u32,
    pub(crate) position: u32,
}

/// A command that did not decode.
pub(crate) struct Skipped {
    pub(crate) type_name: &'static str,
    pub(crate) error: Malformed,
    /// Only for a noted command, because the node may skip any other.
    pub(crate) cause: Option<Misfit>,
    /// The reply for it. A state machine that returns another one has handled the command itself.
    pub(crate) reply: &'static [u8],
}

/// Why bytes are no value of a type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Misfit {
    /// They do not fit its fields.
    Layout,
    /// They have this number in the place of a variant.
    UnknownVariant(u32),
    /// The type's own `Deserialize` refuses them. That may mean an unknown variant, too.
    Refused,
}
