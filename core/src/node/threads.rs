//! The threads of a node. All loops have the same form: take the lock, wait for work, take the
//! work, release the lock, do the work, and report the result with the lock held.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use super::pending::{Completion, Decided, Responder, Served, SnapshotTaken};
use super::stop_on_panic::StopOnPanic;
use super::{
    Leadership, NodeState, ProposeError, ReadError, Stopped, Storage, Transport, WaitError,
    WaiterKind, Work,
};
use crate::lock::sync::Mutex;
use crate::lock::{Monitor, Section, WaitState};
use crate::raft::{Ballot, Members, Mismatch, Payload};
use crate::storage::{LogReader, SnapshotStore};
use crate::{Message, NodeId, Outside, ThreadActivity, Time};

/// Everything that a node's threads share, with the threads' loops as methods.
/// [`Node::start`](crate::Node::start) only spawns them. A model that runs one or more of the loops
/// therefore runs the shipped code.
pub struct NodeThreads {
    id: NodeId,
    monitor: Monitor<NodeState>,
    transport: Arc<dyn Transport>,
    /// The number of the last change of the members that the transport received. Locked while the
    /// transport is called; no thread needs it for anything else.
    members_reported: Mutex<u64>,
    /// The store for snapshots, if the storage has one.
    pub(super) snapshots: Option<Arc<dyn SnapshotStore>>,
    /// The reader for entries that are no longer in memory, if the storage has one.
    pub(super) log_reader: Option<Arc<dyn LogReader>>,
}

/// Whether the transport knows that its messages come unchanged from nodes of the cluster.
#[derive(Clone, Copy)]
pub(super) enum Senders {
    /// It does. A message that no correct node can have sent breaks an invariant.
    Proven,
    /// It does not. Such a message is dropped.
    Unproven,
}

impl NodeThreads {
    /// The shared state of a node whose threads do not run yet.
    pub fn new(
        monitor: Monitor<NodeState>,
        id: NodeId,
        transport: Arc<dyn Transport>,
    ) -> NodeThreads {
        NodeThreads {
            id,
            monitor,
            transport,
            members_reported: Mutex::new(0),
            snapshots: None,
            log_reader: None,
        }
    }

    /// The **election thread**: waits for the election deadline, starts an election, and sleeps
    /// until a receiving thread has counted enough votes. Returns when the node stops.
    pub fn election_loop(&self, outside: &mut Outside) {
        let mut ballot = None;
        let why = loop {
            match self.election_turn(outside, ballot) {
                Ok(next) => ballot = next,
                Err(why) => break why,
            }
        };
        self.release_callers(outside, &why);
    }

    /// One iteration of the election thread. Without a ballot, it waits for the deadline and starts
    /// an election. With a ballot, it waits until that election needs an action. Returns the ballot
    /// if the election continues.
    ///
    /// # Errors
    /// If the node stopped.
    pub fn election_turn(
        &self,
        outside: &mut Outside,
        ballot: Option<Ballot>,
    ) -> Result<Option<Ballot>, Stopped> {
        let (ballot, work) = match ballot {
            None => self.monitor.enter(outside, "campaign", |section| {
                await_deadline(section)?;
                let now = section.now();
                let ballot = section.campaign(now);
                Ok((Some(ballot), section.take_work()))
            })?,
            Some(ballot) => self.monitor.enter(outside, "count the votes", |section| {
                await_decision(section, &ballot)?;
                let now = section.now();
                let next = section.count_votes(now, ballot);
                Ok((next, section.take_work()))
            })?,
        };
        self.run_effects(outside, work);
        Ok(ballot)
    }

    /// The **leader thread**: sends heartbeats while this node is the leader. On any node it also
    /// repeats unanswered reads, gives up requests that wait too long, and asks whether a silent
    /// leader has ended. It never writes, so a slow disk delays no heartbeat. Returns when the node
    /// stops.
    pub fn leader_loop(&self, outside: &mut Outside) {
        self.run(outside, NodeThreads::leader_turn);
    }

    /// One iteration of the leader thread: waits until heartbeats or other upkeep are due, and does
    /// it.
    ///
    /// # Errors
    /// If the node stopped.
    pub fn leader_turn(&self, outside: &mut Outside) -> Result<(), Stopped> {
        let work = self.monitor.enter(outside, "send heartbeats", |section| {
            section.wait_checked(WaiterKind::Leader, "the next heartbeat", |state, now| {
                if let Some(why) = state.stopped() {
                    return WaitState::Ready(Err(why.clone()));
                }
                match state.upkeep_due() {
                    Some(due) if due <= now => WaitState::Ready(Ok(())),
                    due => WaitState::NotBefore(due.or_else(|| state.earliest_heartbeat(now))),
                }
            })?;
            let now = section.now();
            section.upkeep(now);
            Ok(section.take_messages())
        })?;
        self.run_effects(outside, work);
        Ok(())
    }

