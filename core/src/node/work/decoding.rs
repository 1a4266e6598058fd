//! Lets `typed::apply` tell the node whether it could decode a command.
//!
//! The node calls the user's state machine, which in turn calls `typed::apply`. That interface
//! passes only bytes, so the node and `typed::apply` exchange everything else through thread-local
//! variables.

use std::cell::Cell;

use crate::codec::Malformed;

thread_local! {
    /// Set while a node calls its state machine with a command.
    static RUN: Cell<Option<Run>> = const { Cell::new(None) };
    static REPORT: Cell<Option<Decoding>> = const { Cell::new(None) };
}

/// The context that a node gives to `typed::apply`. A *run* lasts from the node's start to its
/// stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Run {
    /// A random ID, which differs between nodes and between restarts of the same node.
    pub(crate) number: u64,
    /// Whether the node keeps a record of successfully decoded commands. If so, `typed::apply` must
    /// report each command's [`Shape`], such as the enum variants that it uses.
    pub(crate) takes_notes: bool,
    /// Whether the current command decoded successfully before the node restarted.
    pub(crate) command_is_noted: bool,
}

impl Run {
    /// The context of the node that is applying a command on this thread. `None` if the state
    /// machine was called directly, without a node.
    pub(crate) fn current() -> Option<Run> {
        RUN.get()
    }

    /// Calls `apply` with this context set for the thread. Returns its result, and the decoding
    /// outcome if the state machine reported one.
    #[inline(always)]
    pub(super) fn apply<R>(self, apply: impl FnOnce() -> R) -> (R, Option<Decoding>) {
        RUN.set(Some(self));
        let result = apply();
        RUN.set(None);
        (result, REPORT.take())
    }

    /// Tells the node whether the current command decoded. If the state machine tries several
    /// command types, the first successful decoding is kept.
    pub(crate) fn report(self, decoding: Decoding) {
        let earlier = REPORT.take();
        let decoded = earlier.filter(|earlier| matches!(earlier, Decoding::Decoded(_)));
        REPORT.set(decoded.or(Some(decoding)));
    }
}

/// The outcome of a typed state machine's attempt to decode a command.
pub(crate) enum Decoding {
    Decoded(Shape),
    Skipped(Box<Skipped>),
}

/// Which parts of the command type, such as enum variants, one command uses. A change to the type
/// can only break the commands that use the changed part.
#[derive(Debug, Default)]
pub(crate) struct Shape {
    pub(crate) parts: Vec<Part>,
    /// The highest variant index that the command uses, in any of its enums.
    pub(crate) highest_variant: u32,
}

/// A part of a type that only some of its values use: an enum variant, or the contents of an
/// `Option` or a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Part {
    /// The field that contains the enum, option or list.
    pub(crate) field: Field,
    /// The enum's variant index, or 0 for the contents of an `Option` or a list.
    pub(crate) choice: u32,
}

/// Identifies a field of a struct or enum. It contains a memory address, so it is only meaningful
/// within one process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Field {
    /// Identifies the containing type by the address of its name string.
    pub(crate) owner: usize,
    pub(crate) variant: u32,
    pub(crate) position: u32,
}

/// A command that did not decode.
pub(crate) struct Skipped {
    pub(crate) type_name: &'static str,
    pub(crate) error: Malformed,
    /// Why decoding failed. The node uses this to decide whether the command type has changed. That
    /// question only arises for a command that was decoded successfully before a restart, so this
    /// is `None` for any other command.
    pub(crate) cause: Option<Misfit>,
    /// The reply that `typed::apply` gave for the skipped command. If the state machine returns a
    /// different reply, it has handled the command itself, so the command was not skipped.
    pub(crate) reply: &'static [u8],
}

/// Why a command's bytes could not be decoded as the command type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Misfit {
    /// The bytes do not match the type's fields.
    Layout,
    /// The bytes contain this variant index, which the enum does not have.
    UnknownVariant(u32),
    /// The type's own `Deserialize` code rejected the bytes, possibly because of an unknown
    /// variant.
    Refused,
}
