//! The encoding of typed commands and replies.
//!
//! A command is encoded with `codec`, without a header. A reply starts with a status byte, followed
//! by the encoded value if there is one.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::shape::shape_of;
use super::{catch_all, shift};
use crate::codec::{self, Malformed};
use crate::node::decoding::{Decoding, Misfit, Run, Skipped};
use crate::{Applied, ProposeError, Undecided};

const REPLIED: u8 = 0;
const SKIPPED: u8 = 1;
/// The command ran, but its reply could not be encoded. The error message follows this status byte.
const UNENCODABLE_REPLY: u8 = 2;

/// The decoder's size limit in bytes, which stops a bogus string length from causing a huge
/// allocation. It is lifted for inputs larger than half of the limit.
const MAX_CLAIM: usize = 256 << 20;

/// A command, and the type of its reply.
///
/// Limit the depth of a recursive command, even from a trusted caller. A deeply nested value can
/// pass [`encode`] on the caller's stack, and then overflow the smaller stack of the apply thread,
/// which aborts every node, also after a restart.
pub trait Command: Serialize + DeserializeOwned {
    /// The state machine's reply to this command.
    type Reply: Serialize + DeserializeOwned;
}

/// Why a typed command or query failed.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum TypedError {
    /// The command cannot be encoded, or does not decode correctly. It was not proposed.
    #[error(
        "the command does not survive encoding: {0} (its type must not use serde's flatten, \
         untagged, tag or skip_serializing_if, skip a variant before others, or contain a JSON \
         value)"
    )]
    Unencodable(String),
    /// The command was not proposed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The command was proposed, but ended without a reply.
    #[error(transparent)]
    Undecided(#[from] Undecided),
    /// The state machine could not decode the command, and skipped it. **It may still run after an
    /// upgrade:** it stays in the log, and a version that can decode it applies it when it replays
    /// the log. Check the state before you retry it.
    #[error(
        "the state machine could not decode the command, and skipped it (use the command type of \
         the program that the nodes run; the command stays in the log and may run once they are \
         upgraded, so check the state before you retry it)"
    )]
    Undecodable,
    /// **The command was run**, but its reply could not be encoded or decoded.
    #[error("the command was run, but its reply is unreadable: {0} (check the type of the reply)")]
    UnreadableReply(String),
    /// The session has ended. The command **may have run** before that.
    #[error("the session has ended, and the command may have run before (check the state)")]
    SessionExpired,
    /// **The command was run** earlier. Its reply was dropped, because the client had acknowledged
    /// it.
    #[error(
        "the command was run earlier, and its reply was dropped (use the next sequence number)"
    )]
    Forgotten,
    /// A query or its answer could not be encoded or decoded.
    #[error(
        "the query has no answer: {0} (use the state type of the program that the nodes run, \
         within the limits of the encoding in `biglock::typed`)"
    )]
    Unanswered(String),
}

/// Encodes a command, for use with a session or a client.
///
/// # Errors
/// [`TypedError::Unencodable`] if a node would be unable to decode the result, or would decode
/// another variant because of a [skipped one](super#the-encoding).
pub fn encode<C: Command>(command: &C) -> Result<Bytes, TypedError> {
    encode_checked::<C>(command).map_err(TypedError::Unencodable)
}

/// Encodes a command or a state, and checks that it decodes as a `T` without a shifted variant.
pub(super) fn encode_checked<T>(value: &impl Serialize) -> Result<Bytes, String>
where
    T: Serialize + DeserializeOwned,
{
    let bytes = codec::try_encode(value)?;
    let decoded = decode::<T>(&bytes).map_err(|why| why.to_string())?;
    match shift::find(value, &bytes, decoded) {
        Some(shift) => Err(shift.to_string()),
        None => Ok(bytes.into()),
    }
}

