//! Checks the properties that must hold after any two operations have raced. During these checks,
//! the cluster runs on a fixed schedule.

use std::sync::Arc;
use std::time::Duration;

use biglock::{DiskCondition, Members, NodeId, Outside, Payload, RoleKind, Stopped, Time};
use loom::thread::Thread;

use super::calls::Ends;
use super::scene::{Effect, Scene};
use super::states::State;
use crate::world::{Cluster, HEARTBEAT, Member, Task};

/// How long a check waits, in simulated time. It covers any call's timeout plus an election.
const TIMEOUT: Duration = Duration::from_secs(3);

/// One of the racing operations, and the task that runs it.
pub(super) struct Side {
    pub(super) name: &'static str,
    pub(super) task: Arc<Task>,
    pub(super) ends: Ends,
    pub(super) effect: Effect,
}

/// The cluster after a race, and the context that the checks need.
pub(super) struct Aftermath<'a> {
    cluster: Cluster,
    scene: &'a Scene,
    state: &'a State,
    sides: &'a [Side],
    /// The time at the end of the race.
    began: Time,
    /// The nodes that were already stopped in the starting state.
    stopped_before: Vec<u64>,
}

/// What was true before the race.
pub(super) struct Before {
    /// The last index in any log.
    last: u64,
    term: u64,
    stopped: Vec<u64>,
}

impl Before {
    pub(super) fn of(cluster: &Cluster) -> Before {
        let views = cluster.members.iter().map(|member| member.host.view());
        let stopped = cluster
            .members
            .iter()
            .filter(|member| member.host.view().stopped);
        Before {
            last: views.clone().map(|view| view.last).max().unwrap_or(0),
            term: latest_term(cluster),
            stopped: stopped.map(|member| member.id).collect(),
        }
    }
}

pub(super) fn latest_term(cluster: &Cluster) -> u64 {
    let terms = (cluster.members.iter()).map(|member| member.host.view().hard_state.term.0);
    terms.max().unwrap_or(0)
}

/// Checks the properties that must hold whichever operations have raced.
pub(super) fn check(
    cluster: Cluster,
    (scene, state): (&Scene, &State),
    sides: &[Side],
    before: &Before,
) {
    let mut after = Aftermath {
        cluster,
        scene,
        state,
        sides,
        began: scene.member.now(),
        stopped_before: before.stopped.clone(),
    };
    after.calls_end(Ends::Always);
    scene.member.host.fail_no_more();
    scene.member.host.stall_reads(0);
    let has_committed = after.healthy_majority_commits();
    after.end_faults();
    after.calls_end(Ends::WithDisk);
    if !has_committed {
        after.commit();
    }
    after.members_catch_up();
    after.leader_keeps_its_term(before);
    after.no_trouble_remains();
    after.stop_ends_waits();
    after.log_agrees_with_results(before);
    after.node_restarts();
}

