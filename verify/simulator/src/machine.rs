//! A simulated machine. It has a disk and a clock, and while it is up it runs a node, which
//! consists of a [`NodeState`] and the state of each simulated thread.
//!
//! The simulated threads mirror the loops of [`NodeThreads`](biglock::node::NodeThreads), and call
//! the same methods in the same order. Work outside the lock takes virtual time, and waiting
//! threads wake up when the real monitor would wake them.

mod bookmarks;
mod iterations;
mod job_loop;
mod pauses;
mod preemption;
mod real_storage;

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use biglock::kv::KvStore;
use biglock::lock::Guarded;
use biglock::node::{
    Applier, ApplyResult, Completion, EventFinder, Job, NodeState, Resumption, WaiterKind, Work,
};
use biglock::raft::{
    Ballot, Body, GaveUp, Members, ProcessCheck, Role, Settings, StepContext, Write, WriteId,
};
use biglock::{Message, NodeId, StateMachine, Stopped, Storage, Term, Time};
use biglock_spec::state_disk::UNSYNCED;

use self::job_loop::JobLoop;
use self::pauses::Pause;
use self::preemption::Preempted;
use super::callers::Callers;
use super::checks::{Awaited, Seen};
use super::clock::Drifting;
use super::commit_delay::hands_over;
use super::disk::Disk;
use super::features::Features;
use super::foreign_node::ForeignNode;
use super::former_member::FormerMember;
use super::goals::Reached;
use super::snapshot_threads::FileWork;
use super::store::SimulatedStore;
use super::{Context, Event, NodeEvent, between};

/// A machine of the cluster.
pub(super) struct Machine {
    pub(super) id: NodeId,
    pub(super) settings: Settings,
    pub(super) disk: Disk,
    pub(super) features: Features,
    clock: Drifting,
    /// The number of times the machine has started. Events scheduled before the latest start are
    /// ignored.
    pub(super) boot: u64,
    pub(super) node: Option<RunningNode>,
    /// A node with another cluster's data directory, which runs here while the regular node is
    /// down.
    pub(super) foreign_node: Option<ForeignNode>,
    /// A node with storage from before the cluster was restored from a backup, which runs here
    /// while the regular node is down.
    pub(super) former_member: Option<FormerMember>,
    /// How long a state machine job takes. With `None`, entries are applied instantly.
    pub(super) apply_time: Option<Range<Duration>>,
    /// Creates the user's state machine at each start. With `None`, the node runs the key-value
    /// store.
    pub(super) service: Option<Rc<dyn Fn() -> Box<dyn StateMachine>>>,
    /// Whether that state machine may be unable to read the log, which stops the node.
    pub(super) may_lack_version: bool,
}

/// A running node.
pub(super) struct RunningNode {
    pub(super) shared: NodeState,
    /// The state machine of the apply thread.
    pub(super) store: KvStore,
    seen: Seen,
    /// The calls whose results are checked.
    pub(super) callers: Callers,
    /// The membership that was last passed to the transport, with the sequence number of that
    /// update.
    members: (u64, Members),
    preempted: Preempted,
    job_loop: JobLoop,
    pause: Pause,
    /// Whether a [`NodeEvent::StorageJobs`] is already scheduled.
    has_storage_jobs: bool,

    events: EventFinder,
    /// The ballot of the election thread's campaign.
    ballot: Option<Ballot>,
    /// Messages that have queued up while the receiver thread is blocked on the disk or preempted.
    pub(super) inbox: VecDeque<Message>,
    writing: Option<Writing>,
    job: Option<(Applier, Job)>,
    /// The work in progress on the snapshot and transfer threads.
    pub(super) files: FileWork,
    /// The latest term in which the node, as leader, stepped down because its reads hung.
    pub(super) stepped_down_for_reads: Option<Term>,
    /// The threads that were woken and have not run yet.
    pub(super) woken: Woken,
    /// The earliest time for which a [`NodeEvent::Wake`] is scheduled.
    armed: Time,
}

/// A storage write in progress.
struct Writing {
    /// The thread that is blocked until the write completes.
    thread: Thread,
    storage: Box<dyn Storage>,
    write: Write,
    /// A state machine job that the thread runs after the write.
    job: Option<(Applier, Job)>,
}

/// The threads of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Thread {
    Election,
    Leader,
    Receiver,
    Disk,
    Apply,
    Snapshot,
    Transfer,
    /// Any thread that calls the node's API. Each call has its own thread, so a blocked caller does
    /// not delay other calls.
    Caller,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Woken {
    election: bool,
    leader: bool,
    disk: bool,
    apply: bool,
    pub(super) snapshot: bool,
    pub(super) transfer: bool,
}

