//! The calls of [`Node`] for async code: each returns a future instead of waiting.
//!
//! No thread waits for the outcome. The thread that has it wakes the task, so any number of calls
//! may be in progress, with any executor.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use super::Node;
use crate::lock::OneshotReceiver;
use crate::node::watches::{Seen, WaitCondition, transferred};
use crate::node::{
    ChangeError, Decided, Leadership, NodeThreads, ReadError, Responder, Stopped, TransferError,
    Undecided,
};
use crate::raft::{Change, ChangeRefused, NodeId, Position};
use crate::{Outside, Term, Time};

/// An operation that has begun, and the conversion of its result; or one that ended at once.
enum Operation<X, T, F> {
    Begun(OneshotReceiver<X>, F),
    Ended(Option<T>),
}

impl<X, T: Unpin, F: Fn(Option<X>) -> T + Unpin> Future for Operation<X, T, F> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        match &mut *self {
            Operation::Begun(awaited, convert) => Pin::new(awaited).poll(context).map(&*convert),
            Operation::Ended(outcome) => {
                let outcome = outcome.take();
                Poll::Ready(outcome.expect("a future is not polled after it has ended"))
            }
        }
    }
}

/// The calls for async code. Each operation begins with the call, and continues if the future is
/// dropped. [`propose`](Node::propose) and [`call`](Node::call) return futures, too.
impl Node {
    /// As [`read_barrier`](Node::read_barrier), for async code.
    ///
    /// ```
    /// # use biglock::{Node, ReadError, kv::KvStore};
    /// async fn fruit(node: &Node, store: &KvStore) -> Result<Option<bytes::Bytes>, ReadError> {
    ///     node.read_barrier_async().await?;
    ///     Ok(store.get("fruit"))
    /// }
    /// ```
    ///
    /// # Errors
    /// As [`read_barrier`](Node::read_barrier).
    pub fn read_barrier_async(
        &self,
    ) -> impl Future<Output = Result<(), ReadError>> + Send + Unpin + use<> {
        let (caller, awaited) = Responder::promise();
        match self.shared.read(&mut Outside::caller(), caller) {
            Ok(()) => Operation::Begun(awaited, |served: Option<_>| {
                served.unwrap_or(Err(ReadError::NoLeader))
            }),
            Err(why) => Operation::Ended(Some(Err(why))),
        }
    }

    /// As [`snapshot`](Node::snapshot), for async code.
    ///
    /// # Errors
    /// As [`snapshot`](Node::snapshot).
    pub fn snapshot_async(
        &self,
    ) -> impl Future<Output = Result<Position, Stopped>> + Send + Unpin + use<> {
        let (caller, awaited) = Responder::promise();
        match self.shared.snapshot(&mut Outside::caller(), caller) {
            Ok(()) => Operation::Begun(awaited, |taken: Option<_>| {
                taken.unwrap_or(Err(Stopped::Shutdown))
            }),
            Err(why) => Operation::Ended(Some(Err(why))),
        }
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
        MemberChange::new(&self.shared, Request::Change(change.clone()))
    }

    /// As [`force_change_members`](Node::force_change_members), for async code.
    ///
    /// # Errors
    /// As [`force_change_members`](Node::force_change_members).
    pub fn force_change_members_async(
        &self,
        change: &Change,
    ) -> impl Future<Output = Result<(), ChangeError>> + Send + Unpin + use<> {
        MemberChange::new(&self.shared, Request::Force(change.clone()))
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
        MemberChange::new(&self.shared, Request::Move(NodeId(id), address.into()))
    }

    /// As [`transfer_leadership`](Node::transfer_leadership), for async code.
    ///
    /// # Errors
    /// As [`transfer_leadership`](Node::transfer_leadership).
    pub fn transfer_leadership_async(
        &self,
        to: u64,
    ) -> impl Future<Output = Result<Leadership, TransferError>> + Send + Unpin + use<> {
        let (mut outside, to) = (Outside::caller(), NodeId(to));
        let begun = self.shared.begin_transfer(&mut outside, to);
        self.await_transfer(outside, to, begun)
    }

    /// As [`force_transfer_leadership`](Node::force_transfer_leadership), for async code.
    ///
    /// # Errors
    /// As [`force_transfer_leadership`](Node::force_transfer_leadership).
    pub fn force_transfer_leadership_async(
        &self,
        to: u64,
    ) -> impl Future<Output = Result<Leadership, TransferError>> + Send + Unpin + use<> {
        let (mut outside, to) = (Outside::caller(), NodeId(to));
        let begun = self.shared.force_transfer(&mut outside, to);
        self.await_transfer(outside, to, begun)
    }

    fn await_transfer(
        &self,
        mut outside: Outside,
        to: NodeId,
        begun: Result<Term, TransferError>,
    ) -> impl Future<Output = Result<Leadership, TransferError>> + Send + Unpin + use<> {
        match begun {
            Ok(term) => {
                let ended = self
                    .shared
                    .watch(&mut outside, WaitCondition::Transfer { to, term });
                Operation::Begun(ended, move |seen| transferred(to, or_stopped(seen)?))
            }
            Err(why) => Operation::Ended(Some(Err(why))),
        }
    }

    /// As [`wait_for_leader`](Node::wait_for_leader), for async code. Use the timeout of your
    /// executor, if you need one.
    ///
    /// # Errors
    /// If the node stops first.
    pub fn wait_for_leader_async(
        &self,
    ) -> impl Future<Output = Result<Leadership, Stopped>> + Send + Unpin + use<> {
        self.watch(WaitCondition::Leader)
    }

