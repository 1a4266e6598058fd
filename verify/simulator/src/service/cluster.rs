//! The simulated cluster of a `ServiceTest`, with its settings, clients and seeded random faults.

use std::ops::Range;
use std::time::Duration;

use biglock::raft::{Change, Members, Payload, Raft, Settings};
use biglock::{NodeId, Term, Time};

use super::outcome::{Failure, Summary};
use super::rollout::{Program, Rollout};
use crate::features::Features;
use crate::workload::{LONGEST_COMMAND, NextCommand, Workload};
use crate::{DiskFaults, LinkFaults, Plan, Sim, diagram};

/// The size of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub(super) nodes: u64,
    pub(super) clients: usize,
    pub(super) duration: Duration,
}

#[derive(Clone, Copy)]
enum Fault {
    Crash,
    CrashAll,
    Isolate,
    Partition,
    LoseMessages,
    StallDisk,
    Transfer,
    ReplaceMember,
    /// Only in a [rollout](super::rollout).
    Deploy,
}

/// The faults to inject. Each round injects every fault once, in a random order.
const ROUND: [Fault; 8] = [
    Fault::Crash,
    Fault::CrashAll,
    Fault::Isolate,
    Fault::Partition,
    Fault::LoseMessages,
    Fault::StallDisk,
    Fault::Transfer,
    Fault::ReplaceMember,
];

/// How long the cluster may take to recover once the faults end. The limit is generous, because a
/// node that was told of its removal waits a long time before it contacts the cluster again.
pub(super) const RECOVERY: Duration = Duration::from_secs(120);

/// A callback that runs after each simulation event.
pub(super) type Observer<'a> = &'a mut dyn FnMut(&Sim);

pub(super) struct Cluster {
    pub(super) sim: Sim,
    size: Size,
    /// The program under test.
    pub(super) program: Program,
    pub(super) rollout: Option<Rollout>,
    /// The seed, and the numbers of crashes and partitions so far.
    summary: Summary,
}

impl Cluster {
    /// Creates the initial members, plus one spare node that waits to be added. Starts none of
    /// them.
    pub(super) fn new(
        seed: u64,
        size: Size,
        program: Program,
        rollout: Option<Rollout>,
    ) -> Cluster {
        let mut sim = Sim::of_machines(seed, 0, DiskFaults::default(), |_| {});
        sim.let_clocks_drift(10_000);
        let checks = &mut sim.context.checks;
        checks.has_service = true;
        checks.has_typed_commands = program().command_check().is_some();
        checks.service_snapshots = rollout.as_ref().map(|_| Vec::new());
        let founders = Members::voting((1..=size.nodes).map(NodeId));
        for id in (1..=size.nodes + 1).map(NodeId) {
            let members = Some(founders.clone()).filter(|members| members.contains(id));
            let settings = Settings {
                max_payload: 2 * LONGEST_COMMAND,
                snapshot_every: sim.random().usize(1_000..8_000),
                keep_entries: sim.random().u64(..8),
                ..Settings::new(id, members.unwrap_or_default())
            };
            // `add_machine` enables snapshot files on nodes with an even ID. Those nodes exercise
            // `freeze` and `restore_from`, while the others use `snapshot` and `restore`.
            sim.add_machine(settings, DiskFaults::default());
        }
        for machine in sim.machines.values_mut() {
            let first = rollout.as_ref().map_or(&program, |it| &it.earlier);
            (machine.service, machine.may_lack_version) = (Some(first.clone()), rollout.is_some());
            machine.apply_time = Some(Duration::ZERO..Duration::from_millis(2));
            machine.features = Features {
                offers_upgrades: true,
                founds_with_latest: rollout.as_ref().is_none_or(|it| !it.begins_without_seals),
                process_checks: true,
                receives_together: true,
                apply_pause: Some(Duration::from_millis(2)),
                file_time: Some(Duration::ZERO..Duration::from_millis(30)),
                ..Features::default()
            };
        }
        let summary = Summary {
            seed,
            ..Summary::default()
        };
        Cluster {
            sim,
            size,
            program,
            rollout,
            summary,
        }
    }