/// The range of the scheduling delay before a runnable thread actually runs.
pub(super) const LAG: Range<Duration> = Duration::ZERO..Duration::from_millis(2);

/// A disk counts as slow if every write takes at least this long.
pub(super) const SLOW: Duration = Duration::from_millis(50);

/// The capacity of a node's inbox, in messages. Like a socket buffer, a full inbox drops messages.
const INBOX: usize = 1024;

impl Machine {
    pub(super) fn new(id: NodeId, settings: Settings, disk: Disk) -> Machine {
        Machine {
            id,
            settings,
            disk,
            features: Features::default(),
            clock: Drifting::new(Time::ZERO, Duration::ZERO, 0),
            boot: 0,
            node: None,
            foreign_node: None,
            former_member: None,
            apply_time: None,
            service: None,
            may_lack_version: false,
        }
    }

    /// Starts the machine and its node.
    pub(super) fn start(&mut self, context: &mut Context, drift: i64) {
        assert!(self.node.is_none(), "{} runs already", self.id);
        self.boot += 1;
        self.foreign_node = None;
        self.open_real_storage(context);
        self.disk.reopen(&mut context.random);
        let offset = Duration::from_millis(context.random.u64(..1_000_000));
        self.clock = Drifting::new(context.now, offset, drift);
        let stored = self.disk.clone().load(&context.outside);
        let at = StepContext {
            now: self.clock.at(context.now),
            random: context.random.u64(..),
        };
        let stored = stored.expect("it can be read");
        let partial = self.disk.store().and_then(|store| store.partial());
        let mut raft = self.load(at, stored, partial);
        let store = KvStore::new();
        let machine = Box::new(SimulatedStore {
            store: store.clone(),
            instant: self.apply_time.is_none(),
            keys: (self.features.scrambles_snapshots).then(|| context.random.fork()),
        });
        let mut disk = Box::new(self.disk.clone());
        let mut machine = self.service.as_ref().map_or(machine as _, |new| new());
        let check = machine.command_check();
        if self.features.founds_with_latest {
            raft.found_with_latest_version(check.as_ref().and_then(|check| check.first_command()));
        }
        if let Some(state) = &disk.state {
            state.undo(context.random.usize(..=UNSYNCED));
            self.check_bookmarks(context);
            let log = self.disk.clone();
            machine = state.open(machine, move |index| {
                let end = log.inspect(|stored| stored.log.last().index);
                assert!(index <= end, "a state on disk gets ahead of its log");
                Ok(())
            });
        }
        let resumption = Resumption::find(&context.outside, &mut machine, &mut raft, &mut disk);
        let seed = context.random.u64(..);
        let mut shared = NodeState::new(raft, disk, machine, seed);
        if let Some(resumption) = resumption.unwrap_or_else(|why| panic!("{}: {why}", self.id)) {
            shared.resume(resumption);
        }
        if self.features.offers_upgrades {
            let files = self.disk.store();
            shared.follow_versions(&context.outside, check, files.as_deref(), self.boot);
        }
        if let Some(pause) = self.features.apply_pause {
            shared.run_user_code_apart(self.apply_time.is_some());
            shared.allow_apply_pauses(pause);
        }
        context.reaches(
            Reached::PartialSnapshotAfterRestart,
            shared.raft.snapshot_received().is_some(),
        );
        let mut seen = Seen::default();
        seen.applied = shared.raft.applied();
        context.checks.invariants.restart(self.id);
        context.checks.after_section(&mut seen, &shared, &self.disk);
        context.recording.is_now(&shared);
        self.node = Some(RunningNode {
            events: EventFinder::new(&shared.raft),
            shared,
            store,
            seen,
            callers: Callers::default(),
            members: Default::default(),
            preempted: Preempted::default(),
            job_loop: JobLoop::default(),
            pause: Pause::default(),
            has_storage_jobs: false,
            ballot: None,
            inbox: VecDeque::new(),
            writing: None,
            job: None,
            files: FileWork::default(),
            stepped_down_for_reads: None,
            // Every thread checks its condition once before it waits.
            woken: Woken {
                election: true,
                leader: true,
                disk: true,
                apply: true,
                snapshot: true,
                transfer: true,
            },
            armed: Time::NEVER,
        });
        self.settle(context);
    }

