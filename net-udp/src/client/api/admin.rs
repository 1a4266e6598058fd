//! Administrative requests. Each operation borrows a lane, and runs on the caller's thread.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Outside, Position, Time};

use super::handle::Client;
use crate::client::config::ClientConfig;
use crate::client::error::ClientError;
use crate::client::exchange::search::Target;
use crate::client::lane::{Lane, OneCaller};
use crate::client::queue::Phase;
use crate::codec::{AnyAsk, MemberInfo, Outcome, Refused};

/// The members of a cluster.
pub(super) type MemberList = BTreeMap<NodeId, MemberInfo>;

/// A lane that is borrowed for one administrative operation.
pub(super) struct Admin<'a> {
    client: &'a Client,
    /// `None` only while the lane is being returned.
    lane: Option<Box<Lane>>,
    /// Whether some request of this operation may still run, whatever its final reply said.
    has_stray_attempt: bool,
}

impl Client {
    /// Returns the members of the cluster, and its leader.
    ///
    /// # Errors
    /// If there is no answer in time.
    pub fn members(&self) -> Result<(BTreeMap<NodeId, MemberInfo>, Option<NodeId>), ClientError> {
        let mut admin = self.admin()?;
        admin.list(admin.until())
    }

    /// Like [`members`](Client::members), but only `node` may answer. The answer proves that it has
    /// applied everything that was committed when the call began.
    #[doc(hidden)]
    pub fn members_at(&self, node: NodeId) -> Result<MemberList, ClientError> {
        let mut admin = self.admin()?;
        match admin.request(AnyAsk::Members, Target::Only(node), admin.until())? {
            Outcome::Members { members, .. } => Ok(members),
            other => Err(ClientError::of(other)),
        }
    }

    /// Transfers leadership to node `to`, and returns once it is the leader. If another node
    /// becomes the leader first, the client retries the request there.
    ///
    /// Each attempt can depose a leader, even if the target cannot win. The client therefore gives
    /// up with [`Refused::NotTransferred`] once it has seen two leaders deposed. If datagrams are
    /// lost or late, it may miss one, but no node is deposed more than twice for one call.
    ///
    /// # Errors
    /// If the node is not a voter, does not reply, lags far behind, or does not become the leader
    /// in time.
    pub fn transfer_leadership(&self, to: u64) -> Result<(), ClientError> {
        self.admin()?.transfer(NodeId(to), AnyAsk::Transfer)
    }

    /// Like [`transfer_leadership`](Client::transfer_leadership), even if the node does not reply
    /// or lags far behind. Each node makes only one attempt, because the cluster accepts no
    /// commands during a leadership transfer.
    ///
    /// # Errors
    /// If the node is not a voter, or does not become the leader in time.
    pub fn force_transfer_leadership(&self, to: u64) -> Result<(), ClientError> {
        self.admin()?.transfer(NodeId(to), AnyAsk::ForceTransfer)
    }

    /// Makes a node take a snapshot and compact its log. Returns the position of the last entry
    /// that the snapshot covers.
    ///
    /// This needs no majority if the node answers at a configured address, with or without a node
    /// ID. Otherwise the node's address is taken from the list of members.
    ///
    /// # Errors
    /// If there is no answer in time, or the node is not a member, or its address is unknown.
    pub fn snapshot(&self, node: u64) -> Result<Position, ClientError> {
        self.admin()?.snapshot(NodeId(node))
    }

    pub(super) fn admin(&self) -> Result<Admin<'_>, ClientError> {
        let shared = self.shared();
        shared.check_process()?;
        let loan = shared.enter(&mut Outside::caller(), "borrow a lane", |state| {
            (state.phase == Phase::Open).then(|| state.lanes.lend())
        });
        let lane = Lane::of(shared, loan.ok_or(ClientError::Closed)?);
        let lane = Some(lane.map_err(ClientError::Socket)?);
        Ok(Admin {
            client: self,
            lane,
            has_stray_attempt: false,
        })
    }
}

