//! Checks that once all faults end, the cluster recovers without a restart and serves every call.

use std::time::Duration;

use biglock::NodeId;
use biglock::node::WaitCondition;
use biglock::raft::{Change, Members, Payload, Raft};

use super::{HEARTBEAT, Swarm, TIMEOUT};
use crate::callers::Call;
use crate::{Event, LinkFaults, Sim, linearizable};

/// The leader, if all its members follow it and have applied its whole log.
pub(super) fn settled(sim: &Sim) -> Option<&Raft> {
    let leader = sim.raft(sim.leader()?)?;
    let follows = |raft: &Raft| {
        (raft.term(), raft.leader()) == (leader.term(), Some(leader.id()))
            && raft.applied() == leader.log().last().index
            && raft.is_durable()
    };
    let all = leader
        .members()
        .ids()
        .all(|id| sim.raft(id).is_some_and(follows));
    (all && leader.transferring_to().is_none()).then_some(leader)
}

/// Whether the leader's registry lists each member's data directory ID correctly. Members whose
/// storage has no directory ID are skipped. The registry may be absent only if the leader's own
/// storage has no directory ID, because such a leader does not create a registry.
fn is_registered(sim: &Sim, leader: &Raft) -> bool {
    let Some(registry) = leader.registry() else {
        return leader.folder().is_none();
    };
    leader.members().ids().all(|id| {
        let folder = sim.raft(id).and_then(Raft::folder);
        folder.is_none() || registry.folders.get(&id) == Some(&folder)
    })
}

fn calls_have_ended(sim: &Sim) -> bool {
    let mut running = sim
        .machines
        .values()
        .filter_map(|machine| machine.node.as_ref());
    running.all(|node| !node.callers.are_busy())
}

/// Describes why the cluster has not fully recovered yet, or returns `None` if it has.
fn unfinished(sim: &Sim) -> Option<&'static str> {
    match settled(sim) {
        None => Some("the members do not catch up"),
        Some(leader) if !is_registered(sim, leader) => Some("a directory is not registered"),
        _ => (!sim.clients_are_idle() || !calls_have_ended(sim)).then_some("calls do not end"),
    }
}

impl Swarm {
    /// Ends all faults, and waits until the cluster has recovered. Returns the leader.
    pub(super) fn recover(&mut self) -> NodeId {
        self.end_faults();
        self.expect_snapshots();
        // The limit is generous because the election may need a node that was told it had been
        // removed. Such a node contacts the others again only after a long pause.
        self.expect(TIMEOUT * 150, "no leader commits its log", |sim| {
            let leader = sim.leader().and_then(|id| sim.raft(id));
            leader.is_some_and(|raft| {
                raft.commit() == raft.log().last().index
                    && sim
                        .ids()
                        .all(|id| !raft.members().votes(id) || sim.term(id) == raft.term())
            })
        });
        // Shut down the non-members, because without pre-vote a removed node keeps disrupting the
        // others.
        let members = self.members();
        let mut pause = TIMEOUT;
        for id in self.ids().into_iter().filter(|&id| !members.contains(id)) {
            self.sim.shut_down(id);
            // The stopped node may have lagged, and reported outdated data directory IDs. Members
            // remember such reports for three election timeouts, so wait until they expire.
            pause = TIMEOUT * 3;
        }
        for pause in [pause, Duration::ZERO] {
            self.sim
                .run_until(TIMEOUT * 30, |sim| unfinished(sim).is_none());
            if let Some(what) = unfinished(&self.sim) {
                panic!("without faults, {what} within {:?}", TIMEOUT * 30);
            }
            // Check again, because a node may need a snapshot now that it has caught up.
            self.expect_snapshots();
            self.sim.run_for(pause);
        }
        self.sim.context.checks.is_calm = true;
        self.any_leader()
    }

    pub(super) fn end_faults(&mut self) {
        self.sim.act("the faults end".into());
        self.sim.heal();
        self.sim.network().weather = LinkFaults::fair();
        self.sim.network().local_weather.clear();
        self.sim.stop_clients();
        let planned = &mut self.sim.context.planned;
        planned.retain(|_, event| !matches!(event, Event::Deliver(_) | Event::Foreign(_)));
        self.speed_up_disks(Duration::ZERO);
        self.free_disks();
        self.sim.context.wrong_checks.always_at.clear();
        for id in self.ids() {
            self.sim.disk(id).change(|disk| disk.fails = false);
            self.sim.disk(id).damage_up_to(0, 0);
        }
        if self
            .sim
            .ids()
            .any(|id| self.sim.is_up(id) && self.sim.disk(id).has_failed())
        {
            // A leader that has lost data first transfers its leadership and then stops. Let it
            // finish, so that it can be restarted below.
            self.sim.run_for(TIMEOUT * 2);
        }
        // Give preempted threads time to report a failed write before the nodes are restarted.
        self.sim.run_for(HEARTBEAT * 2);
        let short = Duration::ZERO..Duration::from_micros(500);
        for id in self.ids() {
            self.start(id);
            let machine = self.machine(id);
            machine.disk.change(|disk| disk.latency = short.clone());
            machine.apply_time = machine.apply_time.as_ref().map(|_| short.clone());
            machine.features.file_time = Some(short.clone());
            machine.features.preemption = None;
        }
    }

    pub(super) fn members(&self) -> Members {
        let leader = self.sim.leader().and_then(|id| self.sim.raft(id));
        leader
            .expect("without faults, the leader stays")
            .members()
            .clone()
    }