    /// Simulates a power failure. A write in progress reaches the disk either completely or not at
    /// all, and the node never learns the result.
    pub(super) fn crash(&mut self, context: &mut Context) {
        if self.disk.is_real() {
            return self.crash_real_storage(context);
        }
        if let Some(node) = self.node.take()
            && let Some(writing) = node.writing
            && context.random.bool()
            && self.disk.check_space(&writing.write.batch).is_ok()
        {
            self.disk.land(writing.write.batch);
            context.reaches(Reached::UnreportedWrite, true);
        }
    }

    /// Shuts the node down. Its callers get a result.
    pub(super) fn shut_down(&mut self, context: &mut Context) {
        if self.node.is_none() {
            return;
        }
        let work = self.section(context, |shared, _| {
            shared.stop(Stopped::Shutdown);
            shared.take_messages()
        });
        self.carry_out(context, Thread::Caller, work);
        self.resume_all(context);
        let waiting = |node: &RunningNode| node.shared.waiting_callers() + node.callers.len();
        let waiting = self.node.as_ref().map_or(0, waiting);
        assert_eq!(waiting, 0, "{} is shut down, and callers wait", self.id);
        // A write in progress ends before the storage is closed.
        if let Some(node) = self.node.take()
            && let Some(mut writing) = node.writing
        {
            let batch = writing.write.batch;
            let _ = writing.storage.write(&context.outside, batch);
        }
        if let Some(mut real) = self.disk.real() {
            real.close();
        }
    }

    /// Runs `body` as a critical section on a caller's thread, and then does the resulting work,
    /// such as sending messages. Returns `None` if the node is down or paused.
    pub(super) fn call<T>(
        &mut self,
        context: &mut Context,
        body: impl FnOnce(&mut NodeState, Time) -> T,
    ) -> Option<T> {
        if self.node.is_none() || self.is_paused(context.now) {
            return None;
        }
        let (result, work) = self.section(context, |shared, now| {
            let result = body(shared, now);
            (result, shared.take_work())
        });
        self.carry_out(context, Thread::Caller, work);
        self.settle(context);
        Some(result)
    }

    /// Queues an incoming message, and lets the receiver thread handle it unless it is blocked.
    pub(super) fn receive(&mut self, context: &mut Context, message: Message) {
        let Some(node) = &mut self.node else {
            return;
        };
        node.callers
            .last_contact
            .insert(message.from, self.clock.at(context.now));
        if node.inbox.len() < INBOX {
            node.inbox.push_back(message);
        }
        self.read_inbox(context);
        self.settle(context);
    }

    /// Runs the receiver thread until the inbox is empty, or the thread blocks on the disk or is
    /// preempted.
    fn read_inbox(&mut self, context: &mut Context) {
        while !self.is_blocked(Thread::Receiver)
            && let Some(message) = self.node.as_mut().and_then(|l| l.inbox.pop_front())
        {
            let mut together = vec![message];
            while self.features.receives_together
                && has_entries(&together[0])
                && let Some(node) = &mut self.node
                && node.inbox.front().is_some_and(has_entries)
            {
                together.extend(node.inbox.pop_front());
            }
            let work = self.section(context, |shared, now| {
                for message in together {
                    super::checks::receive(shared, now, message);
                }
                shared.take_work()
            });
            self.carry_out(context, Thread::Receiver, work);
        }
    }

    /// Handles a timer event by running the threads that are due. Ignores a stale event.
    pub(super) fn wake(&mut self, context: &mut Context) {
        if let Some(node) = &mut self.node
            && node.armed <= context.now
        {
            node.armed = Time::NEVER;
            self.settle(context);
        }
    }

    /// Completes the write in progress. If the disk is stalled, postpones it until the stall ends.
    pub(super) fn written(&mut self, context: &mut Context) {
        let stalled = self.disk.faults().stalled_until;
        if context.now < stalled {
            return context.at(stalled, Event::Node(self.id, self.boot, NodeEvent::Written));
        }
        let Some(node) = &mut self.node else {
            return;
        };
        let Some(writing) = node.writing.take() else {
            return;
        };
        let thread = writing.thread;
        self.finish_write(context, writing);
        self.continues(context, thread);
    }

    /// Returns `thread` to its loop after it was blocked or busy. The thread is marked as woken,
    /// because a real thread rechecks its condition before it waits again.
    pub(super) fn continues(&mut self, context: &mut Context, thread: Thread) {
        self.read_inbox(context);
        if thread == Thread::Transfer {
            self.go_on_with_files(context);
        }
        if let Some(node) = &mut self.node {
            node.woken.election |= thread == Thread::Election;
            node.woken.leader |= thread == Thread::Leader;
            node.woken.disk |= thread == Thread::Disk;
            node.woken.apply |= thread == Thread::Apply;
            node.woken.snapshot |= thread == Thread::Snapshot;
        }
        self.settle(context);
    }

