//! Runs the loop iterations of a simulated node's threads, and sets the timers that wake
//! the threads.

use std::time::Duration;

use biglock::lock::Guarded;
use biglock::node::{Job, NodeState, WaiterKind};
use biglock::raft::Ballot;
use biglock::{Stopped, Time};

use super::{LAG, Machine, Thread, Woken};
use crate::{Context, Event, NodeEvent, between};

impl Machine {
    /// Runs every thread that has been woken or whose deadline has passed, until all threads are
    /// waiting again. Then sets the timer for the next deadline.
    pub(crate) fn settle(&mut self, context: &mut Context) {
        let timers_fire = self.node.as_ref().map(|node| node.pause.timers_fire);
        if let Some(later) = timers_fire.filter(|&at| context.now < at) {
            return self.arm_for(context, later);
        }
        // Occasionally simulate a scheduling delay, so that other events happen before the threads
        // run.
        if context.random.u8(..16) == 0 {
            let later = context.now + between(&mut context.random, &LAG);
            return self.arm_for(context, later);
        }
        let now = self.clock.at(context.now);
        loop {
            let Some(node) = &self.node else {
                return;
            };
            let due = |who| node.shared.alarm(who).is_some_and(|at: Time| at <= now);
            let (election_due, leader_due) = (due(WaiterKind::Election), due(WaiterKind::Leader));
            let apply_due = due(WaiterKind::Apply);
            let check_due = self.file_check_due().is_some_and(|at| at <= now);
            let Woken {
                election,
                leader,
                disk,
                apply,
                snapshot,
                transfer,
            } = node.woken;
            let turned = (election || election_due) && self.election_iteration(context)
                || (leader || leader_due) && self.leader_iteration(context)
                || disk && self.disk_iteration(context)
                || (apply || apply_due) && self.apply_iteration(context)
                || snapshot && self.snapshot_iteration(context)
                || (transfer || check_due) && self.transfer_iteration(context);
            if !turned {
                break;
            }
        }
        self.no_wake_up_was_lost(now);
        self.check_idle(now);
        self.arm(context);
    }

    /// An iteration of the election thread: see `NodeThreads::election_iteration`.
    fn election_iteration(&mut self, context: &mut Context) -> bool {
        if self.is_blocked(Thread::Election) {
            return false;
        }
        let now = self.clock.at(context.now);
        let node = self.node.as_mut().expect("a node that runs");
        node.woken.election = false;
        if !node.has_election_work(now) {
            return false;
        }
        let ballot = node.ballot.take();
        self.run_election(context, ballot);
        true
    }

    /// Makes the election thread start a campaign now, without waiting for its election timeout.
    pub(crate) fn campaign_early(&mut self, context: &mut Context) {
        let may_campaign =
            |node: &NodeState| node.stopped().is_none() && node.raft.election_deadline().is_some();
        if !self.is_blocked(Thread::Election)
            && self
                .node
                .as_ref()
                .is_some_and(|node| may_campaign(&node.shared))
        {
            self.run_election(context, None);
            self.settle(context);
        }
    }

    /// Moves the node's clock forward by `time`, and runs the threads whose deadlines have passed.
    pub(crate) fn jump_clock(&mut self, context: &mut Context, time: Duration) {
        self.clock.jump(time);
        self.settle(context);
    }

    /// Counts the votes for `ballot`, or starts a new campaign if `ballot` is `None`.
    fn run_election(&mut self, context: &mut Context, ballot: Option<Ballot>) {
        let (ballot, work) = self.section(context, |shared, now| {
            let ballot = match ballot {
                None => Some(shared.campaign(now)),
                Some(ballot) => shared.count_votes(now, ballot),
            };
            (ballot, shared.take_work())
        });
        let node = self.node.as_mut().expect("a node that runs");
        node.ballot = ballot;
        node.woken.election = true;
        self.carry_out(context, Thread::Election, work);
    }

    /// An iteration of the leader thread: see `NodeThreads::leader_iteration`.
    fn leader_iteration(&mut self, context: &mut Context) -> bool {
        if self.is_blocked(Thread::Leader) {
            return false;
        }
        let now = self.clock.at(context.now);
        let node = self.node.as_mut().expect("a node that runs");
        node.woken.leader = false;
        let due = node.shared.tick_due();
        if node.shared.stopped().is_some() || due.is_none_or(|due| now < due) {
            return false;
        }
        let work = self.section(context, |shared, now| {
            shared.tick(now);
            shared.take_messages()
        });
        let node = self.node.as_mut().expect("a node that runs");
        let due = node.shared.tick_due();
        assert!(
            due.is_none_or(|due| now < due),
            "{}: what was due is due again at once",
            self.id
        );
        self.carry_out(context, Thread::Leader, work);
        true
    }

    /// An iteration of the disk thread: see `NodeThreads::disk_iteration`.
    fn disk_iteration(&mut self, context: &mut Context) -> bool {
        if self.is_blocked(Thread::Disk) {
            return false;
        }
        let node = self.node.as_mut().expect("a node that runs");
        node.woken.disk = false;
        if !node.shared.has_write() {
            return false;
        }
        let work = self.section(context, |shared, now| shared.take_disk_work(now));
        self.carry_out(context, Thread::Disk, work);
        true
    }

