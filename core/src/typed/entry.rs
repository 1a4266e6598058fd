//! What a log entry means to a typed state machine, and [`apply`], which acts on that.

use std::any::type_name;

use bytes::Bytes;

use super::encoding::{Command, Status, encode_reply};
use super::limits::decode_limited;
use super::round_trip::Comparison;
use super::seal::{Kind, Sealed, decode};
use crate::Applied;
use crate::node::decoding::{Report, Rules, Run};

/// What a command means at its position in the log.
pub(super) enum Entry<'a> {
    /// A sealed command that must run.
    Sealed(Sealed<'a>),
    /// A command from before the switch to seals, which runs if it decodes.
    Plain,
    /// The change to the later version `to`, by a leader whose program began with `oldest`.
    Upgrade {
        to: u16,
        oldest: u16,
        comparison: Comparison,
    },
    /// Nothing runs, and the reply is this status.
    Done(Status),
}

impl Entry<'_> {
    /// Classifies `bytes` while `version` of the service is in force. The result depends only on
    /// the log, so all programs agree on it, whichever versions they have.
    #[inline]
    pub(super) fn of(version: u16, bytes: &[u8]) -> Entry<'_> {
        let rules = Run::current().map(|node| node.rules);
        let sealed = match (Sealed::of(bytes), rules) {
            (_, Some(Rules::Plain)) | (None, None) => return Entry::Plain,
            // No leader has checked this command, and no node has run it. A stored log can contain
            // it if a leader of 0.3.16 appended it after the switch to seals.
            (None, Some(_)) => return Entry::Done(Status::Skipped),
            (Some(sealed), _) => sealed,
        };
        let oldest = sealed.versions.oldest;
        match (sealed.kind, sealed.upgrade()) {
            (_, Some(to)) if to <= version => Entry::Done(Status::Upgraded),
            (Kind::Upgrade, Some(to)) => Entry::Upgrade {
                to,
                oldest,
                comparison: sealed.comparison(),
            },
            (kind, _) if kind.is_accepted() && sealed.versions.has(version) => {
                Entry::Sealed(sealed)
            }
            // Without a node there is no leader, as when a test calls the state machine.
            (Kind::Value, _) if rules.is_none() => Entry::Sealed(sealed),
            (Kind::AcceptedPlain | Kind::RefusedPlain, _) => Entry::Done(Status::Skipped),
            _ => Entry::Done(Status::Refused),
        }
    }
}

/// Decodes a command, passes it to `run`, and encodes the reply. Call it in
/// [`StateMachine::apply`](crate::StateMachine::apply), on the same thread, and return its result
/// unchanged.
///
/// The state machine must also implement [`command_check`](crate::StateMachine::command_check). Its
/// commands are then protected like those of [`Typed`](super::Typed), but it cannot change to
/// another [version](super#versions).
///
/// ```
/// use biglock::typed::{self, Command, CommandCheck};
/// use biglock::{Applied, Bytes, RestoreError, StateMachine};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Length(String);
///
/// impl Command for Length {
///     type Reply = usize;
/// }
///
/// struct Ruler;
///
/// impl StateMachine for Ruler {
///     fn command_check(&self) -> Option<CommandCheck> {
///         Some(CommandCheck::of::<Length>())
///     }
///
///     fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
///         typed::apply(at, command, |Length(text)| text.len())
///     }
///
///     // `snapshot` and `restore` follow.
/// #   fn snapshot(&mut self) -> Bytes { Bytes::new() }
/// #   fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> { Ok(()) }
/// }
///
/// # use biglock::{Config, LocalNetwork, MemoryStorage, Node};
/// # let (config, transport) = (Config::new(1, [1]), LocalNetwork::new().transport(1));
/// let node = Node::start(config, MemoryStorage::new(), transport, Ruler)?;
/// # node.wait_for_leader(std::time::Duration::from_secs(10))?;
/// assert_eq!(node.propose_typed(&Length("four".into()))?.wait()?, 4);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn apply<C: Command>(at: Applied, command: &[u8], run: impl FnOnce(C) -> C::Reply) -> Bytes {
    let version = Run::current().map_or(1, |node| node.version);
    apply_as(version, at, command, run)
}

/// Like [`apply`], while `version` of the service is in force.
pub(super) fn apply_as<C: Command>(
    version: u16,
    at: Applied,
    bytes: &[u8],
    run: impl FnOnce(C) -> C::Reply,
) -> Bytes {
    if stops_unchecked() {
        return Status::Refused.into();
    }
    match Entry::of(version, bytes) {
        Entry::Sealed(sealed) => match sealed.open(decode_limited::<C>) {
            Ok(command) => encode_reply(&run(command), sealed.kind != Kind::AcceptedPlain),
            Err(why) => stop(&format!(
                "the cluster has accepted a command of version {version} that is no `{}`: {why}. \
                 Start a program that reads it, and give changed types a new `State::VERSION`",
                type_name::<C>()
            )),
        },
        Entry::Plain => match decode::<C>(bytes) {
            Ok(command) => encode_reply(&run(command), false),
            Err(why) => skip(at, format!("it is no `{}` ({why})", type_name::<C>())),
        },
        Entry::Upgrade { to, .. } => stop(&format!(
            "the cluster changes to version {to} of the service here: start a program that has it"
        )),
        Entry::Done(status) => {
            if status != Status::Upgraded {
                Report::Refused.send();
            }
            status.into()
        }
    }
}

/// Skips a command from before the switch to seals that does not decode.
#[cold]
fn skip(at: Applied, why: String) -> Bytes {
    tracing::warn!(
        target: "biglock::typed",
        index = at.index,
        "skipped a command from before state version 5, because {why}. That is expected if the \
         leader refused the command. If this program has changed the type, start the former \
         program, and give the changed type a new `State::VERSION`"
    );
    Report::Skipped(why).send();
    Status::Skipped.into()
}

/// Stops the node. Nobody receives the returned reply.
#[cold]
pub(super) fn stop(why: &str) -> Bytes {
    Report::Fatal(format!("{why}. The log is intact")).send();
    Status::Refused.into()
}

/// Stops the node if its state machine has no `command_check`, and returns whether it did so.
pub(super) fn stops_unchecked() -> bool {
    let is_unchecked = Run::current().is_some_and(|node| node.rules == Rules::Unchecked);
    if is_unchecked {
        stop(&crate::StartError::UncheckedCommands.to_string());
    }
    is_unchecked
}

/// Whether a node is calling its state machine, at a position before the switch to seals.
pub(super) fn is_before_seals() -> bool {
    Run::current().is_some_and(|node| node.rules == Rules::Plain)
}