    fn finish_write(&mut self, context: &mut Context, writing: Writing) {
        let Writing {
            thread,
            mut storage,
            write,
            job,
        } = writing;
        let kept = write.batch.keep_from.zip(write.batch.snapshot.as_ref());
        let kept = kept.map(|(first, snapshot)| first..=snapshot.last.index);
        let result = storage.write(&context.outside, write.batch);
        if let Some(kept) = kept.filter(|_| result.is_ok()) {
            context.checks.check_kept_entries(self.id, &self.disk, kept);
        }
        self.plan_storage_jobs(context);
        self.report(context, thread, move |shared, now| {
            shared.finish_write(now, storage, write.id, result);
            let mut work = shared.take_work();
            // At most one of the two is `Some`: while `job` holds the state machine, `take_work`
            // cannot hand out another job.
            work.job = work.job.or(job);
            work
        });
    }

    /// Completes the apply thread's current job.
    pub(super) fn applied(&mut self, context: &mut Context) {
        if let Some((applier, job)) = self.node.as_mut().and_then(|node| node.job.take()) {
            self.finish_job(context, Thread::Apply, applier, job);
            self.continues(context, Thread::Apply);
        }
    }

    fn finish_job(
        &mut self,
        context: &mut Context,
        thread: Thread,
        mut applier: Applier,
        job: Job,
    ) {
        let done = self.run_job(context, &mut applier, job);
        if let ApplyResult::Applied { first, replies } = &done {
            context.checks.applied(self.id, *first, replies);
            // Check only occasionally, because each check copies the whole state.
            if context.number.is_multiple_of(32) {
                self.check_bookmarks(context);
            }
        }
        self.report(context, thread, move |shared, now| {
            shared.finish_job(now, applier, done);
            shared.take_work()
        });
    }

    /// Runs `body` as one critical section. Like the real monitor, this then checks the node's
    /// invariants and wakes the threads that the change affects.
    pub(super) fn section<T>(
        &mut self,
        context: &mut Context,
        body: impl FnOnce(&mut NodeState, Time) -> T,
    ) -> T {
        let max_unwritten = self.max_unwritten();
        let node = self.node.as_mut().expect("a node that runs");
        let before = node.shared.digest();
        let awaited = Awaited::of(&node.shared);
        let (end, commit) = (node.shared.raft.log().last(), node.shared.raft.commit());
        let was_leader = matches!(node.shared.raft.role(), Role::Leader(_));
        let handed_over = hands_over(&node.shared.raft);
        let result = body(&mut node.shared, self.clock.at(context.now));
        if was_leader {
            node.note_step_down();
        }
        context
            .recording
            .section(context.now, &mut node.events, &node.shared);
        let mut checked = node.shared.check(&before);
        // In a release build, `check` omits the protocol's invariants.
        if !biglock::lock::sync::CHECKED {
            checked = checked.and_then(|()| node.shared.raft.check_invariants());
        }
        if let Err(why) = checked {
            panic!("{}: {why}", self.id);
        }
        let after = node.shared.digest();
        let woken = |who| NodeState::concerns(who, &before, &after);
        awaited.check_wake_ups(&node.shared, woken);
        context.note_state(&node.shared, end, commit);
        context.note_covered_entries(&node.shared.raft, &self.disk, end, commit);
        node.woken.election |= woken(WaiterKind::Election);
        node.woken.leader |= woken(WaiterKind::Leader);
        node.woken.disk |= woken(WaiterKind::Disk);
        node.woken.apply |= woken(WaiterKind::Apply);
        node.woken.snapshot |= woken(WaiterKind::Snapshot);
        node.woken.transfer |= woken(WaiterKind::Transfer);
        context
            .checks
            .after_section(&mut node.seen, &node.shared, &self.disk);
        context.check_commit_delay(&node.shared.raft, max_unwritten, commit, handed_over);
        result
    }

    /// Does the work that a critical section has returned, as
    /// [`NodeThreads`](biglock::node::NodeThreads) does after unlocking: sends messages, answers
    /// callers and writes to the disk. The thread may be preempted first.
    pub(super) fn carry_out(&mut self, context: &mut Context, thread: Thread, work: Work) {
        self.proceed(context, thread, move |machine, context| {
            machine.carry_out_now(context, thread, work);
        });
    }

