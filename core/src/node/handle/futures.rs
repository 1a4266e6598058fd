//! The calls of [`Node`] for async code: each returns a future instead of waiting.
//!
//! No thread waits for the outcome. The thread that has it wakes the task, so any number of calls
//! may be in progress, with any executor.

use super::Node;
use super::leadership::transferred;
use super::members::MemberChange;
use super::operation::{Operation, or_stopped};
use crate::node::state::requests::ChangeRequest;
use crate::node::{
    ChangeError, ConfirmError, Leadership, ReadError, Stopped, TransferError, WaitCondition,
};
use crate::raft::{Change, NodeId, Position};
use crate::{Outside, Term};

/// The calls for async code. Each operation begins with the call, and continues if the future is
/// dropped. [`propose`](Node::propose) and [`call`](Node::call) return futures, too.
impl Node {
    /// As [`read_barrier`](Node::read_barrier), for async code.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use biglock::{kv::{Command, KvStore}, *};
    /// # let (network, store) = (LocalNetwork::new(), KvStore::new());
    /// # let (config, storage) = (Config::new(1, [1]), MemoryStorage::new());
    /// # let node = Node::start(config, storage, network.transport(1), store.clone())?;
    /// # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
    /// node.wait_for_leader_async().await?;
    /// node.propose(Command::put("fruit", "apple"))?.await?;
    /// node.read_barrier_async().await?;
    /// assert_eq!(store.get("fruit").unwrap(), "apple");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// As [`read_barrier`](Node::read_barrier).
    pub fn read_barrier_async(
        &self,
    ) -> impl Future<Output = Result<(), ReadError>> + Send + Unpin + use<> {
        self.shared.begin_read(&mut Outside::caller())
    }

    /// As [`confirm_leadership`](Node::confirm_leadership), for async code. The result refers to
    /// the time of this call, not to that of the first poll.
    ///
    /// # Errors
    /// As [`confirm_leadership`](Node::confirm_leadership).
    pub fn confirm_leadership_async(
        &self,
    ) -> impl Future<Output = Result<Term, ConfirmError>> + Send + Unpin + use<> {
        self.begin_confirmation(&mut Outside::caller())
    }

    /// As [`snapshot`](Node::snapshot), for async code.
    ///
    /// # Errors
    /// As [`snapshot`](Node::snapshot).
    pub fn snapshot_async(
        &self,
    ) -> impl Future<Output = Result<Position, Stopped>> + Send + Unpin + use<> {
        self.shared.begin_snapshot(&mut Outside::caller())
    }

    /// As [`change_members`](Node::change_members), for async code.
    ///
    /// The change begins at once, unless the leader has to wait: for the first committed entry of
    /// its term, for a learner that is promoted, or for the replies of the other voters if one is
    /// removed. If the future is dropped before that, nothing is changed.
    ///
    /// # Errors
    /// As [`change_members`](Node::change_members).
    pub fn change_members_async(
        &self,
        change: &Change,
    ) -> impl Future<Output = Result<(), ChangeError>> + Send + Unpin + use<> {
        MemberChange::new(&self.shared, ChangeRequest::Change(change.clone()))
    }

    /// As [`force_change_members`](Node::force_change_members), for async code.
    ///
    /// # Errors
    /// As [`force_change_members`](Node::force_change_members).
    pub fn force_change_members_async(
        &self,
        change: &Change,
    ) -> impl Future<Output = Result<(), ChangeError>> + Send + Unpin + use<> {
        MemberChange::new(&self.shared, ChangeRequest::Force(change.clone()))
    }

    /// As [`move_member`](Node::move_member), for async code.
    ///
    /// # Errors
    /// As [`move_member`](Node::move_member).
    pub fn move_member_async(
        &self,
        id: u64,
        address: &str,
    ) -> impl Future<Output = Result<(), ChangeError>> + Send + Unpin + use<> {
        let request = ChangeRequest::Move(NodeId(id), address.into());
        MemberChange::new(&self.shared, request)
    }

    /// As [`transfer_leadership`](Node::transfer_leadership), for async code.
    ///
    /// # Errors
    /// As [`transfer_leadership`](Node::transfer_leadership).
    pub fn transfer_leadership_async(
        &self,
        to: u64,
    ) -> impl Future<Output = Result<Leadership, TransferError>> + Send + Unpin + use<> {
        let to = NodeId(to);
        self.watch_transfer(to, self.shared.begin_transfer(&mut Outside::caller(), to))
    }

    /// As [`force_transfer_leadership`](Node::force_transfer_leadership), for async code.
    ///
    /// # Errors
    /// As [`force_transfer_leadership`](Node::force_transfer_leadership).
    pub fn force_transfer_leadership_async(
        &self,
        to: u64,
    ) -> impl Future<Output = Result<Leadership, TransferError>> + Send + Unpin + use<> {
        let to = NodeId(to);
        self.watch_transfer(to, self.shared.force_transfer(&mut Outside::caller(), to))
    }

    fn watch_transfer(
        &self,
        to: NodeId,
        begun: Result<Term, TransferError>,
    ) -> impl Future<Output = Result<Leadership, TransferError>> + Send + Unpin + use<> {
        let ended = begun.map(|term| self.watch(WaitCondition::Transfer { to, term }));
        Operation::new(ended, move |seen| transferred(to, or_stopped(seen)?))
    }

    /// As [`wait_for_leader`](Node::wait_for_leader), for async code. Use the timeout of your
    /// executor, if you need one.
    ///
    /// # Errors
    /// If the node stops first.
    pub fn wait_for_leader_async(
        &self,
    ) -> impl Future<Output = Result<Leadership, Stopped>> + Send + Unpin + use<> {
        Operation::Begun(self.watch(WaitCondition::Leader), or_stopped)
    }

    /// As [`wait_for_change`](Node::wait_for_change), for async code.
    ///
    /// # Errors
    /// If the node stops first.
    pub fn wait_for_change_async(
        &self,
        seen: Leadership,
    ) -> impl Future<Output = Result<Leadership, Stopped>> + Send + Unpin + use<> {
        Operation::Begun(self.watch(WaitCondition::Change(seen)), or_stopped)
    }

    /// As [`wait_for_applied`](Node::wait_for_applied), for async code.
    ///
    /// # Errors
    /// If the node stops first.
    pub fn wait_for_applied_async(
        &self,
        index: u64,
    ) -> impl Future<Output = Result<(), Stopped>> + Send + Unpin + use<> {
        let applied = self.watch(WaitCondition::Applied(index));
        Operation::Begun(applied, |seen| or_stopped(seen).map(drop))
    }

    /// As [`wait_until_stopped`](Node::wait_until_stopped), for async code.
    pub fn wait_until_stopped_async(&self) -> impl Future<Output = Stopped> + Send + Unpin + use<> {
        let why = |seen| or_stopped(seen).err().unwrap_or(Stopped::Shutdown);
        Operation::Begun(self.watch(WaitCondition::Stop), why)
    }
}