    /// As [`wait_for_change`](Node::wait_for_change), for async code.
    ///
    /// # Errors
    /// If the node stops first.
    pub fn wait_for_change_async(
        &self,
        seen: Leadership,
    ) -> impl Future<Output = Result<Leadership, Stopped>> + Send + Unpin + use<> {
        self.watch(WaitCondition::Change(seen))
    }

    /// As [`wait_for_applied`](Node::wait_for_applied), for async code.
    ///
    /// # Errors
    /// If the node stops first.
    pub fn wait_for_applied_async(
        &self,
        index: u64,
    ) -> impl Future<Output = Result<(), Stopped>> + Send + Unpin + use<> {
        let applied = self
            .shared
            .watch(&mut Outside::caller(), WaitCondition::Applied(index));
        Operation::Begun(applied, |seen| or_stopped(seen).map(drop))
    }

    /// As [`wait_until_stopped`](Node::wait_until_stopped), for async code.
    pub fn wait_until_stopped_async(&self) -> impl Future<Output = Stopped> + Send + Unpin + use<> {
        let stopped = self
            .shared
            .watch(&mut Outside::caller(), WaitCondition::Stop);
        Operation::Begun(stopped, |seen| {
            or_stopped(seen).err().unwrap_or(Stopped::Shutdown)
        })
    }

    fn watch(
        &self,
        goal: WaitCondition,
    ) -> impl Future<Output = Result<Leadership, Stopped>> + Send + Unpin + use<> {
        let reached = self.shared.watch(&mut Outside::caller(), goal);
        Operation::Begun(reached, or_stopped)
    }
}

/// The result of a wait. Only a node that has ended drops a caller without one.
pub(super) fn or_stopped(seen: Option<Seen>) -> Seen {
    seen.unwrap_or(Err(Stopped::Shutdown))
}

/// A change of the members. It waits until the learner has caught up, if it promotes one, and until
/// the change may begin.
struct MemberChange {
    threads: Arc<NodeThreads>,
    request: Request,
    step: ChangeStep,
}

/// The requested change.
enum Request {
    Change(Change),
    /// A change that is made even if the cluster may stop because of it.
    Force(Change),
    Move(NodeId, String),
}

enum ChangeStep {
    Learner(OneshotReceiver<Seen>),
    /// Waits for a change that was requested at this time.
    Early(OneshotReceiver<Seen>, Time),
    Change(OneshotReceiver<Decided>),
    Refused(Option<ChangeError>),
}

impl MemberChange {
    fn new(threads: &Arc<NodeThreads>, request: Request) -> MemberChange {
        let step = match &request {
            Request::Change(Change::Promote(id)) => ChangeStep::Learner(
                threads.watch(&mut Outside::caller(), WaitCondition::Learner(*id)),
            ),
            _ => ChangeStep::ask(threads, &request),
        };
        MemberChange {
            threads: threads.clone(),
            request,
            step,
        }
    }
}

impl ChangeStep {
    /// Begins the change. If it is too early, waits until it may begin.
    fn ask(threads: &NodeThreads, request: &Request) -> ChangeStep {
        let asked = threads.monitor().clock().now();
        let begun = ChangeStep::begin(threads, request, asked);
        let ChangeStep::Refused(Some(ChangeError::Refused(ChangeRefused::TooEarly))) = begun else {
            return begun;
        };
        let goal = match request {
            Request::Change(change) => WaitCondition::begin_of(change, asked),
            _ => WaitCondition::FIRST_COMMIT,
        };
        ChangeStep::Early(threads.watch(&mut Outside::caller(), goal), asked)
    }

    fn begin(threads: &NodeThreads, request: &Request, asked: Time) -> ChangeStep {
        let (caller, awaited) = Responder::promise();
        let mut outside = Outside::caller();
        let begun = match request {
            Request::Change(change) => threads.guarded_change(&mut outside, change, asked, caller),
            Request::Force(change) => threads.force_change(&mut outside, change, caller),
            Request::Move(id, address) => threads.move_member(&mut outside, *id, address, caller),
        };
        match begun {
            Ok(()) => ChangeStep::Change(awaited),
            Err(why) => ChangeStep::Refused(Some(why.into())),
        }
    }
}

impl Future for MemberChange {
    type Output = Result<(), ChangeError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            self.step = match &mut self.step {
                ChangeStep::Learner(awaited) => match ready!(Pin::new(awaited).poll(context)) {
                    Some(Err(why)) => ChangeStep::Refused(Some(why.into())),
                    _ => ChangeStep::ask(&self.threads, &self.request),
                },
                ChangeStep::Early(awaited, asked) => {
                    let asked = *asked;
                    match ready!(Pin::new(awaited).poll(context)) {
                        Some(Err(why)) => ChangeStep::Refused(Some(why.into())),
                        _ => ChangeStep::begin(&self.threads, &self.request, asked),
                    }
                }
                ChangeStep::Change(awaited) => {
                    let decided = ready!(Pin::new(awaited).poll(context));
                    let decided = decided.unwrap_or(Err(Undecided::Unknown));
                    return Poll::Ready(decided.map(drop).map_err(ChangeError::from));
                }
                ChangeStep::Refused(why) => {
                    let why = why.take();
                    let why = why.expect("a future is not polled after it has ended");
                    return Poll::Ready(Err(why));
                }
            };
        }
    }
}
