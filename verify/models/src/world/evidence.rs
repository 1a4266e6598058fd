//! Makes loom try both orders of two steps if the Raft specification allows only one of the orders.
//!
//! The specification relates steps that happen under different locks. A node may treat data as
//! durable only after the write, and may lead or commit only after steps of other nodes. Loom
//! considers such steps independent, and might try only the harmless order, so this module marks
//! them as conflicting. That adds no executions where a lock already orders the steps.

use std::sync::MutexGuard;

use biglock::lock::sync::is_exploring;
use biglock::raft::{Raft, RoleKind};
use biglock::{HardState, NodeId, Position};

use super::World;
use super::facts::Facts;

/// The parts of a node's state that the specification compares with disks and with other nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Claims {
    in_memory: (HardState, Position),
    /// The hard state and last log index that the node considers durable. They may advance only
    /// after a disk write.
    durable: (Option<HardState>, u64),
    /// Whether the node is leader, and its commit index. Winning and committing are legal only
    /// after other nodes have voted or acknowledged.
    decided: (bool, u64),
}

impl World {
    /// Called in each critical section of a node, to tell loom which steps race with that section.
    /// If the node now considers more data durable, the section races with the node's disk writes.
    /// If the node has become leader or advanced its commit index, the section races with state
    /// changes on the other nodes.
    pub(super) fn order_claims(&self, facts: &mut Facts, raft: &Raft) {
        let (node, hard_state) = (raft.id(), raft.hard_state());
        let durable = raft.is_hard_state_durable().then_some(hard_state);
        let now = Claims {
            in_memory: (hard_state, raft.log().last()),
            durable: (durable, raft.durable_log()),
            decided: (raft.role().kind() == RoleKind::Leader, raft.commit()),
        };
        let before = facts.claims.insert(node, now).unwrap_or(now);
        if before == now || !is_exploring() {
            return;
        }
        if durable.is_some() && durable != before.durable.0 || now.durable.1 > before.durable.1 {
            self.run.conflict(("disk", node)).touch();
        }
        let decides = now.decided.0 && !before.decided.0 || now.decided.1 > before.decided.1;
        for &other in facts.claims.keys() {
            if other == node || decides {
                self.run.conflict(("claims", other)).touch();
            }
        }
    }

    /// Lets a model inspect what `node` has sent or applied. During a race, loom then tries that
    /// before and after each such step of the node.
    pub(super) fn output_of(&self, node: u64) -> MutexGuard<'_, Facts> {
        self.run.order_output(NodeId(node));
        self.facts()
    }

    /// Like `output_of`, for all nodes.
    pub(super) fn outputs(&self) -> MutexGuard<'_, Facts> {
        let facts = self.facts();
        facts
            .claims
            .keys()
            .for_each(|node| self.run.order_output(*node));
        facts
    }

    /// Like `output_of`, for the node's disk.
    pub(super) fn disk_of(&self, node: u64) -> MutexGuard<'_, Facts> {
        if self.run.is_racing() {
            self.run.conflict(("disk", NodeId(node))).touch();
        }
        self.facts()
    }

    /// Like `output_of`, for the elections and commits of all nodes.
    pub(super) fn decisions(&self) -> MutexGuard<'_, Facts> {
        let facts = self.facts();
        for &node in facts.claims.keys().filter(|_| self.run.is_racing()) {
            self.run.conflict(("claims", node)).touch();
        }
        facts
    }

    /// Called before each disk write, so that loom tries the write both before and after any
    /// critical section that assumes the data is durable.
    ///
    /// Also lets loom switch threads here, unless `has_begun_step` is true. That flag means that
    /// the caller has just taken a lock, where loom could already switch.
    pub(super) fn order_write(&self, node: NodeId, has_begun_step: bool) {
        let disk = self.run.conflict(("disk", node));
        if has_begun_step {
            disk.touch();
        } else {
            disk.begin_step();
        }
    }
}
