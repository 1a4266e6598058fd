//! How a node checks commands before it appends them. The module `typed` implements the check.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;

use super::decoding::Timer;
use crate::lock::opaque_debug;
use crate::raft::Payload;

/// The command types of a state machine. A leader uses them to refuse a command that it cannot
/// decode. See [`StateMachine::command_check`](crate::StateMachine::command_check).
#[derive(Clone)]
pub struct CommandCheck {
    checker: Arc<dyn Checker>,
    /// The `growth_check` of a `Typed`. Its wrapper must forward `command_check`, but can forget
    /// the other methods.
    pub(crate) growth: Option<fn(&[u8]) -> bool>,
    /// Likewise, the `next_deadline` of a `Typed` at the time of the call.
    pub(crate) timer: Timer,
}

opaque_debug!(CommandCheck);

impl CommandCheck {
    pub(crate) fn new(checker: Arc<dyn Checker>) -> CommandCheck {
        CommandCheck {
            checker,
            growth: None,
            timer: Ok(None),
        }
    }
}

#[doc(hidden)]
impl Deref for CommandCheck {
    type Target = dyn Checker;

    fn deref(&self) -> &Self::Target {
        &*self.checker
    }
}

/// The steps of a [`CommandCheck`].
pub trait Checker: Send + Sync {
    /// The latest version of the service that this program has.
    fn latest(&self) -> u16;

    /// The command that starts a new cluster with the latest version, unless that is version 1.
    fn first_command(&self) -> Option<Bytes>;

    /// Marks the command in `payload` as accepted, or replaces it with a refusal. This runs the
    /// user's `Deserialize`, so call it without the lock.
    ///
    /// A refusal is an entry too, because it must pass through the client's session. An earlier
    /// attempt may have run under another leader, and a delayed duplicate may reach a later one.
    fn admit(&self, payload: &mut Payload);

    /// Adapts the result of `admit` to its `placement`, under the lock. `common` takes this
    /// program's oldest version, and returns the latest one that all members have. Returns false if
    /// the leader must not append the payload yet.
    fn place(
        &self,
        payload: &mut Payload,
        placement: Placement,
        common: &dyn Fn(u16) -> u16,
    ) -> bool;

    /// Whether a node with this program may stop at an entry, because a version that it has cannot
    /// decode a command that a leader has accepted for that version.
    fn stops_at(&self, payload: &Payload) -> bool;

    /// A command and its reply as JSON, for the report of a failed test.
    #[cfg(feature = "describe")]
    fn describe(&self, command: &[u8], reply: &[u8]) -> Option<String>;
}

/// Where in the log a leader's next entry will be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// The leader may append no command yet.
    Unknown,
    /// Before `StateVersion::SEALED`, where nodes run only commands without a seal.
    BeforeSeals,
    /// After it.
    AfterSeals,
}
