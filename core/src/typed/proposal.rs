//! Proposals of typed commands.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;

use super::encoding::{Command, TypedError, decode_reply, encode};
use crate::{Node, Proposal, Undecided};

impl Node {
    /// As [`propose`](Node::propose), for a [typed](crate::typed) command.
    ///
    /// # Errors
    /// [`TypedError::Unencodable`] or [`TypedError::Propose`]. The command is in no log then.
    pub fn propose_typed<C: Command>(&self, command: &C) -> Result<TypedProposal<C>, TypedError> {
        Ok(TypedProposal::of(self.propose(encode(command)?)?))
    }
}

/// A [`Proposal`] that decodes its reply. It is also a future with the same outcome as
/// [`wait`](TypedProposal::wait).
#[must_use = "what becomes of a proposal is known only by waiting for it"]
pub struct TypedProposal<C> {
    proposal: Proposal,
    command: PhantomData<fn(C)>,
}

impl<C: Command> TypedProposal<C> {
    fn of(proposal: Proposal) -> Self {
        let command = PhantomData;
        TypedProposal { proposal, command }
    }

    /// As [`Proposal::index`].
    pub fn index(&self) -> u64 {
        self.proposal.index()
    }

    /// As [`Proposal::wait`].
    ///
    /// # Errors
    /// If there is no reply. [`TypedError`] distinguishes whether the command was run.
    pub fn wait(self) -> Result<C::Reply, TypedError> {
        reply::<C>(self.proposal.wait())
    }

    /// As [`Proposal::wait_for`].
    ///
    /// # Errors
    /// The proposal itself, if the time is up. It continues, and can be waited for again.
    pub fn wait_for(self, timeout: Duration) -> Result<Result<C::Reply, TypedError>, Self> {
        let end = self.proposal.wait_for(timeout);
        end.map(reply::<C>).map_err(Self::of)
    }
}

impl<C: Command> Future for TypedProposal<C> {
    type Output = Result<C::Reply, TypedError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.proposal).poll(context).map(reply::<C>)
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