    fn carry_out_now(&mut self, context: &mut Context, thread: Thread, work: Work) {
        for message in work.messages {
            self.send(context, message);
        }
        if let Some(check) = work.process_check {
            let answered = context.now + between(&mut context.random, &LAG);
            context.at(answered, Event::ProcessChecked(self.id, self.boot, check));
        }
        context.checks.warns(&self.settings, &work.mismatches);
        let node = self.node.as_mut().expect("a node that runs");
        if let Some(members) = work.members.filter(|new| new.0 > node.members.0) {
            node.members = members;
        }
        if !work.told.is_empty() {
            Completion::respond_all(work.told, &context.outside);
            let now = self.clock.at(context.now);
            let callers = &mut node.callers;
            for step in callers.check_results(context, &node.shared, &self.disk, now) {
                let at = context.now + between(&mut context.random, &LAG);
                context.at(
                    at,
                    Event::Node(self.id, self.boot, NodeEvent::BackupContinues(step)),
                );
            }
        }
        match (work.write, work.job) {
            (None, None) => {}
            (Some((storage, write)), job) => {
                let writing = Writing {
                    thread,
                    storage,
                    write,
                    job,
                };
                let faults = self.disk.faults();
                if faults.instant {
                    return self.finish_write(context, writing);
                }
                let latency = between(&mut context.random, &faults.latency);
                let ends = context.now + latency + self.disk.time_to_write(&writing.write.batch);
                context.at(ends, Event::Node(self.id, self.boot, NodeEvent::Written));
                node.writing = Some(writing);
            }
            (None, Some((applier, job))) => {
                context.begins_job(self.id, &mut node.seen, &self.disk, &job);
                self.run_jobs(context, thread, applier, job);
            }
        }
    }

    pub(super) fn send(&mut self, context: &mut Context, message: Message) {
        let node = self.node.as_mut().expect("a node that runs");
        let event = node.events.answer(&message);
        let refuses = matches!(event, Some(biglock::node::Event::Refuses(..)));
        context.reaches(Reached::RefusedVote, refuses);
        context.recording.sends(context.now, &message, event);
        let stored = self.disk.inspect(|stored| stored.hard_state.term);
        context.send(self.features.transmit(&self.settings, message), stored);
    }

    /// Delivers the failure detector's report that the leader's process is dead.
    pub(super) fn process_ended(&mut self, context: &mut Context, check: ProcessCheck) {
        let ended = self.call(context, |shared, now| shared.process_ended(now, check));
        context.reaches(Reached::LeaderProcessEnded, ended == Some(true));
    }

    /// How long a job on the apply thread takes. Even a state machine that applies entries
    /// instantly gets a short duration here, because its snapshots still take time.
    pub(super) fn apply_time(&self) -> Range<Duration> {
        let short = Duration::from_micros(10)..Duration::from_micros(200);
        self.apply_time.clone().unwrap_or(short)
    }

    /// Whether the thread is waiting for a storage write or has been preempted.
    pub(super) fn is_blocked(&self, thread: Thread) -> bool {
        self.node.as_ref().is_some_and(|node| {
            let writes = node
                .writing
                .as_ref()
                .is_some_and(|write| write.thread == thread);
            writes || node.preempted.contains(thread)
        })
    }

    /// The time on the node's clock.
    pub(super) fn clock(&self, now: Time) -> Time {
        self.clock.at(now)
    }
}

impl RunningNode {
    /// Records a step-down for hung reads. Call this after each critical section of a leader.
    fn note_step_down(&mut self) {
        let raft = &self.shared.raft;
        if matches!(raft.role(), Role::Follower(it) if it.gave_up == Some(GaveUp::StuckDisk))
            && self.files.is_reading()
            && !self.is_writing()
        {
            self.stepped_down_for_reads = Some(raft.term());
        }
    }

    /// Whether the election thread has work to do: its election timeout has expired, or its
    /// campaign is decided. Mirrors the conditions in `NodeThreads::election_iteration`.
    fn has_election_work(&self, now: Time) -> bool {
        let raft = &self.shared.raft;
        self.shared.stopped().is_none()
            && match &self.ballot {
                None => raft.election_deadline().is_some_and(|at| at <= now),
                Some(ballot) => self.shared.verdict(ballot, now).is_some(),
            }
    }

    /// Whether a write is in progress.
    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// The write in progress.
    pub(super) fn current_write(&self) -> Option<WriteId> {
        self.writing.as_ref().map(|writing| writing.write.id)
    }

    /// Whether a campaign is in progress.
    pub(super) fn is_campaigning(&self) -> bool {
        self.ballot.is_some()
    }

    /// Whether the state machine is busy.
    pub(super) fn is_applying(&self) -> bool {
        self.job.is_some()
    }
}

fn has_entries(message: &Message) -> bool {
    matches!(message.body.inner(), Body::AppendEntries { entries, .. } if !entries.is_empty())
}
