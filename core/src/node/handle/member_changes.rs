//! Changes of the members and transfers of the leadership, for the callers that wait for them.

use super::pending::{Decided, Responder};
use super::watches::{WaitCondition, transferred};
use super::{
    ChangeError, Leadership, Node, NodeState, NodeThreads, Stopped, TransferError, Undecided,
    WaiterKind,
};
use crate::lock::{Section, WaitState};
use crate::raft::{Change, ChangeRefused, Position, Raft, StepContext, TransferRefused};
use crate::{NodeId, Outside, Term, Time};

impl Node {
    /// As [`change_members`](Node::change_members), even if the cluster may stop because of the
    /// change. It then returns an error after a few election timeouts, and **the change stays in
    /// the log**: start the missing nodes.
    ///
    /// # Errors
    /// As [`change_members`](Node::change_members).
    pub fn force_change_members(&self, change: &Change) -> Result<(), ChangeError> {
        self.make_change(change, true)
    }

    pub(super) fn make_change(&self, change: &Change, force: bool) -> Result<(), ChangeError> {
        let (node, mut outside) = (self.internals(), Outside::caller());
        let (caller, awaited) = Responder::promise();
        if force {
            node.await_first_commit(&mut outside)?;
            node.force_change(&mut outside, change, caller)?;
        } else {
            if let Change::Promote(id) = change {
                node.await_learner(&mut outside, *id)?;
            }
            let asked = node.monitor().clock().now();
            node.await_change(&mut outside, change, asked)?;
            node.guarded_change(&mut outside, change, asked, caller)?;
        }
        match awaited.wait(&outside) {
            Some(decided) => Ok(decided.map(|_| ())?),
            None => Err(Undecided::Unknown.into()),
        }
    }

    /// Gives a member another address in the log. It keeps its number, its role and its data, and
    /// the other nodes need no restart. Call it on the leader. It returns when the change is
    /// committed.
    ///
    /// # Errors
    /// As [`change_members`](Node::change_members).
    pub fn move_member(&self, id: u64, address: &str) -> Result<(), ChangeError> {
        let (node, mut outside) = (self.internals(), Outside::caller());
        let (caller, awaited) = Responder::promise();
        node.await_first_commit(&mut outside)?;
        node.move_member(&mut outside, NodeId(id), address, caller)?;
        match awaited.wait(&outside) {
            Some(decided) => Ok(decided.map(|_| ())?),
            None => Err(Undecided::Unknown.into()),
        }
    }

    /// As [`transfer_leadership`](Node::transfer_leadership), also to a node that does not reply or
    /// lacks many entries.
    ///
    /// # Errors
    /// As [`transfer_leadership`](Node::transfer_leadership).
    pub fn force_transfer_leadership(&self, to: u64) -> Result<Leadership, TransferError> {
        let (to, mut outside) = (NodeId(to), Outside::caller());
        let term = self.internals().force_transfer(&mut outside, to)?;
        self.internals().await_transfer(&mut outside, to, term)
    }
}

/// The node that the change writes an address for, and this address.
fn new_address(change: &Change) -> Option<(NodeId, &str)> {
    match change {
        Change::AddLearner { id, address } => Some((*id, address)),
        _ => None,
    }
}

/// Waits until `goal` is reached, for a few election timeouts at most.
#[track_caller]
fn await_goal(
    section: &mut Section<'_, NodeState>,
    what: &'static str,
    goal: WaitCondition,
) -> Result<(), Stopped> {
    let by = section.now() + section.raft.settings().patience();
    section.wait_checked(WaiterKind::Callers, what, move |state, now| {
        match state.stopped() {
            Some(why) => WaitState::Ready(Err(why.clone())),
            None if goal.is_reached(&state.raft, now, by) => WaitState::Ready(Ok(())),
            None => WaitState::NotBefore(Some(goal.next_timeout(&state.raft, now, by))),
        }
    })
}

impl NodeThreads {
    /// Waits until the learner `id` has caught up and may be promoted. Returns without an error if
    /// it is no learner, or does not catch up within a few election timeouts.
    ///
    /// # Errors
    /// If the node stopped.
    pub fn await_learner(&self, outside: &mut Outside, id: NodeId) -> Result<(), Stopped> {
        self.monitor()
            .enter(outside, "look who has caught up", |section| {
                await_goal(section, "a learner", WaitCondition::Learner(id))
            })
    }

    /// Waits until a change that was requested at `asked` may begin, or is refused for another
    /// reason than [`ChangeRefused::TooEarly`]. Waits for a few election timeouts at most.
    ///
    /// # Errors
    /// If the node stopped.
    pub fn await_change(
        &self,
        outside: &mut Outside,
        change: &Change,
        asked: Time,
    ) -> Result<(), Stopped> {
        self.await_begin(outside, WaitCondition::begin_of(change, asked))
    }

    /// Waits until a new leader has committed an entry of its own term. Waits for a few election
    /// timeouts at most.
    ///
    /// # Errors
    /// If the node stopped.
    pub fn await_first_commit(&self, outside: &mut Outside) -> Result<(), Stopped> {
        self.await_begin(outside, WaitCondition::FIRST_COMMIT)
    }

    fn await_begin(&self, outside: &mut Outside, goal: WaitCondition) -> Result<(), Stopped> {
        self.monitor()
            .enter(outside, "look whether a change may begin", |section| {
                section.awaited_changes += 1;
                let end = await_goal(section, "replies", goal);
                section.awaited_changes -= 1;
                end
            })
    }

