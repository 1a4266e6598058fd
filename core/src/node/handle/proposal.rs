//! The handles of proposals in progress. A thread waits for one, or a task awaits it.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;

use super::Undecided;
use super::applier::Reply;
use super::pending::Decided;
use crate::Outside;
use crate::lock::OneshotReceiver;
use crate::raft::SessionReply;

/// A proposed command. It continues even if the handle is dropped.
///
/// It is also a future with the same outcome as [`wait`](Proposal::wait), for async code.
#[must_use = "what becomes of a proposal is known only by waiting for it"]
pub struct Proposal(pub(super) OneshotReceiver<Decided>);

/// A proposed request to a client session. It continues even if the handle is dropped.
///
/// It is also a future with the same outcome as [`wait`](SessionCall::wait), for async code.
#[must_use = "what becomes of a request is known only by waiting for it"]
pub struct SessionCall(pub(super) OneshotReceiver<Decided>);

impl Proposal {
    /// Waits for the outcome, and returns the reply of the state machine. The command is committed
    /// then, and applied on this node. The wait always ends: if this node is no longer the leader
    /// and cannot learn the outcome, or is the leader and can commit nothing, it ends after a few
    /// election timeouts with [`Undecided::Unknown`].
    ///
    /// # Errors
    /// If there is no reply. [`Undecided`] distinguishes whether the command was run.
    pub fn wait(self) -> Result<Bytes, Undecided> {
        command(self.0.wait(&Outside::caller()))
    }

    /// As [`wait`](Proposal::wait), for at most `timeout` of the machine's time.
    ///
    /// # Errors
    /// The proposal itself, if the time is up. It continues, and can be waited for again.
    pub fn wait_for(self, timeout: Duration) -> Result<Result<Bytes, Undecided>, Proposal> {
        let end = self.0.wait_for(&Outside::caller(), timeout);
        end.map(command).map_err(Proposal)
    }
}

impl SessionCall {
    /// Waits for the outcome.
    ///
    /// # Errors
    /// If there is no reply. **Send the request again with the same sequence number**, to this node
    /// or another one: it runs once.
    pub fn wait(self) -> Result<SessionReply, Undecided> {
        session(self.0.wait(&Outside::caller()))
    }

    /// As [`wait`](SessionCall::wait), for at most `timeout` of the machine's time.
    ///
    /// # Errors
    /// The request itself, if the time is up. It continues, and can be waited for again.
    pub fn wait_for(
        self,
        timeout: Duration,
    ) -> Result<Result<SessionReply, Undecided>, SessionCall> {
        let end = self.0.wait_for(&Outside::caller(), timeout);
        end.map(session).map_err(SessionCall)
    }
}

impl Future for Proposal {
    type Output = Result<Bytes, Undecided>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(command)
    }
}

impl Future for SessionCall {
    type Output = Result<SessionReply, Undecided>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(session)
    }
}

fn command(end: Option<Decided>) -> Result<Bytes, Undecided> {
    match end {
        Some(Ok(Reply::Command(reply))) => Ok(reply),
        Some(Ok(_)) => Ok(Bytes::new()),
        Some(Err(why)) => Err(why),
        // The thread that had the answer panicked or ended with the node.
        None => Err(Undecided::Unknown),
    }
}

fn session(end: Option<Decided>) -> Result<SessionReply, Undecided> {
    match end {
        Some(Ok(Reply::Session(reply))) => Ok(reply),
        Some(Err(why)) => Err(why),
        Some(Ok(_)) | None => Err(Undecided::Unknown),
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proposal").finish_non_exhaustive()
    }
}

impl fmt::Debug for SessionCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionCall").finish_non_exhaustive()
    }
}
