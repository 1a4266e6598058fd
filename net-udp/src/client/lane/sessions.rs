//! The requests that open and close the client's session.

use biglock::{Outside, SessionReply, SessionRequest};

use super::{Callers, Lane, OneCaller};
use crate::client::error::ClientError;
use crate::client::exchange::search::Target;
use crate::client::queue::closing::Closing;
use crate::client::queue::session::OpenSession;
use crate::client::shared::Shared;
use crate::codec::{AnyAsk, Outcome};

impl Lane {
    /// Opens a session. If the reply is lost, the next attempt opens another session, and the first
    /// one expires.
    pub(super) fn open_session(
        &mut self,
        (shared, outside): (&Shared, &mut Outside),
        callers: &mut dyn Callers,
    ) -> Result<OpenSession, ClientError> {
        let patience = shared.config.patience;
        let lives_until = self.now() + patience;
        let open = AnyAsk::Session(SessionRequest::Open { patience });
        match self.request((shared, outside), (open, Target::Leader), callers)? {
            Outcome::Session(SessionReply::Opened { session: id }) => {
                Ok(OpenSession { id, lives_until })
            }
            other => Err(ClientError::of(other)),
        }
    }

    /// Closes a session, and waits for the answer. An abandoned command of this session cannot run
    /// after that.
    pub(super) fn close_session(
        &mut self,
        context: (&Shared, &mut Outside),
        session: u64,
        callers: &mut dyn Callers,
    ) -> Result<(), ClientError> {
        let close = AnyAsk::Session(SessionRequest::Close { session });
        match self.request(context, (close, Target::Leader), callers)? {
            Outcome::Session(SessionReply::Closed | SessionReply::Expired) => Ok(()),
            other => Err(ClientError::of(other)),
        }
    }
}

/// Closes the last session of a client. If nobody waits for that, sends a single datagram.
pub(crate) fn close_last(
    shared: &Shared,
    outside: &mut Outside,
    closing: Closing,
) -> Result<(), ClientError> {
    let Some(session) = closing.session else {
        return Ok(());
    };
    let mut lane = Lane::of(shared, closing.loan).map_err(ClientError::Socket)?;
    let Some(timeout) = closing.timeout else {
        lane.send_once(AnyAsk::Session(SessionRequest::Close { session }));
        return Ok(());
    };
    let deadline = lane.now() + timeout;
    let caller = &mut OneCaller { timeout, deadline };
    let closed = lane.close_session((shared, outside), session, caller);
    closed.map_err(|why| why.having_sent(false))
}