    /// Begins a change of the members. Does not check whether the remaining voters reply.
    ///
    /// # Errors
    /// If it cannot begin; `caller` receives nothing then.
    pub fn change_members(
        &self,
        outside: &mut Outside,
        change: &Change,
        caller: Responder<Decided>,
    ) -> Result<(), ChangeRefused> {
        let append = |raft: &mut Raft, at| raft.change_members(at, change);
        self.begin_change(outside, new_address(change), caller, append)
    }

    /// Begins a change of the members, if a majority of the remaining voters has replied since
    /// `asked`.
    ///
    /// # Errors
    /// If it cannot begin; `caller` receives nothing then. After [`ChangeRefused::TooEarly`], call
    /// this again with the same `asked`.
    pub fn guarded_change(
        &self,
        outside: &mut Outside,
        change: &Change,
        asked: Time,
        caller: Responder<Decided>,
    ) -> Result<(), ChangeRefused> {
        let append = |raft: &mut Raft, at: StepContext| {
            raft.check_majority_after(change, asked, at.now)?;
            raft.change_members(at, change)
        };
        self.begin_change(outside, new_address(change), caller, append)
    }

    /// Begins a change of the members, even if the cluster may stop because of it.
    ///
    /// # Errors
    /// If it cannot begin; `caller` receives nothing then.
    pub fn force_change(
        &self,
        outside: &mut Outside,
        change: &Change,
        caller: Responder<Decided>,
    ) -> Result<(), ChangeRefused> {
        let append = |raft: &mut Raft, at| raft.force_change(at, change);
        self.begin_change(outside, new_address(change), caller, append)
    }

    /// Begins to give a member another address.
    ///
    /// # Errors
    /// If it cannot begin; `caller` receives nothing then.
    pub fn move_member(
        &self,
        outside: &mut Outside,
        id: NodeId,
        address: &str,
        caller: Responder<Decided>,
    ) -> Result<(), ChangeRefused> {
        let append = |raft: &mut Raft, at| raft.move_member(at, id, address);
        self.begin_change(outside, Some((id, address)), caller, append)
    }

    /// Begins the change that `append` appends to the log. An address stays in the log, so the
    /// transport checks it first.
    fn begin_change(
        &self,
        outside: &mut Outside,
        address: Option<(NodeId, &str)>,
        caller: Responder<Decided>,
        append: impl FnOnce(&mut Raft, StepContext) -> Result<Position, ChangeRefused>,
    ) -> Result<(), ChangeRefused> {
        if let Some((id, address)) = address {
            let checked = self.transport().check_address(id, address);
            checked.map_err(|why| ChangeRefused::Address { why })?;
        }
        let (result, work) = self
            .monitor()
            .enter(outside, "change the members", |section| {
                let now = section.now();
                let result = section.begin_change(now, caller, append);
                (result, section.take_work())
            });
        self.run_effects(outside, work);
        result
    }

    /// Transfers the leadership to `to`, and waits until the transfer succeeds or ends otherwise.
    ///
    /// # Errors
    /// If the transfer cannot begin, if it was given up and this node stays the leader, if a third
    /// node became the leader, or if the node stopped.
    pub fn transfer(&self, outside: &mut Outside, to: NodeId) -> Result<Leadership, TransferError> {
        let term = self.begin_transfer(outside, to)?;
        self.await_transfer(outside, to, term)
    }

    /// Waits until the transfer to `to` that began in `term` succeeds or ends otherwise.
    ///
    /// # Errors
    /// As [`transfer`](NodeThreads::transfer).
    pub fn await_transfer(
        &self,
        outside: &mut Outside,
        to: NodeId,
        term: Term,
    ) -> Result<Leadership, TransferError> {
        let goal = WaitCondition::Transfer { to, term };
        self.monitor().enter(outside, "look who leads", |section| {
            await_goal(section, "the transfer", goal)?;
            transferred(to, section.leadership())
        })
    }

    /// Begins a transfer of the leadership, and returns the term in which it began. Its outcome is
    /// visible in the [`Leadership`].
    ///
    /// # Errors
    /// If the transfer cannot begin, or the node stopped.
    pub fn begin_transfer(&self, outside: &mut Outside, to: NodeId) -> Result<Term, TransferError> {
        self.hand_over(outside, |raft, at| raft.transfer(at, to))
    }

    /// As [`begin_transfer`](NodeThreads::begin_transfer), but also to a node that is silent or
    /// lacks many entries.
    ///
    /// # Errors
    /// If the transfer cannot begin, or the node stopped.
    pub fn force_transfer(&self, outside: &mut Outside, to: NodeId) -> Result<Term, TransferError> {
        self.hand_over(outside, |raft, at| raft.force_transfer(at, to))
    }

    pub(super) fn hand_over(
        &self,
        outside: &mut Outside,
        begin: impl FnOnce(&mut Raft, StepContext) -> Result<(), TransferRefused>,
    ) -> Result<Term, TransferError> {
        let (result, work) = self.monitor().enter(outside, "hand over", |section| {
            let now = section.now();
            let result = match section.stopped().cloned() {
                Some(why) => Err(why.into()),
                None => section
                    .begin_transfer(now, begin)
                    .map_err(TransferError::from),
            };
            (result.map(|()| section.raft.term()), section.take_work())
        });
        self.run_effects(outside, work);
        result
    }
}