impl Aftermath<'_> {
    /// Runs the cluster until `done` holds, or panics with `failure` after `TIMEOUT`.
    ///
    /// The clock advances by at most one heartbeat interval per step, and never skips over a
    /// multiple of the node's election timeout. An API call that times out can therefore assert
    /// exactly how long it waited.
    fn run_until(&mut self, failure: &str, mut done: impl FnMut(&mut Self) -> bool) {
        let timeout = self.scene.member.host.election_timeout().as_nanos();
        let deadline = self.scene.member.now() + TIMEOUT;
        loop {
            self.work();
            if done(self) {
                return;
            }
            let now = self.scene.member.now();
            assert!(now < deadline, "{failure}");
            let to_timeout = timeout - now.since(self.began).as_nanos() % timeout;
            let to_timeout = Duration::from_nanos(to_timeout as u64);
            self.cluster.tick(HEARTBEAT.min(to_timeout));
        }
    }

    /// Runs the cluster until it is idle, without advancing time.
    ///
    /// If a disk read is stalled, the node takes two snapshots before the read resumes, so that the
    /// read finds its data deleted. A single snapshot would not delete the data, because the
    /// storage keeps entries for lagging followers until the next snapshot.
    fn work(&mut self) {
        loop {
            self.run_threads();
            let stalled = self.scene.member.host.take_stalled();
            if stalled.is_empty() {
                return;
            }
            for _ in 0..2 {
                drop(
                    self.cluster
                        .leader()
                        .map(|leader| leader.node.propose("later")),
                );
                self.run_threads();
                drop(self.scene.member.node.snapshot_async().started());
                self.run_threads();
            }
            stalled.iter().for_each(Thread::unpark);
        }
    }

    fn run_threads(&mut self) {
        self.cluster.follow_clock(self.scene.member.id);
        self.cluster.has_sleepers = self.sides.iter().any(|side| side.task.is_blocked());
        self.cluster.refresh();
        self.cluster.work_until(|_| false);
    }

    /// Asserts that every call returns, except those that may wait forever (`Ends::AtGoal`). If the
    /// disk is hung, a call has to return only if its `Ends` value is at most `limit`.
    fn calls_end(&mut self, limit: Ends) {
        let limit = if self.scene.member.host.is_hung() {
            limit
        } else {
            Ends::WithDisk
        };
        for side in self.sides.iter().filter(|side| side.ends <= limit) {
            if !side.task.has_ended() {
                let is_hung = self.scene.member.host.is_hung();
                self.reached_if(true, "a call outlasts its race");
                self.reached_if(is_hung, "a call ends although the disk hangs");
            }
            let failure = format!("the call {} never ends", side.name);
            self.run_until(&failure, |_| side.task.has_ended());
        }
    }

    /// Marks `goal` as reached if `has_arisen`. The goals show that no check passes vacuously.
    fn reached_if(&self, has_arisen: bool, goal: &'static str) {
        if has_arisen {
            self.scene.world.reached(goal);
        }
    }

    fn is_healthy(&self, member: &Member) -> bool {
        let is_isolated = self.scene.record().isolated.contains(&member.id);
        !is_isolated && !member.host.is_hung() && !member.host.view().stopped
    }

    /// If a majority of the voters is healthy, checks that it commits while the faults are still
    /// active. Returns whether such a majority exists.
    ///
    /// Only a fault or a forced membership change may leave the cluster without a healthy majority.
    fn healthy_majority_commits(&mut self) -> bool {
        let members = &self.cluster.members;
        let healthy = members.iter().filter(|member| self.is_healthy(member));
        let healthy = healthy.map(|member| NodeId(member.id)).collect();
        let latest = members.iter().filter_map(|member| member.host.members());
        let mut known = latest.chain([self.scene.world.committed_members()]);
        let suffice = |members: Members| members.is_empty() || members.are_majority(&healthy);
        let has_majority = known.all(suffice);
        let has_fault = self.sides.iter().any(|side| side.effect == Effect::Fault);
        assert!(
            has_majority || has_fault || self.state.effect == Effect::Fault,
            "a change that was not forced leaves the cluster without a healthy majority"
        );
        self.reached_if(has_majority && has_fault, "a commit during a fault");
        if has_majority {
            self.commit();
        }
        has_majority
    }

    fn commit(&mut self) {
        let first = self.scene.world.commit_index() + 1;
        let last = Payload::Command("last".into());
        self.run_until("a healthy majority commits nothing", |after| {
            let leader = after.cluster.leader();
            if let Some(leader) = leader.filter(|leader| after.is_healthy(leader)) {
                drop(leader.node.propose("last"));
                after.work();
            }
            let entries = after.scene.world.committed_from(first);
            entries.iter().any(|(_, entry)| entry.payload == last)
        });
    }

    /// Heals the network and the disk, and restarts stopped nodes. If the node under test has
    /// stopped, asserts that the cause was a requested shutdown or an injected fault.
    fn end_faults(&mut self) {
        let Scene { world, member, .. } = self.scene;
        world.mend();
        self.scene.record().isolated.clear();
        if member.host.is_hung() {
            member.host.end_hang();
            self.cluster.has_sleepers = true;
            self.cluster.refresh();
        }
        for id in std::mem::take(&mut self.stopped_before) {
            self.cluster.restart(id);
        }
        if !member.host.view().stopped {
            return;
        }
        match member.node.shutdown() {
            Ok(()) if self.scene.record().is_stopped => {}
            Err(Stopped::Storage(_) | Stopped::StateMachineFailed(_))
                if member.host.has_failed() =>
            {
                world.reached("a node stops for a fault")
            }
            other => panic!("a node stops for a fault that has not happened: {other:?}"),
        }
        self.calls_end_with_the_node();
        self.cluster.restart(member.id);
    }

    fn calls_end_with_the_node(&mut self) {
        self.work();
        for Side { name, task, .. } in self.sides {
            assert!(task.has_ended(), "{name} still waits on a stopped node");
        }
    }

    /// The nodes that belong to the cluster.
    fn members(&self) -> impl Iterator<Item = &Member> {
        let members = self.scene.world.committed_members();
        let is_member = move |id| members.contains(NodeId(id));
        self.cluster
            .members
            .iter()
            .filter(move |member| is_member(member.id))
    }

    fn members_catch_up(&mut self) {
        self.run_until("a member never catches up", |after| {
            let commit = after.scene.world.commit_index();
            let is_current = |member: &Member| {
                let view = member.host.view();
                assert!(!view.stopped, "node {} stops without a fault", member.id);
                view.leader.is_some() && (view.applied, view.last) == (commit, commit)
            };
            after.members().all(is_current)
        });
    }

    fn leader_keeps_its_term(&self, before: &Before) {
        let may_lose_term = self.scene.record().may_lose_term;
        let has_tried = (self.sides.iter()).any(|side| side.effect == Effect::Leadership);
        self.reached_if(
            has_tried && !may_lose_term,
            "a failed command keeps the term",
        );
        assert!(
            may_lose_term || latest_term(&self.cluster) == before.term,
            "the leader has lost its term without a fault and without a successful command"
        );
    }

    /// Checks that the node reports only injected faults, and that finished calls have left no
    /// state behind, such as a waiter or a pending leadership transfer.
    fn no_trouble_remains(&mut self) {
        let Member { node, host, .. } = self.cluster.member(self.scene.member.id);
        let status = node.status();
        let has_hung = self.state.effect == Effect::Fault;
        assert!(
            status.mismatches.is_empty()
                && (status.disk.condition == DiskCondition::Healthy || has_hung)
                && (status.disk.failed_reads == 0 || host.has_failed()),
            "a node reports a fault that has not happened: {status:?}"
        );
        assert!(
            status.role != RoleKind::Leader || status.transferring_to.is_none(),
            "a transfer outlasts its call"
        );
        let (monitor, outside) = (node.internals().monitor(), &mut Outside::caller());
        let members = monitor.enter(outside, "read the members", |section| {
            section.raft.members().clone()
        });
        assert!(
            host.members().is_none_or(|known| known == members),
            "the transport does not have the latest members"
        );
        self.run_until("a node keeps a caller that has its result", |after| {
            let open = after.sides.iter().filter(|side| !side.task.has_ended());
            let node = &after.cluster.member(after.scene.member.id).node;
            node.metrics().waiting_callers <= open.count() as u64
        });
    }

    /// Shuts the node down, and checks that this ends all remaining waits and sleeping threads.
    fn stop_ends_waits(&mut self) {
        self.scene.record().is_over = true;
        let waits = self.sides.iter().any(|side| !side.task.has_ended());
        self.reached_if(waits, "a stop ends a wait");
        let _checked_before = self.scene.member.node.shutdown();
        self.calls_end_with_the_node();
    }

    /// Checks the committed log against the callers' results. It must contain no command that was
    /// reported as refused or lost, and the number of membership changes must match the results.
    fn log_agrees_with_results(&self, before: &Before) {
        let (record, mut changes) = (self.scene.record(), 0);
        for (index, entry) in self.scene.world.committed_from(before.last + 1) {
            assert!(
                !record.lost_requests.contains(&(index, entry.term)),
                "the session request at index {index} is committed, and was reported as lost"
            );
            match &entry.payload {
                Payload::Command(command) => assert!(
                    !record.never_committed.contains(command),
                    "{command:?} is committed, and was reported as refused or lost"
                ),
                Payload::Members(_) => changes += 1,
                _ => {}
            }
        }
        let has_refusal = !record.never_committed.is_empty();
        self.reached_if(has_refusal, "a command is refused or lost");
        let (reported, undecided) = record.changes;
        assert!(
            (reported..=reported + undecided).contains(&changes),
            "{changes} changes of the members are committed, and {reported} were reported"
        );
    }

    /// Restarts the idle node, and checks that it keeps its term, vote and log.
    ///
    /// An on-disk state machine must also resume at its persisted applied index (bookmark). The
    /// node then takes a snapshot, which makes the fake disk compare the resumed sessions, registry
    /// and state with a replay of the committed entries.
    fn node_restarts(&mut self) {
        let id = self.scene.member.id;
        let _checked_before = self.cluster.member(id).node.shutdown();
        let before = self.cluster.member(id).host.view();
        self.cluster.restart(id);
        let Member { node, host, .. } = self.cluster.member(id);
        let (view, applied) = (host.view(), before.applied);
        assert!(
            (view.hard_state, view.last) == (before.hard_state, before.last),
            "an idle node loses its term, its vote or entries in a restart"
        );
        if !self.state.is_on_disk() {
            return;
        }
        self.reached_if(true, "a node resumes on its bookmarks");
        assert_eq!(view.applied, applied, "a node resumes at its state");
        drop(node.snapshot_async().started());
        self.work();
        let stored = self.scene.world.disk(id).snapshot;
        let stored = stored.map(|snapshot| snapshot.last.index);
        assert!(stored >= Some(applied), "a resumed node takes no snapshot");
    }
}
