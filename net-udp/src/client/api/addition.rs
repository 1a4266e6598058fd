//! Adds a node as a learner, waits until it has caught up, and promotes it.

use std::net::SocketAddr;

use biglock::raft::Change;
use biglock::{NodeId, Status, Time};
use thiserror::Error;

use super::admin::MemberList;
use super::handle::Client;
use super::node_status::{POLL_INTERVAL, as_resolved_here, check_not_hidden};
use crate::client::error::ClientError;
use crate::client::status_query::QueryError;
use crate::codec::Refused;
use crate::peers::{NodeAddress, this_machine};

/// Why [`Client::add_member`] failed. It is always safe to call it again.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum AddMemberError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The node does not respond. Nothing was changed.
    #[error("the node does not respond, so start it as a joining node: {0}")]
    NoAnswer(#[source] QueryError),
    /// The members cannot reach the address, or another node listens there. Nothing was changed.
    #[error("{0}")]
    WrongAddress(String),
    /// The node is a member at another address. Nothing was changed.
    #[error("{0}: correct the address, or move the node")]
    OtherAddress(String),
    /// The node was not started as a new, joining node. Nothing was changed.
    #[error(
        "it already has members, from another cluster or from before it was removed. Its data \
         directory may hold the only copy of that data, so keep it. If this cluster has your data, \
         start a new node that joins it"
    )]
    NotNew,
    /// The node is a learner, and the request to promote it failed.
    #[error("the node was added as a learner, but its promotion failed: {0}")]
    NotPromoted(#[source] ClientError),
    /// The node is a learner, and has not caught up in time, for this reason.
    #[error("it is a learner and did not become a voter in time; add it again to wait for it: {0}")]
    Behind(String),
    /// The node is a voter, but has not shown in time that it can serve, for this reason.
    #[error("it is a voter, but may not be able to serve: {0}")]
    NotServing(String),
}

impl Client {
    /// Adds the [joining](crate::EmbeddedConfig::joining) node `id` as a learner, waits until it
    /// has caught up, and promotes it to voter. Returns once it has loaded its state, so that you
    /// can then stop or remove another member.
    ///
    /// This machine must be able to reach the node at `address`. The node may still be starting.
    /// Each wait takes at most the client's [timeout](Client::with_timeout). Another call skips the
    /// steps that are complete, so repeat it if a large state takes longer.
    ///
    /// # Errors
    /// The [`AddMemberError`] says how far the node has come.
    pub fn add_member(&self, id: u64, address: &NodeAddress) -> Result<(), AddMemberError> {
        let (addition, (members, _)) = (Addition::new(self, NodeId(id), address), self.members()?);
        addition.make_voter(&members, false)?;
        (addition.await_service(&members)).map_err(AddMemberError::NotServing)
    }
}

/// The steps of [`Client::add_member`].
#[derive(Debug)]
pub struct Addition<'a> {
    pub(super) client: &'a Client,
    pub(super) id: NodeId,
    pub(super) addr: &'a NodeAddress,
    /// The end of the wait for the node to serve.
    pub(super) until: Time,
}

