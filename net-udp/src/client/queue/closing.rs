//! Closes the client: refuses new calls, waits for the earlier ones, and then lets one thread close
//! the session.

use std::time::Duration;

use biglock::lock::Promise;

use super::lanes::Loan;
use super::{ClientLockState, Line, Phase};
use crate::client::error::ClientError;

/// A caller of `close`.
pub(crate) struct Closer {
    pub(crate) timeout: Duration,
    pub(crate) result: Promise<Result<(), ClientError>>,
}

/// What the thread that closes the session needs.
pub(crate) struct Closing {
    pub(crate) session: Option<u64>,
    pub(crate) loan: Loan,
    /// How long to wait for the cluster's reply. `None` if nobody has called `close`.
    pub(crate) timeout: Option<Duration>,
    /// The error for `close` if the cluster has stopped answering.
    pub(crate) given_up: Option<ClientError>,
}

impl ClientLockState {
    /// Refuses new calls from now on. `closer` is told when the session has been closed, and is
    /// returned if that has already happened.
    pub(crate) fn begin_closing(&mut self, closer: Option<Closer>) -> Option<Closer> {
        if self.phase == Phase::Closed {
            return closer;
        }
        self.phase = self.phase.max(Phase::Draining);
        self.fail_resting(&ClientError::Closed);
        self.closers.extend(closer);
        None
    }

    /// Whether all calls have ended. For a caller of `close`, that includes the delivery of their
    /// results.
    pub(super) fn may_close_session(&self) -> bool {
        let is_idle = |line: &Line| line.calls.is_empty() && line.requests == 0;
        self.phase == Phase::Draining
            && self.lines.iter().all(is_idle)
            && (self.closers.is_empty() || self.workers.busy == 0)
    }

    pub(crate) fn has_no_closer(&self) -> bool {
        self.closers.is_empty()
    }

    pub(crate) fn take_closing(&mut self) -> Option<Closing> {
        self.may_close_session().then(|| {
            self.phase = Phase::ClosingSession;
            Closing {
                session: self.session.open.take().map(|open| open.id),
                loan: self.lanes.lend(),
                given_up: self.given_up.take(),
                timeout: self.closers.iter().map(|closer| closer.timeout).max(),
            }
        })
    }

    /// Ends the client, and returns the callers of `close`.
    pub(crate) fn finish_closing(&mut self) -> Vec<Closer> {
        self.phase = Phase::Closed;
        std::mem::take(&mut self.closers)
    }

    /// Handles a `silence` in which a request has timed out, and no batch has got a reply. Each
    /// detached call would wait for a timeout of its own, which could keep a closing client for
    /// hours. So those whose timeout is no longer than the silence fail now.
    pub(super) fn on_outage(&mut self, silence: Duration) {
        if self.phase != Phase::Draining {
            return;
        }
        let lines = self.lines.iter_mut();
        let of_calls = lines.filter_map(|line| line.calls.expire_detached(self.now, silence));
        let of_closers = self.closers.iter().map(|closer| closer.timeout).max();
        if let Some(timeout) = of_calls.max().or(of_closers.filter(|it| *it <= silence)) {
            self.given_up = Some(ClientError::TimedOut {
                timeout,
                heard: self.last_heard,
                may_have_run: false,
            });
        }
    }
}