    /// The **disk thread**: writes everything that is not yet durable in one batch. What arrives
    /// during a write shares the next sync. Returns when the node stops.
    pub fn disk_loop(&self, outside: &mut Outside) {
        self.run(outside, NodeThreads::disk_turn);
    }

    /// One iteration of the disk thread: waits until there is something to write, and writes until
    /// nothing is left.
    ///
    /// # Errors
    /// If the node stopped.
    pub fn disk_turn(&self, outside: &mut Outside) -> Result<(), Stopped> {
        let work = self
            .monitor
            .enter(outside, "take what to write", |section| {
                wait_for(
                    section,
                    WaiterKind::Disk,
                    "something to write",
                    NodeState::has_write,
                )?;
                let now = section.now();
                section.set_now(now);
                let mut work = section.take_messages();
                work.write = section.take_write();
                Ok(work)
            })?;
        self.run_effects(outside, work);
        Ok(())
    }

    /// The **apply thread**: passes committed entries to the state machine, and takes its
    /// snapshots. Returns when the node stops.
    pub fn apply_loop(&self, outside: &mut Outside) {
        self.run(outside, NodeThreads::apply_turn);
    }

    /// One iteration of the apply thread: waits until an entry is committed, and applies it.
    ///
    /// # Errors
    /// If the node stopped.
    pub fn apply_turn(&self, outside: &mut Outside) -> Result<(), Stopped> {
        let work = self
            .monitor
            .enter(outside, "take what to apply", |section| {
                await_apply_work(section)?;
                let (mut work, job) = section.take_apply_work();
                work.job = job;
                Ok(work)
            })?;
        self.run_effects(outside, work);
        Ok(())
    }

    /// Handles one message in the thread that received it: one critical section for the whole
    /// handler, then the resulting work without the lock.
    pub fn receive(&self, outside: &mut Outside, message: Message) {
        self.receive_from(outside, Senders::Proven, [message]);
    }

    /// Handles several messages that arrived together. One critical section runs all handlers one
    /// after the other. They share one write, and one answer where that is possible.
    pub fn receive_all(&self, outside: &mut Outside, messages: Vec<Message>) {
        self.receive_from(outside, Senders::Proven, messages);
    }

    /// The one path on which messages reach the node. Returns the number of dropped messages, and
    /// the latest reason.
    pub(super) fn receive_from(
        &self,
        outside: &mut Outside,
        senders: Senders,
        messages: impl IntoIterator<Item = Message>,
    ) -> (usize, Option<&'static str>) {
        // A message may be long, so it is freed without the lock.
        let mut dropped = Vec::new();
        let mut work = Work::default();
        self.monitor.enter(outside, "handle a message", |section| {
            let now = section.now();
            for message in messages {
                let contradiction = match senders {
                    Senders::Proven => None,
                    Senders::Unproven => section.raft.contradiction(&message),
                };
                match contradiction {
                    None => section.receive(now, message),
                    Some(why) => dropped.push((why, message)),
                }
            }
            section.take_work_into(&mut work);
        });
        self.run_effects(outside, work);
        (dropped.len(), dropped.last().map(|(why, _)| *why))
    }

    /// Proposes these payloads. Each one's `Responder` receives the outcome. Returns how many were
    /// proposed, and the error of the first refused one. Those after a refused one are not
    /// proposed, and their `Responder`s receive nothing.
    pub fn propose(
        &self,
        outside: &mut Outside,
        proposals: impl IntoIterator<Item = (Payload, Responder<Decided>)>,
    ) -> (usize, Result<(), ProposeError>) {
        // The caller's values are dropped without the lock if they are refused.
        let mut proposals = proposals.into_iter();
        let (result, work) = self.monitor.enter(outside, "propose", |section| {
            let now = section.now();
            let result = section.propose(now, &mut proposals);
            (result, section.take_work())
        });
        self.run_effects(outside, work);
        result
    }

    /// Begins a linearizable read.
    ///
    /// # Errors
    /// If it cannot begin; `caller` receives nothing then.
    pub fn read(&self, outside: &mut Outside, caller: Responder<Served>) -> Result<(), ReadError> {
        let (result, work) = self.monitor.enter(outside, "read", |section| {
            let now = section.now();
            let result = section.read(now, caller);
            (result, section.take_work())
        });
        self.run_effects(outside, work);
        result
    }

    /// Requests a snapshot.
    ///
    /// # Errors
    /// If the node has stopped; `caller` receives nothing then.
    pub fn snapshot(
        &self,
        outside: &mut Outside,
        caller: Responder<SnapshotTaken>,
    ) -> Result<(), Stopped> {
        let (result, work) = self
            .monitor
            .enter(outside, "ask for a snapshot", |section| {
                let result = section.want_snapshot(caller);
                (result, section.take_work())
            });
        self.run_effects(outside, work);
        result
    }

