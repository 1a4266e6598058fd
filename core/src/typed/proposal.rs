//! Proposals of typed commands.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;

use super::encoding::{Command, TypedError, decode_reply, encode};
use crate::{Node, Proposal, SessionCall, SessionReply, Undecided};

impl Node {
    /// As [`propose`](Node::propose), for a [typed](crate::typed) command. It accepts a command of
    /// any type, and the state machine may take its bytes for one of its own. A
    /// [`TypedNode`](super::TypedNode) accepts only the commands of its state.
    ///
    /// # Errors
    /// [`TypedError::Unencodable`] or [`TypedError::Propose`]. The command is in no log then.
    pub fn propose_typed<C: Command>(&self, command: &C) -> Result<TypedProposal<C>, TypedError> {
        let proposal = self.propose(encode(command)?)?;
        Ok(TypedProposal::of(Pending::Command(proposal)))
    }
}

/// A [`Proposal`] that decodes its reply. It is also a future with the same outcome as
/// [`wait`](TypedProposal::wait).
#[must_use = "what becomes of a proposal is known only by waiting for it"]
pub struct TypedProposal<C> {
    pending: Pending,
    command: PhantomData<fn(C)>,
}

pub(super) enum Pending {
    Command(Proposal),
    /// A command in a session.
    Call(SessionCall),
}

impl<C: Command> TypedProposal<C> {
    pub(super) fn of(pending: Pending) -> Self {
        let command = PhantomData;
        TypedProposal { pending, command }
    }

    /// As [`Proposal::index`].
    pub fn index(&self) -> u64 {
        match &self.pending {
            Pending::Command(proposal) => proposal.index(),
            Pending::Call(call) => call.index(),
        }
    }

    /// As [`Proposal::wait`].
    ///
    /// # Errors
    /// If there is no reply. [`TypedError`] distinguishes whether the command was run.
    pub fn wait(self) -> Result<C::Reply, TypedError> {
        match self.pending {
            Pending::Command(proposal) => reply::<C>(proposal.wait()),
            Pending::Call(call) => session_reply::<C>(call.wait()),
        }
    }

    /// As [`Proposal::wait_for`].
    ///
    /// # Errors
    /// The proposal itself, if the time is up. It continues, and can be waited for again.
    pub fn wait_for(self, timeout: Duration) -> Result<Result<C::Reply, TypedError>, Self> {
        let end = match self.pending {
            Pending::Command(proposal) => {
                let end = proposal.wait_for(timeout);
                end.map(reply::<C>).map_err(Pending::Command)
            }
            Pending::Call(call) => {
                let end = call.wait_for(timeout);
                end.map(session_reply::<C>).map_err(Pending::Call)
            }
        };
        end.map_err(Self::of)
    }
}

impl<C: Command> Future for TypedProposal<C> {
    type Output = Result<C::Reply, TypedError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.pending {
            Pending::Command(proposal) => Pin::new(proposal).poll(context).map(reply::<C>),
            Pending::Call(call) => Pin::new(call).poll(context).map(session_reply::<C>),
        }
    }
}

impl<C> fmt::Debug for TypedProposal<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TypedProposal").finish_non_exhaustive()
    }
}

fn reply<C: Command>(outcome: Result<Bytes, Undecided>) -> Result<C::Reply, TypedError> {
    decode_reply::<C>(&outcome?)
}

fn session_reply<C: Command>(
    outcome: Result<SessionReply, Undecided>,
) -> Result<C::Reply, TypedError> {
    match outcome? {
        SessionReply::Done(reply) => decode_reply::<C>(&reply),
        SessionReply::Forgotten => Err(TypedError::Forgotten),
        // A command gets no other reply.
        _ => Err(TypedError::SessionExpired),
    }
}
