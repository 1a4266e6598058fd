//! Changes of the members.

use super::Node;
use super::change_steps::{MemberChange, Request};
use crate::node::{ChangeError, Decided, NodeThreads, Responder, Stopped, WaitCondition};
use crate::raft::{Change, ChangeRefused, Position, Raft, StepContext};
use crate::{NodeId, Outside, Time};

impl Node {
    /// Adds, promotes, demotes or removes one node (dissertation, 4.1). Call it on the leader. It
    /// returns when the change is committed. A new leader first waits until an entry of its term is
    /// committed. [`move_member`](Node::move_member) gives a member another address.
    ///
    /// To add a node, start it with [`Config::joining`](crate::Config::joining), add it here as a
    /// learner, and promote it. `Promote` waits a few election timeouts until the learner has
    /// caught up. After that it fails with [`CatchingUp`](ChangeRefused::CatchingUp), which
    /// contains the number of missing entries; call it again.
    ///
    /// A change after which the cluster could stop is refused: a learner that does not reply is not
    /// promoted, and a voter is neither removed nor demoted unless a majority of the others
    /// replies and writes. To find that out, an idle leader appends an empty entry first.
    /// [`force_change_members`](Node::force_change_members) makes such a change.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use biglock::{kv::{Command, KvStore}, *};
    /// # let (network, store) = (LocalNetwork::new(), KvStore::new());
    /// # let (config, storage) = (Config::new(1, [1]), MemoryStorage::new());
    /// # let node = Node::start(config, storage, network.transport(1), store.clone())?;
    /// # node.wait_for_leader(Duration::from_secs(10))?;
    /// let (config, storage) = (Config::joining(2), MemoryStorage::new());
    /// let _second = Node::start(config, storage, network.transport(2), KvStore::new())?;
    ///
    /// let (id, address) = (NodeId(2), String::new()); // a `LocalNetwork` needs no address
    /// node.change_members(&Change::AddLearner { id, address })?;
    /// node.change_members(&Change::Promote(id))?;
    /// assert!(node.status().members.contains(&id));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// If the change cannot begin, or if it began and is not known to be committed.
    #[doc(alias = "add_learner")]
    #[doc(alias = "change_membership")]
    #[doc(alias = "ProposeConfChange")]
    #[doc(alias = "AddVoter")]
    #[doc(alias = "AddNonvoter")]
    #[doc(alias = "DemoteVoter")]
    #[doc(alias = "RemoveServer")]
    pub fn change_members(&self, change: &Change) -> Result<(), ChangeError> {
        MemberChange::new(&self.shared, Request::Change(change.clone())).wait()
    }

    /// As [`change_members`](Node::change_members), even if the cluster may stop because of the
    /// change. It then returns an error after a few election timeouts, and **the change stays in
    /// the log**: start the missing nodes.
    ///
    /// # Errors
    /// As [`change_members`](Node::change_members).
    pub fn force_change_members(&self, change: &Change) -> Result<(), ChangeError> {
        MemberChange::new(&self.shared, Request::Force(change.clone())).wait()
    }

    /// Gives a member another address in the log. It keeps its number, its role and its data, and
    /// the other nodes need no restart. Call it on the leader. It returns when the change is
    /// committed.
    ///
    /// # Errors
    /// As [`change_members`](Node::change_members).
    pub fn move_member(&self, id: u64, address: &str) -> Result<(), ChangeError> {
        MemberChange::new(&self.shared, Request::Move(NodeId(id), address.into())).wait()
    }
}

impl NodeThreads {
    /// Waits until the learner `id` has caught up and may be promoted. Returns without an error if
    /// it is no learner, or does not catch up within a few election timeouts.
    ///
    /// # Errors
    /// If the node stopped.
    pub fn await_learner(&self, outside: &mut Outside, id: NodeId) -> Result<(), Stopped> {
        self.await_condition(outside, WaitCondition::Learner(id))
            .map(drop)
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
        self.await_condition(outside, WaitCondition::begin_of(change, asked))
            .map(drop)
    }

    /// Waits until a new leader has committed an entry of its own term. Waits for a few election
    /// timeouts at most.
    ///
    /// # Errors
    /// If the node stopped.
    pub fn await_first_commit(&self, outside: &mut Outside) -> Result<(), Stopped> {
        self.await_condition(outside, WaitCondition::FIRST_COMMIT)
            .map(drop)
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
        self.check_address(new_address(change))?;
        self.run_section(outside, "change the members", |state, now| {
            state.probe_disks(WaitCondition::begin_of(change, asked));
            state.begin_change(now, caller, append)
        })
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
        self.check_address(address)?;
        self.run_section(outside, "change the members", |state, now| {
            state.begin_change(now, caller, append)
        })
    }

    fn check_address(&self, address: Option<(NodeId, &str)>) -> Result<(), ChangeRefused> {
        let checked = address.map_or(Ok(()), |(id, it)| self.transport.check_address(id, it));
        checked.map_err(|why| ChangeRefused::Address { why })
    }
}

/// The node that the change writes an address for, and this address.
fn new_address(change: &Change) -> Option<(NodeId, &str)> {
    match change {
        Change::AddLearner { id, address } => Some((*id, address)),
        _ => None,
    }
}
