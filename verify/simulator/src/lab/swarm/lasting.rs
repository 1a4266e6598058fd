//! The phase of a randomised test in which some faults stay in place. Every API call must still
//! return, and once the test has repaired a majority of the nodes, those nodes must serve requests.
//!
//! The majority must also stay available if snapshot I/O then hangs on every node, or if all disks
//! become full or equally slow. The faulty minority is disconnected for these cases, and whenever
//! pre-vote or check-quorum is disabled.

use std::ops::Range;
use std::time::Duration;

use biglock::NodeId;

use super::faults::Fault;
use super::recovery::settled;
use super::{HEARTBEAT, Swarm, TIMEOUT};
use crate::callers::Call;
use crate::{Event, LinkFaults, Sim};

/// The faults that can persist. An entry `(fault, n)` is injected with a probability of 1 in `n`.
const LASTING: [(Fault, u32); 10] = [
    (Fault::PartialPartition, 2),
    (Fault::HangDisk, 2),
    (Fault::HangFiles, 5),
    (Fault::FillDisks, 5),
    (Fault::WrongChecks, 6),
    (Fault::CutLink, 6),
    (Fault::Crash, 6),
    (Fault::Degrade, 8),
    (Fault::SlowDisks, 8),
    (Fault::ForeignDirectory, 12),
];

/// A call that takes longer than this is considered hung.
const LONGEST_CALL: Duration = TIMEOUT.saturating_mul(400);

impl Swarm {
    /// Injects persistent faults, usually after repairing the earlier faults. Then heals only a
    /// majority of the nodes, and checks that this majority makes progress.
    pub(super) fn endure_faults(&mut self) {
        let preemptions = self.end_random_faults();
        self.faults_last = true;
        if !self.one_in(4) {
            self.repair();
            self.sim
                .run_until(TIMEOUT * 4, |sim| settled(sim).is_some());
        }
        let victims = self.cause_lasting_faults();
        self.call_each_node();
        // Stop the clients, because their calls could fill a node's small queues. The node would
        // then be right to refuse the calls of the liveness check.
        self.sim.stop_clients();
        let majority = self.choose_majority(&victims);
        self.heal_only(&majority);
        let leader = self.expect_progress(&majority);
        self.await_calls();
        self.disturb_leader(leader, &majority);
        self.check_reports();
        self.faults_last = false;
        for (machine, preemption) in self.sim.machines.values_mut().zip(preemptions) {
            machine.features.preemption = preemption;
        }
        self.sim.context.wrong_checks.are_sporadic = self.shared.sporadic_checks;
        if !self.one_in(4) {
            self.repair();
        }
        self.add_clients();
    }

    /// Injects a random selection of the `LASTING` faults. Returns the nodes that they targeted.
    fn cause_lasting_faults(&mut self) -> Vec<NodeId> {
        let mut victims = Vec::new();
        for (fault, one_in) in LASTING {
            if self.one_in(one_in) {
                // Prefer voters that are still connected to the leader, because its quorum depends
                // on them.
                let (leader, members) = (self.any_leader(), self.committed_members());
                let linked = members.voters().filter(|&id| self.are_linked(leader, id));
                let mut targets: Vec<NodeId> = linked.collect();
                targets.push(self.any_node());
                let any = self.choose(&targets);
                let id = match fault {
                    Fault::PartialPartition => self.choose(&[leader, leader, any]),
                    _ => any,
                };
                self.cause(fault, id);
                victims.push(id);
            }
        }
        victims
    }

    /// Turns off intermittent faults such as message loss and thread preemption, because they could
    /// delay progress indefinitely. Returns each machine's previous preemption setting.
    fn end_random_faults(&mut self) -> Vec<Option<Range<Duration>>> {
        // Give all links nearly the same delay. If the failure detector wrongly reports the leader
        // as dead, a follower campaigns. The leader's refusal stops that campaign only if it
        // arrives at about the same time as the other nodes' replies.
        self.sim.network().weather = LinkFaults {
            delay: HEARTBEAT / 80..HEARTBEAT / 70,
            ..LinkFaults::fair()
        };
        self.sim.network().local_weather.clear();
        let context = &mut self.sim.context;
        context.wrong_checks.are_sporadic = false;
        let soon = context.now + HEARTBEAT / 10;
        let planned = &mut context.planned;
        planned.retain(|&(at, _), event| at < soon || !matches!(event, Event::Deliver(_)));
        let machines = self.sim.machines.values_mut();
        machines
            .map(|machine| machine.features.preemption.take())
            .collect()
    }

    /// Makes API calls on every node. Each call must eventually return, whatever faults its node
    /// has.
    fn call_each_node(&mut self) {
        for id in self.ids() {
            let payload = self.payload(id);
            self.call(id, Call::Propose(payload));
        }
        self.sim.run_for(HEARTBEAT / 4);
        for id in self.ids() {
            let call = match self.sim.random().u8(..8) {
                0 => Call::Backup,
                1 => Call::Confirm,
                2 => Call::FailingQuery,
                _ => Call::Read,
            };
            self.call(id, call);
        }
    }

    /// Waits for all pending calls that have a deadline, and checks that none exceeds it.
    pub(super) fn await_calls(&mut self) {
        let have_ended = |sim: &Sim| {
            let mut running = sim.machines.values().flat_map(|machine| &machine.node);
            running.all(|node| !node.callers.have_deadline())
        };
        let end = self.sim.now() + LONGEST_CALL;
        while !self.sim.run_until(TIMEOUT / 2, have_ended) {
            self.check_deadlines();
            assert!(self.sim.now() < end, "a call does not end");
        }
    }
}