    /// An iteration of the apply thread: see `NodeThreads::apply_iteration`.
    fn apply_iteration(&mut self, context: &mut Context) -> bool {
        let busy = self.is_blocked(Thread::Apply);
        let node = self.node.as_mut().expect("a node that runs");
        if busy || node.job.is_some() {
            return false;
        }
        node.woken.apply = false;
        node.shared.end_apply_iteration();
        node.shared.end_apply_pause(self.clock.at(context.now));
        if !node.shared.has_apply_work() {
            return false;
        }
        let has_reason = node.shared.raft.wants_snapshot() || node.shared.waiting_callers() > 0;
        let has_reason = has_reason || node.shared.replaces_old_data();
        let (work, job) = self.section(context, |shared, _| shared.take_apply_work());
        assert!(
            has_reason || !matches!(job, Some((_, Job::Snapshot { .. } | Job::Freeze(_)))),
            "{} takes a snapshot that is neither due nor requested",
            self.id
        );
        self.carry_out_now(context, Thread::Apply, work);
        let time = self.apply_time();
        let node = self.node.as_mut().expect("a node that runs");
        if let Some((_, job)) = &job {
            context.begins_job(self.id, &mut node.seen, &self.disk, job);
            let ends = context.now + between(&mut context.random, &time);
            context.at(ends, Event::Node(self.id, self.boot, NodeEvent::Applied));
        } else {
            // There is no job to wait for, so the thread rechecks its condition immediately.
            node.woken.apply = true;
        }
        node.job = job;
        true
    }

    /// Checks that every waiting thread with something to do was woken.
    fn no_wake_up_was_lost(&self, now: Time) {
        let Some(node) = &self.node else {
            return;
        };
        if node.shared.stopped().is_some() {
            return;
        }
        let idle = |thread| !self.is_blocked(thread);
        let pause_is_over = node.shared.apply_pause_end().is_some_and(|end| end <= now);
        let lost = if idle(Thread::Election) && node.has_election_work(now) {
            "election"
        } else if idle(Thread::Leader) && node.shared.tick_due().is_some_and(|due| due <= now) {
            "leader"
        } else if idle(Thread::Disk) && node.shared.has_write() {
            "disk"
        } else if idle(Thread::Apply)
            && node.job.is_none()
            && (node.shared.has_apply_work() || pause_is_over)
        {
            "apply"
        } else if let Some(thread) = self.sleeping_file_thread() {
            thread
        } else {
            return;
        };
        panic!(
            "{}: the {lost} thread has something to do, and sleeps",
            self.id
        );
    }

    /// If all threads are idle, checks that no work is left undone, such as unanswered calls or
    /// unwritten or unapplied entries.
    fn check_idle(&mut self, now: Time) {
        let Some(node) = &mut self.node else {
            return;
        };
        if node.is_writing()
            || (node.shared.holds_write() && node.shared.stopped().is_none())
            || node.is_applying()
            || node.files.is_busy()
            || !node.preempted.is_empty()
        {
            return;
        }
        node.callers.check_waiting(&node.shared, now);
        let (id, raft) = (self.id, &node.shared.raft);
        match node.shared.stopped() {
            Some(Stopped::Storage(_)) if self.disk.has_failed() => return,
            Some(Stopped::StateMachine(_) | Stopped::StateMachineFailed(_))
                if self.may_lack_version =>
            {
                return;
            }
            Some(why) => panic!("{id} stops without a fault: {why}"),
            None => {}
        }
        let pauses = node.shared.apply_pause_end().is_some();
        assert!(
            raft.is_durable() && (pauses || raft.applied() == raft.commit()),
            "all threads of {id} wait, and entries are not written or not applied"
        );
        assert!(
            node.members.0 == 0 || node.members.1 == *raft.members(),
            "the transport of {id} did not get the latest members"
        );
    }

    /// Sets the timer for the next deadline of a waiting thread.
    fn arm(&mut self, context: &mut Context) {
        let Some(node) = self
            .node
            .as_ref()
            .filter(|node| node.shared.stopped().is_none())
        else {
            return;
        };
        let alarm = |kind, thread| node.shared.alarm(kind).filter(|_| !self.is_blocked(thread));
        let alarms = [
            alarm(WaiterKind::Election, Thread::Election),
            alarm(WaiterKind::Leader, Thread::Leader),
            alarm(WaiterKind::Apply, Thread::Apply).filter(|_| !node.is_applying()),
            self.file_check_due(),
        ];
        let Some(next) = alarms.into_iter().flatten().min() else {
            return;
        };
        let next = self.clock.when(next).max(context.now);
        self.arm_for(context, next);
    }

    fn arm_for(&mut self, context: &mut Context, next: Time) {
        if let Some(node) = &mut self.node
            && next < node.armed
        {
            node.armed = next;
            context.at(next, Event::Node(self.id, self.boot, NodeEvent::Wake));
        }
    }
}