    /// Does the work that a section returned, without the lock: logs, sends, answers callers,
    /// writes and applies. Returning the storage or the state machine can produce more work, which
    /// this method does too.
    pub(super) fn run_effects(&self, outside: &mut Outside, mut work: Work) {
        let guard = StopOnPanic::of(self, outside);
        loop {
            self.report_changes(outside, &mut work);
            if !work.messages.is_empty() {
                self.transport.send(outside, &take(&mut work.messages));
            }
            if let Some(check) = work.process_check.take() {
                self.transport.check_process(outside, check);
            }
            if !work.told.is_empty() {
                Completion::tell_all(take(&mut work.told), outside);
            }
            work.discarded.clear();
            if let Some((mut storage, write)) = work.write.take() {
                let result = storage.write(outside, write.batch);
                self.monitor.enter(outside, "finish a write", |section| {
                    let now = section.now();
                    section.finish_write(now, storage, write.id, result);
                    section.take_work_into(&mut work);
                });
            } else if let Some((mut applier, job)) = work.job.take() {
                let done = self.run_job(outside, &mut applier, job);
                self.monitor.enter(outside, "finish applying", |section| {
                    let now = section.now();
                    section.finish_job(now, applier, done);
                    section.take_work_into(&mut work);
                });
            } else {
                break;
            }
        }
        std::mem::forget(guard);
    }

    /// Runs `turn` until the node stops.
    pub(super) fn run(
        &self,
        outside: &mut Outside,
        turn: fn(&NodeThreads, &mut Outside) -> Result<(), Stopped>,
    ) {
        let why = loop {
            if let Err(why) = turn(self, outside) {
                break why;
            }
        };
        self.release_callers(outside, &why);
    }

    /// Answers the callers that still wait, because the node has stopped. Normally the thread that
    /// stops the node does this. After a panic in a section no thread may be left for it, so every
    /// thread does it when it ends.
    pub(super) fn release_callers(&self, outside: &mut Outside, why: &Stopped) {
        if !matches!(why, Stopped::Broken { .. }) {
            return;
        }
        let work = self
            .monitor
            .enter(outside, "let callers go", |section| section.take_messages());
        self.run_effects(outside, work);
    }

    /// Takes the changes of the node from `work`, and passes them to the log and the transport.
    fn report_changes(&self, outside: &Outside, work: &mut Work) {
        if let Some(news) = work.news.take() {
            self.log_leadership(outside, news);
        }
        if let Some(members) = &work.members.take() {
            self.report_members(outside, members);
        }
        if let Some(removed) = work.removal.take() {
            super::events::log_removal(outside, self.id, removed);
        }
        take(&mut work.events).log(outside, self.id);
        self.log_mismatches(outside, &take(&mut work.mismatches));
    }

    /// Passes the members to the transport. Two threads may do this at the same time, the one with
    /// the later change first.
    fn report_members(&self, outside: &Outside, (change, members): &(u64, Members)) {
        let mut reported = self.members_reported.lock();
        if *reported < *change {
            *reported = *change;
            self.transport.members_changed(outside, members);
        }
    }

    /// Logs a change of the leadership. The log may block, so this takes the thread's permission.
    fn log_leadership(&self, _: &Outside, (change, news): (u64, Leadership)) {
        // The target of release 0.1.0, for the filters of users.
        const LOG_TARGET: &str = "biglock::node::engine";
        let Leadership { term, leader } = news;
        let (node, term, leader) = (self.id.0, term.0, leader.map(|id| id.0));
        match leader {
            Some(leader) => {
                tracing::info!(target: LOG_TARGET, node, change, term, leader, "leader");
            }
            None => tracing::info!(target: LOG_TARGET, node, change, term, "no leader"),
        }
    }

    /// Logs that another node does not work together with this one.
    fn log_mismatches(&self, _: &Outside, mismatches: &[(NodeId, Mismatch)]) {
        for (other, why) in mismatches {
            let node = self.id.0;
            tracing::warn!(target: "biglock::identity", node, message = %format_args!("{other} {why}"));
        }
    }

    /// Waits until `found` returns true for the current leadership.
    ///
    /// # Errors
    /// If the node stopped, or if `timeout` passed first.
    pub fn await_leadership(
        &self,
        outside: &mut Outside,
        timeout: Option<Duration>,
        found: impl Fn(Leadership) -> bool,
    ) -> Result<Leadership, WaitError> {
        self.monitor.enter(outside, "look who leads", |section| {
            let by = timeout.map(|timeout| section.now() + timeout);
            // `found` is borrowed, so other threads cannot evaluate it: wait for each change.
            let mut seen = None;
            loop {
                let leadership = await_other_leadership(section, seen, by)?;
                if found(leadership) {
                    return Ok(leadership);
                }
                seen = Some(leadership);
            }
        })
    }

