//! The async methods of [`Node`], which return a future instead of blocking.
//!
//! A pending call does not occupy a thread: the node thread that produces the result wakes the
//! task. Any number of calls may therefore be in progress, on any executor.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use super::Node;
use super::leadership::transferred;
use super::members::MemberChange;
use super::operation::{Operation, or_stopped};
use super::unpolled::Unpolled;
use crate::lock::opaque_debug;
use crate::node::state::requests::ChangeRequest;
use crate::node::{
    ChangeError, ConfirmError, Leadership, NodeThreads, ReadError, Seen, Stopped, TransferError,
    WaitCondition,
};
use crate::raft::{Change, NodeId, Position};
use crate::{Outside, Term};

type Started<T> = Pin<Box<dyn Future<Output = T> + Send + Sync>>;

/// An operation on a [`Node`] that starts when it is first polled. After that, it continues even if
/// the future is dropped, unless it is a membership change that is still waiting to begin.
#[must_use = "an operation does nothing unless you await it"]
pub struct NodeFuture<T> {
    start: Option<Box<dyn FnOnce() -> Started<T> + Send + Sync>>,
    started: Option<Started<T>>,
    unpolled: Option<Unpolled>,
}

opaque_debug!(NodeFuture<T> where T);

impl<T> NodeFuture<T> {
    /// Starts the operation without a poll, so that a model can schedule the two separately.
    #[doc(hidden)]
    pub fn started(mut self) -> Self {
        self.start();
        self
    }

    fn start(&mut self) {
        if let Some(unpolled) = self.unpolled.take() {
            unpolled.disarm();
        }
        if let Some(start) = self.start.take() {
            self.started = Some(start());
        }
    }

    /// Makes a drop before the first poll log a warning, because the operation has an effect.
    #[track_caller]
    pub(crate) fn with_effect(self) -> Self {
        let unpolled = Some(Unpolled::here());
        NodeFuture { unpolled, ..self }
    }
}

impl<T> Future for NodeFuture<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        self.start();
        let started = self.started.as_mut().expect("the operation has started");
        started.as_mut().poll(context)
    }
}

/// The async API. Each operation starts when its future is first polled. In contrast,
/// [`propose`](Node::propose) and [`call`](Node::call) start at once, and return a future of the
/// outcome.
impl Node {
    /// The async version of [`read_barrier`](Node::read_barrier).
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
    /// See [`read_barrier`](Node::read_barrier).
    pub fn read_barrier_async(&self) -> NodeFuture<Result<(), ReadError>> {
        self.future(|node| node.begin_read(&mut Outside::caller()))
    }

    /// The async version of [`confirm_leadership`](Node::confirm_leadership). It confirms that this
    /// node was the leader when the future was first polled.
    ///
    /// # Errors
    /// See [`confirm_leadership`](Node::confirm_leadership).
    pub fn confirm_leadership_async(&self) -> NodeFuture<Result<Term, ConfirmError>> {
        self.future(|node| node.begin_confirmation(&mut Outside::caller()))
    }

    /// The async version of [`snapshot`](Node::snapshot).
    ///
    /// # Errors
    /// See [`snapshot`](Node::snapshot).
    #[track_caller]
    pub fn snapshot_async(&self) -> NodeFuture<Result<Position, Stopped>> {
        self.future(|node| node.begin_snapshot(&mut Outside::caller()))
            .with_effect()
    }

    /// The async version of [`change_members`](Node::change_members).
    ///
    /// The change normally starts at the first poll. However, the leader may first have to commit
    /// an entry of its own term, let a learner catch up before promoting it, or hear from the
    /// remaining voters before removing one. Dropping the future during that wait cancels the
    /// change.
    ///
    /// # Errors
    /// See [`change_members`](Node::change_members).
    #[track_caller]
    pub fn change_members_async(&self, change: &Change) -> NodeFuture<Result<(), ChangeError>> {
        self.change_async(ChangeRequest::Change(change.clone()))
    }

    /// The async version of [`force_change_members`](Node::force_change_members).
    ///
    /// # Errors
    /// See [`force_change_members`](Node::force_change_members).
    #[track_caller]
    pub fn force_change_members_async(
        &self,
        change: &Change,
    ) -> NodeFuture<Result<(), ChangeError>> {
        self.change_async(ChangeRequest::Force(change.clone()))
    }