    /// Runs the clients while injecting faults. Then repairs everything, and runs until all members
    /// have applied all commands.
    pub(super) fn run(&mut self, workload: &NextCommand, observer: Observer<'_>) {
        self.sim.start_all();
        for _ in 0..self.size.clients {
            let plan = Plan {
                session: self.size.duration.saturating_add(RECOVERY * 10),
                think: Duration::ZERO..Duration::from_millis(40),
                ..Plan::new(|_, _| None)
            };
            let id = self.sim.add_client(plan);
            let workload = Workload::new(id.0, self.sim.random().fork(), workload.clone());
            self.sim.clients.set_workload(id, workload);
        }
        self.pass(300..600, observer);
        if self.rollout.is_some() {
            self.cause_faults(self.size.duration / 2, observer);
            self.finish_rollout(observer);
        }
        self.cause_faults(self.size.duration, observer);
        self.finish_rollout(observer);
        self.repair();
        self.sim.act("the faults end".into());
        self.sim.stop_clients();
        let mut goal = None;
        assert!(
            self.run_until(RECOVERY, observer, |sim| has_recovered(sim, &mut goal)),
            "without faults, the cluster does not recover within {RECOVERY:?}"
        );
    }

    /// Injects faults until the simulated time `end`.
    fn cause_faults(&mut self, end: Duration, observer: Observer<'_>) {
        let mut round = Vec::new();
        while self.sim.now().since(Time::ZERO) < end {
            if round.is_empty() {
                round.extend(ROUND);
                round.extend(
                    self.rollout
                        .iter()
                        .flat_map(|_| [Fault::Deploy; ROUND.len()]),
                );
                self.sim.random().shuffle(&mut round);
            }
            if let Some(fault) = round.pop() {
                self.cause(fault, observer);
            }
            self.pass(20..700, observer);
            // One time in four, skip the repair, so that the next fault overlaps with this one.
            if self.sim.random().u8(..4) != 0 {
                self.repair();
                self.pass(0..500, observer);
            }
        }
    }

    fn cause(&mut self, fault: Fault, observer: Observer<'_>) {
        let mut ids: Vec<NodeId> = self.sim.ids().collect();
        self.sim.random().shuffle(&mut ids);
        let leader = self.sim.leader().unwrap_or(ids[0]);
        let victim = [leader, ids[0]][self.sim.random().usize(..2)];
        match fault {
            Fault::Crash => self.crash(victim),
            Fault::Deploy => self.deploy_any(victim),
            Fault::CrashAll => ids.into_iter().for_each(|id| self.crash(id)),
            Fault::Isolate => {
                ids.retain(|&id| id != victim);
                self.sim.partition(&[&ids]);
                self.summary.partitions += 1;
            }
            Fault::Partition => {
                let (left, right) = ids.split_at(self.sim.random().usize(1..ids.len()));
                self.sim.partition(&[left, right]);
                self.summary.partitions += 1;
            }
            Fault::LoseMessages => self.set_links(&LinkFaults {
                repeated: 0.1,
                ..LinkFaults::unreliable()
            }),
            Fault::StallDisk => self.sim.stall_disk(victim, Duration::from_millis(400)),
            Fault::Transfer => {
                if self.sim.transfer(leader, ids[0]).is_ok() {
                    let (from, to) = (leader.0, ids[0].0);
                    self.sim.act(format!("leader {from} hands over to {to}"));
                }
            }
            Fault::ReplaceMember => {
                // A replacement takes three changes: add a learner, promote it, and remove a voter.
                // It stays unfinished if the leader refuses one of them.
                for _ in 0..3 {
                    let has_leader = |sim: &Sim| sim.leader().is_some();
                    self.run_until(Duration::from_millis(500), observer, has_leader);
                    self.change_members(&ids);
                    self.pass(50..200, observer);
                }
            }
        }
    }