impl<'a> Addition<'a> {
    /// Starts the timeout, and sends nothing.
    pub fn new(client: &'a Client, id: NodeId, addr: &'a NodeAddress) -> Addition<'a> {
        let until = client.now() + client.timeout;
        Addition {
            client,
            id,
            addr,
            until,
        }
    }

    /// Makes the node a voter, and skips the steps that `members` show to be complete. With
    /// `force`, it neither queries the node nor waits for it to catch up.
    pub fn make_voter(&self, members: &MemberList, force: bool) -> Result<(), AddMemberError> {
        let (client, id, addr) = (self.client, self.id, self.addr);
        let (known, address) = (members.get(&id), addr.to_string());
        let learner = Change::AddLearner { id, address };
        if let Some(listed) = known.and_then(|member| member.address) {
            // Adding an existing member again changes nothing, and succeeds only if the address
            // matches. Use that to have the leader verify the address.
            match client.change_members(learner.clone()) {
                Err(ClientError::Refused(_) | ClientError::RefusedInDoubt(_)) => {
                    self.check_own_name(listed)?;
                }
                checked => checked?,
            }
        }
        if known.is_some_and(|member| member.voter) {
            // The list may show a promotion that is not committed.
            return Ok(client.change_members(Change::Promote(id))?);
        }
        if known.is_none() {
            check_not_hidden(addr, members)?;
        }
        if !force {
            self.check_node(members)?;
        }
        if known.is_none() {
            client.change_members(learner)?;
        }
        if force {
            let promoted = client.force_change_members(Change::Promote(id));
            return promoted.map_err(AddMemberError::NotPromoted);
        }
        self.promote(members)
    }

    /// Fails unless the right node answers at the address, and is new or already a member.
    fn check_node(&self, members: &MemberList) -> Result<(), AddMemberError> {
        let (id, status) = (self.id, self.await_status(members)?);
        if status.id != id {
            let (other, resolved) = (status.id, as_resolved_here(self.addr));
            return Err(AddMemberError::WrongAddress(format!(
                "{other} listens on this address{resolved}: correct the node ID or the address"
            )));
        }
        // A node that already has a membership of its own could never catch up, so reject it before
        // adding it. A matching cluster number does not rule out another cluster, because every
        // cluster has the number 1 by default.
        let is_new = status.members.is_empty() && status.learners.is_empty();
        // Another call may have added the node meanwhile.
        if is_new || members.contains_key(&id) || self.client.members()?.0.contains_key(&id) {
            return Ok(());
        }
        Err(AddMemberError::NotNew)
    }

    /// Makes a learner a voter as soon as it has caught up.
    fn promote(&self, members: &MemberList) -> Result<(), AddMemberError> {
        let (client, id) = (self.client, self.id);
        let until = client.now() + client.timeout;
        loop {
            let answer = client.status_at(self.addr, members, client.time_to_answer(until));
            let mut refusal = None;
            // Once the node lists itself, it has received the log up to the entry that added it, so
            // try to promote it. That also succeeds if another call has been quicker.
            if let Ok((_, status)) = &answer
                && (status.learners.contains(&id) || status.members.contains(&id))
            {
                match client.change_members(Change::Promote(id)) {
                    // An attempt that is in doubt can only do what the next one will.
                    Err(ClientError::Refused(why) | ClientError::RefusedInDoubt(why))
                        if matches!(why, Refused::CatchingUp { .. } | Refused::Silent) =>
                    {
                        refusal = Some(why);
                    }
                    promoted => return promoted.map_err(AddMemberError::NotPromoted),
                }
            }
            if client.now() >= until {
                return Err(AddMemberError::Behind(match (refusal, answer) {
                    (Some(why), _) => why.to_string(),
                    (None, Ok((at, status))) => self.why_behind(members, at, &status),
                    (None, Err(why)) => why.to_string(),
                }));
            }
            client.pause().map_err(AddMemberError::NotPromoted)?;
        }
    }

    /// Fails unless the address appears to be this machine's own host name, and `listed` its IP
    /// address. Many machines resolve their own name to loopback, so the two cannot be compared
    /// directly.
    fn check_own_name(&self, listed: SocketAddr) -> Result<(), AddMemberError> {
        let (addr, wait) = (self.addr, self.client.timeout);
        let is_alias = |at: &SocketAddr| at.ip().is_loopback() && at.port() == listed.port();
        if addr.ip().is_none()
            && this_machine::has(listed.ip())
            && (addr.resolve_within(wait)).is_ok_and(|found| found.iter().any(is_alias))
        {
            return Ok(());
        }
        let resolved = as_resolved_here(addr);
        Err(AddMemberError::OtherAddress(format!(
            "it is already a member, at {listed}, which is not {addr}{resolved}"
        )))
    }

    /// Queries the status of a node that may still be starting. Retries until the timeout while the
    /// node's port is closed or its host name does not resolve.
    fn await_status(&self, members: &MemberList) -> Result<Status, AddMemberError> {
        let client = self.client;
        let until = client.now() + client.timeout;
        loop {
            match client.status_at(self.addr, members, until.since(client.now())) {
                Err(QueryError::Refused { .. } | QueryError::Unresolved { .. })
                    if until.since(client.now()) > 2 * POLL_INTERVAL =>
                {
                    client.pause()?;
                }
                answered => return Ok(answered.map_err(AddMemberError::NoAnswer)?.1),
            }
        }
    }
}