    /// The async version of [`move_member`](Node::move_member).
    ///
    /// # Errors
    /// See [`move_member`](Node::move_member).
    #[track_caller]
    pub fn move_member_async(&self, id: u64, address: &str) -> NodeFuture<Result<(), ChangeError>> {
        let request = ChangeRequest::Move(NodeId(id), address.into());
        self.change_async(request)
    }

    /// The async version of [`transfer_leadership`](Node::transfer_leadership).
    ///
    /// # Errors
    /// See [`transfer_leadership`](Node::transfer_leadership).
    #[track_caller]
    pub fn transfer_leadership_async(
        &self,
        to: u64,
    ) -> NodeFuture<Result<Leadership, TransferError>> {
        self.transfer_async(NodeId(to), NodeThreads::begin_transfer)
    }

    /// The async version of [`force_transfer_leadership`](Node::force_transfer_leadership).
    ///
    /// # Errors
    /// See [`force_transfer_leadership`](Node::force_transfer_leadership).
    #[track_caller]
    pub fn force_transfer_leadership_async(
        &self,
        to: u64,
    ) -> NodeFuture<Result<Leadership, TransferError>> {
        self.transfer_async(NodeId(to), NodeThreads::force_transfer)
    }

    #[track_caller]
    fn change_async(&self, request: ChangeRequest) -> NodeFuture<Result<(), ChangeError>> {
        self.future(|node| MemberChange::new(node, request))
            .with_effect()
    }

    #[track_caller]
    fn transfer_async(
        &self,
        to: NodeId,
        begin: fn(&NodeThreads, &mut Outside, NodeId) -> Result<Term, TransferError>,
    ) -> NodeFuture<Result<Leadership, TransferError>> {
        let transfer = self.future(move |node| {
            let outside = &mut Outside::caller();
            let begun = begin(node, outside, to);
            let ended = begun.map(|term| node.watch(outside, WaitCondition::Transfer { to, term }));
            Operation::new(ended, move |seen| transferred(to, or_stopped(seen)?))
        });
        transfer.with_effect()
    }

    fn wait_async<T: Send + Sync + Unpin + 'static>(
        &self,
        condition: WaitCondition,
        convert: fn(Option<Seen>) -> T,
    ) -> NodeFuture<T> {
        self.future(move |node| {
            Operation::Begun(node.watch(&mut Outside::caller(), condition), convert)
        })
    }

    /// A future that calls `start` at its first poll.
    pub(crate) fn future<F: Future + Send + Sync + 'static>(
        &self,
        start: impl FnOnce(&Arc<NodeThreads>) -> F + Send + Sync + 'static,
    ) -> NodeFuture<F::Output> {
        let node = self.shared.clone();
        NodeFuture {
            start: Some(Box::new(move || Box::pin(start(&node)))),
            started: None,
            unpolled: None,
        }
    }

    /// The async version of [`wait_for_leader`](Node::wait_for_leader). Use the timeout of your
    /// executor, if you need one.
    ///
    /// # Errors
    /// If the node stops first.
    pub fn wait_for_leader_async(&self) -> NodeFuture<Result<Leadership, Stopped>> {
        self.wait_async(WaitCondition::Leader, or_stopped)
    }

    /// The async version of [`wait_for_change`](Node::wait_for_change).
    ///
    /// # Errors
    /// If the node stops first.
    pub fn wait_for_change_async(
        &self,
        seen: Leadership,
    ) -> NodeFuture<Result<Leadership, Stopped>> {
        self.wait_async(WaitCondition::Change(seen), or_stopped)
    }

    /// The async version of [`wait_for_applied`](Node::wait_for_applied).
    ///
    /// # Errors
    /// If the node stops first.
    pub fn wait_for_applied_async(&self, index: u64) -> NodeFuture<Result<(), Stopped>> {
        self.wait_async(WaitCondition::Applied(index), |seen| {
            or_stopped(seen).map(drop)
        })
    }

    /// The async version of [`wait_until_stopped`](Node::wait_until_stopped).
    pub fn wait_until_stopped_async(&self) -> NodeFuture<Stopped> {
        let why = |seen| or_stopped(seen).err().unwrap_or(Stopped::Shutdown);
        self.wait_async(WaitCondition::Stop, why)
    }
}
