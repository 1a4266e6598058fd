//! Keeps a delayed membership change or leadership transfer from running after its call has ended.
//!
//! These requests have no session, so the log does not show whether they have run. A leader with
//! keys therefore never runs the first attempt that it sees. It refuses that attempt, and thereby
//! gives the client a new [ticket](crate::authentication::tickets). Only a client that is still
//! waiting retries with that ticket. This *challenge* ends with the request's final outcome, with
//! the leader's term, and with any membership change.
//!
//! The retry may be delayed too. If the client then gets a success from another leader, the change
//! is already in effect, and the retry can alter nothing until the challenge ends. If it gets a
//! refusal instead, the client [reports it as in doubt](crate::ClientError::RefusedInDoubt).

use biglock::Outside;

use super::outcomes::not_leader;
use super::reply::OpenRequest;
use super::{Server, Started};

impl Server {
    /// Checks that the request's `ticket` answers a current challenge, and otherwise makes one.
    pub(super) fn check_fresh(
        &self,
        outside: &mut Outside,
        open: &OpenRequest,
        ticket: Option<u32>,
    ) -> Started {
        let Some(ticket) = ticket else {
            return Ok(());
        };
        let seen = self.inbox.node().await_leadership(outside, None, |_| true);
        let seen = seen.map_err(|_| not_leader(None))?;
        if seen.leader != Some(self.link.id) {
            return Err(not_leader(seen.leader));
        }
        let required = self.link.enter(outside, "challenge a change", |state| {
            let (now, state) = (state.now(), &mut **state);
            let scope = (seen.term, state.addresses.members());
            (state.requests).challenge(open.id, scope, || state.tickets.split_period(now))
        });
        // A notice that this node leads follows the refusal, so the client retries at once.
        (ticket >= required).then_some(()).ok_or(not_leader(None))
    }
}