    /// Asks the leader for the next step in replacing a member: add the spare node as a learner,
    /// promote it, or remove a voter. `ids` lists all nodes in a random order.
    fn change_members(&mut self, ids: &[NodeId]) {
        let Some(leader) = self.sim.leader().and_then(|id| self.sim.raft(id)) else {
            return;
        };
        let (members, leader) = (leader.members(), leader.id());
        let outsider = ids.iter().find(|&&id| !members.contains(id));
        let (verb, id, change) = match (outsider, members.learners().next()) {
            (Some(&id), _) => {
                let address = String::new();
                ("add", id, Change::AddLearner { id, address })
            }
            (None, Some(id)) => ("promote", id, Change::Promote(id)),
            (None, None) => ("remove", ids[0], Change::Remove(ids[0])),
        };
        let what = format!("leader {} is asked to {verb} {}", leader.0, id.0);
        self.sim.act(what);
        // A refusal is harmless, because the next call retries the same step.
        let _ = self.sim.change_members(leader, &change);
    }

    pub(super) fn crash(&mut self, id: NodeId) {
        self.summary.crashes += u64::from(self.sim.is_up(id));
        self.sim.crash(id);
    }

    fn set_links(&mut self, links: &LinkFaults) {
        self.sim.network().weather = links.clone();
        self.sim.network().to_clients = links.clone();
    }

    pub(super) fn repair(&mut self) {
        self.sim.heal();
        self.set_links(&LinkFaults::fair());
        self.replace_stopped_programs();
        self.sim.start_all();
    }

    /// Runs the simulation for a random number of milliseconds in the range `millis`.
    pub(super) fn pass(&mut self, millis: Range<u64>, observer: Observer<'_>) {
        let time = Duration::from_millis(self.sim.random().u64(millis));
        self.run_until(time, observer, |_| false);
    }

    pub(super) fn run_until(
        &mut self,
        limit: Duration,
        observer: Observer<'_>,
        mut done: impl FnMut(&Sim) -> bool,
    ) -> bool {
        self.sim.run_until(limit, |sim| {
            observer(sim);
            done(sim)
        })
    }

    pub(super) fn summary(&self) -> Summary {
        let sim = &self.sim;
        let mut summary = Summary {
            fingerprint: sim.fingerprint(),
            duration: sim.now().since(Time::ZERO),
            commands: sim.clients().map(|id| sim.operations(id)).sum(),
            restores: sim.context.checks.restores.len() as u64,
            ..self.summary.clone()
        };
        for entry in (1..=sim.last_committed()).filter_map(|index| sim.committed(index)) {
            summary.member_changes += u64::from(matches!(entry.payload, Payload::Members(_)));
        }
        summary
    }

    /// Builds the failure report for this run, with `message` and a diagram of the last events.
    pub(super) fn failure(&self, message: &str) -> Failure {
        let mistake = message.lines().next().unwrap_or_default();
        // The test harness gives the thread the name of the test.
        let thread = std::thread::current();
        Failure {
            seed: self.summary.seed,
            message: message.into(),
            picture: diagram::draw(&self.sim.context.recording, mistake),
            test: thread
                .name()
                .filter(|name| *name != "main")
                .map(String::from),
        }
    }
}

/// Whether all clients have their replies, and all members have applied the log that the leader had
/// by then. `goal` keeps that leader's term and last index, because timers may keep appending.
fn has_recovered(sim: &Sim, goal: &mut Option<(Term, u64)>) -> bool {
    let is_followed = |leader: &Raft| {
        goal.take_if(|(term, _)| *term != leader.term());
        let (_, last) = *goal.get_or_insert((leader.term(), leader.log().last().index));
        leader.members().ids().all(|id| sim.applied(id) >= last)
    };
    let leader = sim.leader().and_then(|id| sim.raft(id));
    sim.clients_are_idle() && leader.is_some_and(is_followed)
}