/// Decodes a command, passes it to `run`, and encodes the reply. Call it in
/// [`StateMachine::apply`](crate::StateMachine::apply). Bytes that do not decode as a command are
/// skipped.
///
/// Call it on the thread that runs `StateMachine::apply`, and return its result unchanged. This
/// lets the node count skipped commands and detect a [changed command type](super#changed-types).
///
/// ```
/// use biglock::typed::{self, Command};
/// use biglock::{Applied, Time};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Double(u32);
///
/// impl Command for Double {
///     type Reply = u64;
/// }
///
/// let (at, command) = (Applied::at(1, Time::ZERO), typed::encode(&Double(21))?);
/// assert_eq!(typed::decode_command::<Double>(&command)?.0, 21);
/// let reply = typed::apply(at, &command, |Double(number)| 2 * u64::from(number));
/// assert_eq!(typed::decode_reply::<Double>(&reply)?, 42);
/// # Ok::<(), typed::TypedError>(())
/// ```
pub fn apply<C: Command>(at: Applied, command: &[u8], run: impl FnOnce(C) -> C::Reply) -> Bytes {
    let command: C = match decode(command) {
        Ok(command) => command,
        Err(error) => return skip::<C>(at, command, error),
    };
    let node = Run::current();
    let shape = node
        .filter(|node| node.takes_notes)
        .map(|_| shape_of(&command));
    let reply = codec::try_encode(&(REPLIED, run(command)));
    if let Some(node) = node {
        node.report(Decoding::Decoded(shape.unwrap_or_default()));
    }
    let unencodable = |why: String| [&[UNENCODABLE_REPLY], why.as_bytes()].concat();
    reply.unwrap_or_else(unencodable).into()
}

/// Handles an undecodable command: logs a warning, informs the node, and returns the `SKIPPED`
/// reply.
#[cold]
fn skip<C: Command>(at: Applied, command: &[u8], error: Malformed) -> Bytes {
    let (type_name, reply) = (std::any::type_name::<C>(), &[SKIPPED]);
    tracing::warn!(
        target: "biglock::typed",
        index = at.index,
        "skipped a command that is not a valid `{type_name}`: {error}. If this version of the \
         program has changed that type, start the previous version before a snapshot makes the \
         loss permanent. Otherwise the sender uses another type; if other nodes run a later \
         version that applied it and they serve your data, replace this node, using a new ID and a \
         new data directory, and keep the old one"
    );
    if let Some(node) = Run::current() {
        let cause = node.command_is_noted.then(|| misfit::<C>(command));
        node.report(Decoding::Skipped(Box::new(Skipped {
            type_name,
            error,
            cause,
            reply,
        })));
    }
    Bytes::from_static(reply)
}

fn misfit<C: Command>(command: &[u8]) -> Misfit {
    let message = match codec::value_length::<C, MAX_CLAIM>(command) {
        Ok(length) => {
            let number = catch_all::number_at_end::<C>(&command[..length]);
            return number.map_or(Misfit::Layout, Misfit::UnknownVariant);
        }
        Err(None) => return Misfit::Layout,
        Err(Some(message)) => message,
    };
    // serde reports an unknown variant only in the text of its error.
    let rest = message.strip_prefix("invalid value: integer `");
    let parts = rest.and_then(|rest| rest.split_once("`, expected variant index"));
    let number = parts.and_then(|(number, _)| number.parse().ok());
    number.map_or(Misfit::Refused, Misfit::UnknownVariant)
}

/// Decodes a command, for use in a model or a log message.
///
/// # Errors
/// [`TypedError::Undecodable`].
pub fn decode_command<C: Command>(command: &[u8]) -> Result<C, TypedError> {
    decode(command).map_err(|_| TypedError::Undecodable)
}

/// Decodes the reply to a command of type `C`, from the bytes that a session or a client returns.
///
/// # Errors
/// [`TypedError::Undecodable`] or [`TypedError::UnreadableReply`].
pub fn decode_reply<C: Command>(reply: &[u8]) -> Result<C::Reply, TypedError> {
    let decoded = match reply {
        [SKIPPED] => return Err(TypedError::Undecodable),
        [REPLIED, value @ ..] => decode(value).map_err(|why| why.to_string()),
        [UNENCODABLE_REPLY, why @ ..] => Err(String::from_utf8_lossy(why).into_owned()),
        _ => Err("it is not the reply of a typed state machine".into()),
    };
    decoded.map_err(TypedError::UnreadableReply)
}

/// Decodes with a size limit, unless the input itself is huge. If the bytes encode a different
/// type, any eight of them may be misread as a length, and a failed allocation would abort the
/// process.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    if bytes.len() <= MAX_CLAIM / 2 {
        codec::decode_within::<T, MAX_CLAIM>(bytes)
    } else {
        codec::decode_within::<T, { isize::MAX as usize }>(bytes)
    }
}