    /// Makes a call that must succeed in less than a heartbeat interval, which shows that it does
    /// not depend on the next heartbeat.
    fn succeed(&mut self, id: NodeId, what: &str, call: Call) {
        assert!(self.call(id, call), "without faults, {id} refuses {what}");
        self.expect(
            HEARTBEAT * 3 / 4,
            &format!("{what} at {id} does not end"),
            calls_have_ended,
        );
    }

    pub(super) fn commit_everywhere(&mut self, leader: NodeId) {
        let size = self.sim.raft(leader).map_or(0, Raft::max_command);
        self.succeed(
            leader,
            "a proposal",
            Call::Propose(Payload::Command(vec![b'x'; size].into())),
        );
        self.expect(HEARTBEAT * 4, "an entry is not applied everywhere", |sim| {
            settled(sim).is_some()
        });
    }

    /// Checks that the recovered cluster serves every kind of call, and fails over if its leader
    /// crashes.
    pub(super) fn check_service(&mut self, leader: NodeId) {
        if let Err(violation) = linearizable::check(self.sim.history()) {
            panic!("{violation}");
        }
        let (term, members) = (self.sim.term(leader), self.members());
        self.check_reports();
        self.check_idle_cluster(&members);
        self.commit_everywhere(leader);
        for id in members.ids() {
            let committed = self.sim.last_committed();
            self.succeed(id, "a read", Call::Read);
            assert_eq!(self.sim.last_committed(), committed, "a read adds an entry");
            // This also checks the node's state, because the simulator compares every snapshot with
            // the result of replaying the log.
            self.succeed(id, "a snapshot", Call::Snapshot);
        }
        self.succeed(leader, "a confirmation", Call::Confirm);
        for id in members.learners() {
            // Wait for the learner to catch up before promoting it, as `Node::change_members` does.
            self.call(leader, Call::Watch(WaitCondition::Learner(id)));
            self.await_calls();
            self.succeed(leader, "a promotion", Call::Change(Change::Promote(id)));
        }
        let other = members.ids().find(|&id| id != leader);
        if let Some(id) = other.filter(|_| self.shared.pre_vote && members.len() > 2) {
            self.sim.network().cut(leader, id);
            self.sim.run_for(TIMEOUT);
            self.sim.heal();
        }
        self.commit_everywhere(leader);
        assert!(
            self.sim.term(leader) == term,
            "a leader with a healthy majority is deposed"
        );
        if let Some(to) = other {
            // Wait until the leader knows that the target is up to date. Its ack may still be in
            // transit.
            self.expect(HEARTBEAT, "a follower does not confirm the log", |sim| {
                let followers = sim
                    .raft(leader)
                    .map(|raft| raft.followers(sim.clock(leader)));
                followers.is_some_and(|all| all.get(&to).is_some_and(|target| target.lag == 0))
            });
            assert!(
                self.transfer(leader, to),
                "without faults, {leader} refuses a transfer"
            );
            self.expect(HEARTBEAT * 3, "a transfer does not end", |sim| {
                sim.leads(to) && settled(sim).is_some()
            });
            if members.len() > 2 {
                self.check_failover(to);
            }
        }
        self.ids().into_iter().for_each(|id| self.sim.shut_down(id));
    }

    /// An idle cluster sends only heartbeats, writes nothing, and keeps its logs short.
    fn check_idle_cluster(&mut self, members: &Members) {
        let writes = |sim: &Sim| sim.ids().map(|id| sim.disk(id).writes()).sum::<u64>();
        let (sent, written) = (self.sim.traffic().messages, writes(&self.sim));
        self.sim.run_for(HEARTBEAT * 4);
        let (sent, size) = (self.sim.traffic().messages - sent, members.len() as u64);
        assert!(
            sent <= 12 * size,
            "an idle cluster sends {sent} messages in four rounds"
        );
        assert!(
            writes(&self.sim) <= written + size,
            "an idle cluster keeps writing"
        );
        for raft in members.ids().filter_map(|id| self.sim.raft(id)) {
            let (id, settings) = (raft.id(), raft.settings());
            let log = self.sim.disk(id).inspect(|stored| stored.log.bytes());
            let limit = settings.snapshot_every.max(raft.snapshot_bytes() as usize);
            assert!(
                log <= 2 * limit,
                "{id} takes no snapshot of its log of {log} bytes"
            );
            let node = self.sim.machines[&id].node.as_ref();
            assert!(
                node.map(|node| node.shared.metrics())
                    .is_some_and(|seen| seen.disk_hung + seen.disk_stalled_followers == 0),
                "without faults, {id} reports a hung disk or a stalled follower"
            );
            assert!(
                !raft.is_removed(),
                "{id} is a member, and reports its removal"
            );
            assert!(
                self.shared.long_messages == (raft.max_command() > settings.max_command()),
                "the longest command of {id} does not fit the transports of the members"
            );
        }
    }

    fn check_failover(&mut self, leader: NodeId) {
        self.sim.crash(leader);
        if self.shared.process_checks && !self.shared.leases {
            self.expect(
                HEARTBEAT * 3,
                "the end of the leader is not noticed",
                |sim| sim.ids().any(|id| sim.is_campaigning(id)),
            );
        }
        self.expect(TIMEOUT * 20, "no leader follows one that crashed", |sim| {
            sim.leader().is_some()
        });
    }
}
