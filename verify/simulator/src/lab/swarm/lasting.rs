//! Faults that last. Meanwhile each call must end, and a working majority must commit.

use std::ops::Range;
use std::time::Duration;

use biglock::raft::Payload;

use super::faults::Fault;
use super::{HEARTBEAT, Swarm, TIMEOUT};
use crate::callers::Call;
use crate::goals::Reached;
use crate::{Event, LinkFaults, Sim};

/// The faults that can last, each with the chance of one in so many.
const LASTING: [(Fault, u32); 9] = [
    (Fault::PartialPartition, 2),
    (Fault::HangDisk, 2),
    (Fault::FillDisks, 5),
    (Fault::WrongChecks, 6),
    (Fault::CutLink, 6),
    (Fault::Crash, 6),
    (Fault::Degrade, 8),
    (Fault::SlowDisks, 8),
    (Fault::ForeignFolder, 12),
];

/// The time in which a working majority must commit an entry, with fast and with slow disks.
const LIMITS: [Duration; 2] = [TIMEOUT.saturating_mul(40), TIMEOUT.saturating_mul(400)];

impl Swarm {
    /// Adds some lasting faults to the present ones, or to a repaired cluster. No fault changes
    /// until the checks have ended.
    pub(super) fn endure_faults(&mut self) {
        let preemptions = self.end_random_faults();
        self.faults_last = true;
        if !self.one_in(4) {
            self.repair();
            self.expect_commit();
        }
        for (fault, one_in) in LASTING {
            if self.one_in(one_in) {
                // A fault matters most where the leader still relies on a node.
                let mut victims = self.quorum_of_leader();
                victims.push(self.any_node());
                let (leader, any) = (self.any_leader(), self.choose(&victims));
                let id = match fault {
                    Fault::PartialPartition => self.choose(&[leader, leader, any]),
                    _ => any,
                };
                self.cause(fault, id);
            }
        }
        self.sim.act("these faults last".into());
        if self.one_in(2) {
            self.disturb_steady_leader();
        }
        self.expect_commit();
        self.disturb_steady_leader();
        self.expect_ends_of_calls();
        self.check_reports();
        self.faults_last = false;
        for (machine, preemption) in self.sim.machines.values_mut().zip(preemptions) {
            machine.features.preemption = preemption;
        }
        self.sim.context.wrong_checks.are_sporadic = self.shared.sporadic_checks;
        if !self.one_in(4) {
            self.repair();
        }
    }

    /// Ends the faults that hit at random, because they can delay any step without a limit. Returns
    /// the former preemption of each machine.
    fn end_random_faults(&mut self) -> Vec<Option<Range<Duration>>> {
        // A candidate waits for the reply of its leader only a little longer than for the others.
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

    /// Proposes commands until a new one is committed, or until the cluster need not commit.
    pub(super) fn expect_commit(&mut self) {
        let is_slow = self.sim.ids().any(|id| self.is_slow(id));
        let (limit, begin) = (LIMITS[usize::from(is_slow)], self.sim.now());
        let logs = self.sim.ids().filter_map(|id| self.sim.raft(id));
        // No entry that is on its way counts.
        let old = logs.map(|raft| raft.log().last()).max().unwrap_or_default();
        let has_committed = |sim: &Sim| {
            let index = sim.last_committed();
            (sim.committed(index)).is_some_and(|entry| (entry.term, index) > (old.term, old.index))
        };
        while self.must_commit() {
            assert!(
                self.sim.now() < begin + limit,
                "a majority can write and reach each other, and commits nothing within {limit:?}"
            );
            let leader = self.sim.leader().unwrap_or_else(|| self.any_node());
            self.call(leader, Call::Propose(Payload::Command("x".into())));
            if self.sim.run_until(TIMEOUT / 2, has_committed) {
                return self.sim.context.reaches(Reached::CommitDuringFault, true);
            }
            self.check_deadlines();
        }
    }

    /// Makes calls to each node, and waits until all calls have ended.
    fn expect_ends_of_calls(&mut self) {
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
        self.await_calls();
    }

    /// Waits for the calls that their nodes must end in time.
    pub(super) fn await_calls(&mut self) {
        let have_ended = |sim: &Sim| {
            let mut running = sim.machines.values().flat_map(|machine| &machine.node);
            running.all(|node| !node.callers.have_deadline())
        };
        let end = self.sim.now() + LIMITS[1];
        while !self.sim.run_until(TIMEOUT / 2, have_ended) {
            self.check_deadlines();
            assert!(self.sim.now() < end, "a call does not end");
        }
    }
}
