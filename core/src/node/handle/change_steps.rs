//! The steps of a change of the members. A thread waits for each of them, or a task polls it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use super::operation::{Operation, or_stopped};
use crate::lock::OneshotReceiver;
use crate::node::{ChangeError, Decided, NodeThreads, Responder, Seen, Undecided, WaitCondition};
use crate::raft::{Change, ChangeRefused};
use crate::{NodeId, Outside, Time};

/// The requested change.
pub(super) enum Request {
    Change(Change),
    /// A change that is made even if the cluster may stop because of it.
    Force(Change),
    Move(NodeId, String),
}

/// A change of the members. It waits until the learner has caught up, if it promotes one, then
/// until the change may begin, and then for its commit.
pub(super) struct MemberChange {
    node: Arc<NodeThreads>,
    request: Request,
    step: Step,
}

enum Step {
    /// Waits for the learner, or until the change may begin.
    Watch(OneshotReceiver<Seen>, WaitCondition),
    /// Waits until the change is committed, unless it was refused.
    Commit(Operation<Decided, Result<(), ChangeError>>),
}

impl MemberChange {
    /// Takes the steps that need no wait.
    pub(super) fn new(node: &Arc<NodeThreads>, request: Request) -> MemberChange {
        let outside = &mut Outside::caller();
        let mut step = match &request {
            Request::Change(Change::Promote(id)) => {
                let caught_up = WaitCondition::Learner(*id);
                Step::Watch(node.watch(outside, caught_up), caught_up)
            }
            _ => request.ask(node, outside),
        };
        while let Step::Watch(watch, until) = &mut step
            && let Poll::Ready(seen) = Pin::new(watch).poll(&mut Context::from_waker(Waker::noop()))
        {
            step = request.proceed(node, outside, seen, *until);
        }
        MemberChange {
            node: node.clone(),
            request,
            step,
        }
    }

    /// Blocks until the change has ended.
    pub(super) fn wait(mut self) -> Result<(), ChangeError> {
        let outside = &mut Outside::caller();
        loop {
            self.step = match self.step {
                Step::Watch(watch, until) => {
                    let seen = self.node.await_cell(outside, until, || watch.wait(outside));
                    self.request.proceed(&self.node, outside, seen, until)
                }
                Step::Commit(change) => return change.wait(outside),
            };
        }
    }
}

impl Future for MemberChange {
    type Output = Result<(), ChangeError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        loop {
            this.step = match &mut this.step {
                Step::Watch(watch, until) => {
                    let seen = ready!(Pin::new(watch).poll(context));
                    let outside = &mut Outside::caller();
                    this.request.proceed(&this.node, outside, seen, *until)
                }
                Step::Commit(change) => return Pin::new(change).poll(context),
            };
        }
    }
}

impl Request {
    /// The step that waits until the change may begin.
    fn ask(&self, node: &NodeThreads, outside: &mut Outside) -> Step {
        let asked = node.monitor.clock().now();
        let may_begin = match self {
            Request::Change(change) => WaitCondition::begin_of(change, asked),
            Request::Force(_) | Request::Move(..) => WaitCondition::FIRST_COMMIT,
        };
        Step::Watch(node.watch(outside, may_begin), may_begin)
    }

    /// The step after the wait for `condition`, which has ended with `seen`.
    fn proceed(
        &self,
        node: &NodeThreads,
        outside: &mut Outside,
        seen: Option<Seen>,
        condition: WaitCondition,
    ) -> Step {
        let seen = or_stopped(seen);
        let has_led = matches!(&seen, Ok(seen) if seen.leader == Some(node.id));
        let begun = match (seen, condition) {
            (Err(why), _) => Err(why.into()),
            (Ok(_), WaitCondition::MemberChange { asked, .. }) => self.begin(node, outside, asked),
            (Ok(_), _) => return self.ask(node, outside),
        };
        // The node may have won an election after the wait. And the voters must write all entries
        // up to the time of the request: while the clock stands still, one more may have that time.
        if let Err(ChangeError::Refused(ChangeRefused::TooEarly)) = begun
            && let WaitCondition::MemberChange { asked, .. } = condition
            && (!has_led || node.monitor.clock().now() == asked)
        {
            return Step::Watch(node.watch(outside, condition), condition);
        }
        Step::Commit(Operation::new(begun, outcome))
    }

    fn begin(
        &self,
        node: &NodeThreads,
        outside: &mut Outside,
        asked: Time,
    ) -> Result<OneshotReceiver<Decided>, ChangeError> {
        let (caller, receiver) = Responder::promise();
        match self {
            Request::Change(change) => node.guarded_change(outside, change, asked, caller)?,
            Request::Force(change) => node.force_change(outside, change, caller)?,
            Request::Move(id, address) => node.move_member(outside, *id, address, caller)?,
        }
        Ok(receiver)
    }
}

fn outcome(decided: Option<Decided>) -> Result<(), ChangeError> {
    decided.unwrap_or(Err(Undecided::Unknown))?;
    Ok(())
}