impl Admin<'_> {
    pub(super) fn config(&self) -> &ClientConfig {
        &self.client.shared().config
    }

    pub(super) fn timeout(&self) -> Duration {
        self.client.timeout
    }

    pub(super) fn now(&self) -> Time {
        self.client.now()
    }

    /// The deadline for an operation that starts now.
    pub(super) fn until(&self) -> Time {
        self.now() + self.timeout()
    }

    /// The address to which requests for this node are sent.
    pub(super) fn address(&self, id: NodeId) -> Option<SocketAddr> {
        self.lane.as_ref()?.address(id)
    }

    fn lane(&mut self) -> &mut Lane {
        self.lane.as_mut().expect("the lane has not been returned")
    }

    /// Sends one request, with retries.
    pub(super) fn request(
        &mut self,
        ask: AnyAsk,
        target: Target,
        deadline: Time,
    ) -> Result<Outcome, ClientError> {
        self.client.shared().check_process()?;
        let (context, timeout) = (
            (self.client.shared(), &mut Outside::caller()),
            self.timeout(),
        );
        let caller = &mut OneCaller { timeout, deadline };
        let outcome = self.lane().request(context, (ask, target), caller)?;
        self.has_stray_attempt |= self.lane().has_stray_attempt();
        match outcome {
            Outcome::TooLarge { size, limit } => Err(ClientError::TooLarge {
                size,
                limit,
                may_have_run: self.lane().attempts() > 1,
            }),
            outcome => Ok(outcome),
        }
    }

    /// Turns a refusal into [`ClientError::RefusedInDoubt`] if an attempt may still run.
    pub(super) fn add_doubt(&self, error: ClientError) -> ClientError {
        match error {
            ClientError::Refused(why)
                if self.has_stray_attempt && !matches!(why, Refused::NotTransferred(_)) =>
            {
                ClientError::RefusedInDoubt(why)
            }
            other => other,
        }
    }

    /// Sends a request once, without waiting for an answer.
    pub(super) fn send_once(&mut self, ask: AnyAsk) {
        if self.client.shared().check_process().is_ok() {
            self.lane().send_once(ask);
        }
    }

    /// Sleeps for up to `wait` between two requests.
    pub(super) fn pause(&mut self, wait: Duration) {
        let shared = self.client.shared();
        self.lane().pause(shared, &mut Outside::caller(), wait);
    }

    pub(super) fn list(
        &mut self,
        until: Time,
    ) -> Result<(MemberList, Option<NodeId>), ClientError> {
        let ask = AnyAsk::Members;
        match self.request(ask, Target::Any, until)? {
            Outcome::Members { members, leader } => Ok((members, leader)),
            other => Err(ClientError::of(other)),
        }
    }

    fn transfer(&mut self, to: NodeId, ask: fn(NodeId) -> AnyAsk) -> Result<(), ClientError> {
        let until = self.until();
        match self.request(ask(to), Target::Leader, until)? {
            Outcome::Leads(_) => Ok(()),
            Outcome::Undecided => match self.await_election(until) {
                Ok(leader) if leader == to => Ok(()),
                Err(why @ ClientError::TimedOut { .. }) => Err(why.having_sent(true)),
                _ => Err(Refused::NotTransferred(to).into()),
            },
            other => Err(self.add_doubt(ClientError::of(other))),
        }
    }

    /// Waits until the current election is over, and returns its winner.
    fn await_election(&mut self, until: Time) -> Result<NodeId, ClientError> {
        // Listing the members is a linearizable read, so it waits for a leader. But the reply names
        // the leader from before that wait, so the first reply may be out of date.
        self.list(until)?;
        loop {
            if let (_, Some(leader)) = self.list(until)? {
                return Ok(leader);
            }
        }
    }

    fn snapshot(&mut self, id: NodeId) -> Result<Position, ClientError> {
        let until = self.until();
        let target = Target::Only(id);
        let mut taken = self.request(AnyAsk::Snapshot, target, until);
        // A member list that arrives late removes a node that is not a member. The second search
        // waits for a list, and so reports that.
        for search in [Target::AddressOf(id), Target::Any] {
            if matches!(taken, Err(ClientError::UnknownServer(_))) {
                self.locate(id, search, until)?;
                taken = self.request(AnyAsk::Snapshot, target, until);
            }
        }
        match taken? {
            Outcome::Snapshot(last) => Ok(last),
            other => Err(ClientError::of(other)),
        }
    }
}

impl Drop for Admin<'_> {
    fn drop(&mut self) {
        if let Some(lane) = self.lane.take()
            && self.client.shared().check_process().is_ok()
        {
            let (shared, outside) = (self.client.shared(), &mut Outside::caller());
            shared.enter(outside, "return a lane", |state| state.return_lane(lane));
        }
    }
}