    /// Stops the node: every loop returns, every wait ends, and every message is ignored. Returns
    /// the earlier reason if the node had already stopped.
    pub fn stop(&self, outside: &mut Outside, why: Stopped) -> Option<Stopped> {
        let (before, work) = self.monitor.enter(outside, "stop", |section| {
            let before = section.stopped().cloned();
            section.stop(why);
            (before, section.take_messages())
        });
        Completion::tell_all(work.told, outside);
        work.events.log(outside, self.id);
        before
    }

    /// Takes the storage from a stopped node, so that it is closed without the lock.
    pub(super) fn take_storage(&self, outside: &mut Outside) -> Option<Box<dyn Storage>> {
        self.monitor
            .enter(outside, "give the disk back", |section| {
                section.take_storage()
            })
    }

    /// The length of the longest command that can be proposed, in bytes.
    pub(super) fn max_command(&self, outside: &mut Outside) -> usize {
        self.monitor
            .enter(outside, "look at the settings", |section| {
                section.raft.max_command()
            })
    }

    /// The monitor, for models.
    pub fn monitor(&self) -> &Monitor<NodeState> {
        &self.monitor
    }

    /// The number of this node.
    pub(super) fn id(&self) -> NodeId {
        self.id
    }

    /// The transport.
    pub(super) fn transport(&self) -> &dyn Transport {
        &*self.transport
    }

    /// The activity of each thread.
    pub fn threads(&self) -> Vec<ThreadActivity> {
        self.monitor.threads()
    }
}

/// Waits, as one of this `audience`, until `ready` returns true or the node stops.
#[track_caller]
pub(super) fn wait_for(
    section: &mut Section<'_, NodeState>,
    audience: WaiterKind,
    what: &'static str,
    ready: fn(&NodeState) -> bool,
) -> Result<(), Stopped> {
    section.wait_checked(audience, what, move |state, _| match state.stopped() {
        Some(why) => WaitState::Ready(Err(why.clone())),
        None if ready(state) => WaitState::Ready(Ok(())),
        None => WaitState::NotBefore(None),
    })
}

/// Waits until the leadership differs from `seen`, at most until `by`.
fn await_other_leadership(
    section: &mut Section<'_, NodeState>,
    seen: Option<Leadership>,
    by: Option<Time>,
) -> Result<Leadership, WaitError> {
    let what = "a change of leadership";
    section.wait_checked(WaiterKind::Callers, what, move |state, now| {
        let leadership = state.leadership();
        if let Some(why) = state.stopped() {
            WaitState::Ready(Err(why.clone().into()))
        } else if seen != Some(leadership) {
            WaitState::Ready(Ok(leadership))
        } else if by.is_some_and(|by| by <= now) {
            WaitState::Ready(Err(WaitError::TimedOut))
        } else {
            WaitState::NotBefore(by)
        }
    })
}

/// Waits until there is work for the apply thread.
fn await_apply_work(section: &mut Section<'_, NodeState>) -> Result<(), Stopped> {
    loop {
        section.wait_checked(WaiterKind::Apply, "committed entries", |state, now| {
            let pause_is_over = state.apply_pause_end().is_some_and(|end| end <= now);
            match state.stopped() {
                Some(why) => WaitState::Ready(Err(why.clone())),
                None if state.has_apply_work() || pause_is_over => WaitState::Ready(Ok(())),
                None => WaitState::NotBefore(state.apply_pause_end()),
            }
        })?;
        let now = section.now();
        section.end_apply_pause(now);
        if section.has_apply_work() {
            return Ok(());
        }
    }
}

/// Waits until the election deadline has passed.
fn await_deadline(section: &mut Section<'_, NodeState>) -> Result<(), Stopped> {
    section.wait_checked(
        WaiterKind::Election,
        "the election deadline",
        |state, now| {
            if let Some(why) = state.stopped() {
                return WaitState::Ready(Err(why.clone()));
            }
            match state.raft.election_deadline() {
                Some(deadline) if deadline <= now => WaitState::Ready(Ok(())),
                deadline => WaitState::NotBefore(deadline),
            }
        },
    )
}

/// Waits until the election of this ballot needs an action.
fn await_decision(section: &mut Section<'_, NodeState>, ballot: &Ballot) -> Result<(), Stopped> {
    let campaign = ballot.campaign();
    section.wait_checked(WaiterKind::Election, "votes", move |state, now: Time| {
        if let Some(why) = state.stopped() {
            return WaitState::Ready(Err(why.clone()));
        }
        match state.raft.verdict_of(campaign, now) {
            Some(_) => WaitState::Ready(Ok(())),
            None => WaitState::NotBefore(state.raft.next_look()),
        }
    })
}
