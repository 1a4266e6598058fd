//! Destroys a cluster on real disks, and recovers it from the directory of one surviving node.

use biglock::raft::{Members, Settings};
use biglock::{NodeId, Stored};
use biglock_spec::invariants::enforce;

use super::recovery::settled;
use super::{Swarm, TIMEOUT};
use crate::goals::Reached;
use crate::machine::Machine;
use crate::{Disk, DiskFaults, linearizable};

impl Swarm {
    /// Crashes all nodes, and runs disaster recovery on a copy of one node's data directory. Nodes
    /// with new IDs then join the recovered cluster. The test may first damage a file in the copy;
    /// if nothing can be salvaged, the run continues with the old cluster.
    pub(super) fn recover_from_survivor(&mut self) {
        let (old_ids, id, with_damage) = (self.ids(), self.any_node(), self.one_in(2));
        old_ids.iter().for_each(|&id| self.sim.crash(id));
        let acknowledged = self.sim.disk(id).inspect(Stored::clone);
        let copy = self
            .real_disk(id)
            .salvage_copy(id, &acknowledged, with_damage);
        let Some(copy) = copy.filter(|copy| copy.stored.log.last().index > 0) else {
            return;
        };
        let (real, stored) = copy
            .recover(id, &self.real_disk(id))
            .expect("without faults, a copy is recovered");
        self.begin_recovered_cluster(id, Disk::new(DiskFaults::default()).with_real(real, stored));
        let highest = old_ids.iter().map(|id| id.0).max().unwrap_or(0);
        let joiners = [1, 2, 3].map(|more| NodeId(highest + more));
        for joiner in joiners {
            let settings = Settings::new(joiner, Members::default());
            let machine = Machine::new(joiner, settings, self.new_disk());
            self.sim.machines.insert(joiner, machine);
            self.start(joiner);
            self.set_crash_point(joiner);
        }
        self.add_clients();
        for &joiner in &joiners[..2] {
            self.add_voter(id, joiner);
        }
        self.sim.context.reaches(Reached::RecoveredCluster, true);
    }

    /// Discards all machines and clients, starts node `id` alone on `disk`, and waits until it has
    /// applied its log. The simulator's checks are reset to apply to this new cluster.
    fn begin_recovered_cluster(&mut self, id: NodeId, disk: Disk) {
        enforce(linearizable::check(self.sim.history()).map(drop));
        let (sim, stored) = (&mut self.sim, disk.inspect(Stored::clone));
        sim.act(format!("the cluster is recovered from server {}", id.0));
        let start = stored.snapshot.map(|mut start| {
            let data = disk.snapshot_data(start.last).and_then(Result::ok);
            start.data = data.expect("salvaging has verified the snapshot");
            enforce(sim.context.checks.check_snapshot(id, &start));
            let (_, registry) = sim.state_of(&start);
            (start, registry)
        });
        sim.context.checks = sim.context.checks.after_recovery(start, &stored.log);
        sim.context.planned.clear();
        sim.context.sent = Some(Vec::new());
        sim.clients = Default::default();
        let settings = Settings::new(id, Members::voting([id]));
        sim.machines = [(id, Machine::new(id, settings, disk))].into();
        self.repair();
        self.expect(TIMEOUT * 10, "a recovered node does not lead", |sim| {
            settled(sim).is_some()
        });
        let sim = &mut self.sim;
        let node = sim.machines[&id].node.as_ref().expect("the node leads");
        sim.clients.outlive_cluster(&mut sim.context, &node.store);
    }
}
