//! Rolls out a later version of a typed service in a simulated cluster, as a careless operator
//! would: nodes move between the programs in any order, and the upgrade is requested at any time.

use std::rc::Rc;
use std::time::Duration;

use biglock::{NodeId, StateMachine, typed};

use super::cluster::{Cluster, Observer, RECOVERY};
use crate::Sim;

/// Creates a node's state machine at each start.
pub(super) type Program = Rc<dyn Fn() -> Box<dyn StateMachine>>;

/// The programs that take part in a rollout, apart from the one under test.
#[derive(Clone)]
pub(super) struct Rollout {
    /// The program with which the cluster starts.
    pub(super) earlier: Program,
    /// A program that lacks some commands of its version. Its nodes may stop, but must not differ.
    pub(super) mistaken: Option<Program>,
    /// Whether the log begins without seals, like that of a cluster from an earlier release.
    pub(super) begins_without_seals: bool,
}

impl Cluster {
    /// Restarts `id` with a random program, and requests the upgrade.
    pub(super) fn deploy_any(&mut self, id: NodeId) {
        let Some(rollout) = self.rollout.clone() else {
            return;
        };
        match (self.sim.random().u8(..5), rollout.mistaken) {
            (0, _) => self.deploy(id, "the earlier", rollout.earlier),
            (1, Some(mistaken)) => self.deploy(id, "a mistaken", mistaken),
            _ => self.deploy(id, "the new", self.program.clone()),
        }
        self.request_upgrade();
    }

    /// Gives the new program to the nodes that have stopped, because theirs cannot read the log.
    pub(super) fn replace_stopped_programs(&mut self) {
        let ids: Vec<NodeId> = self.sim.ids().collect();
        for id in ids {
            let machine = &self.sim.machines[&id];
            if machine.may_lack_version && machine.node.is_some() && !self.sim.is_up(id) {
                self.deploy(id, "the new", self.program.clone());
            }
        }
    }

    /// Gives the new program to all nodes, and requests the upgrade until it has happened.
    pub(super) fn finish_rollout(&mut self, observer: Observer<'_>) {
        if self.rollout.is_none() {
            return;
        }
        let ids: Vec<NodeId> = self.sim.ids().collect();
        for id in ids {
            if self.sim.machines[&id].may_lack_version {
                self.deploy(id, "the new", self.program.clone());
                self.pass(0..100, observer);
            }
        }
        self.repair();
        let (latest, deadline) = (self.latest_version(), self.sim.now() + RECOVERY);
        let is_upgraded = |sim: &Sim| {
            let leader = sim.leader().and_then(|id| sim.raft(id));
            leader.is_some_and(|leader| leader.applied_versions().service == latest)
        };
        while !is_upgraded(&self.sim) {
            assert!(
                self.sim.now() < deadline,
                "all nodes run the new program, and the service is not upgraded"
            );
            self.request_upgrade();
            self.run_until(Duration::from_millis(200), observer, |_| false);
        }
    }

    fn deploy(&mut self, id: NodeId, name: &str, program: Program) {
        self.crash(id);
        self.sim.act(format!("server {} gets {name} program", id.0));
        let machine = self.sim.machines.get_mut(&id).expect("a machine");
        machine.may_lack_version = !Rc::ptr_eq(&program, &self.program);
        machine.service = Some(program);
        self.sim.start(id);
    }

    fn request_upgrade(&mut self) {
        let request = typed::encode_upgrade(self.latest_version());
        if let Some(leader) = self.sim.leader()
            && self.sim.propose(leader, request).is_ok()
        {
            self.sim
                .act(format!("leader {} is asked to upgrade", leader.0));
        }
    }

    fn latest_version(&self) -> u16 {
        let check = (self.program)().command_check();
        check.map_or(1, |check| check.latest())
    }
}
