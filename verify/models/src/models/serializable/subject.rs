//! A node as `Node::start` builds it, but without threads, and the code that gives it an input.

use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use biglock::node::OpenSnapshots;
use biglock::raft::{Ballot, ProcessCheck, Raft};
use biglock::{
    BoxError, Clock, Config, Entry, Message, Node, NodeId, Outside, Receive, StateMachine, Stopped,
    Time,
};
use biglock_spec::state_disk::StateDisk;

use super::calls::{Call, Known, Pending};
use super::fakes::Fakes;
use super::inputs::Input;
use super::schedule::{LOOK, Schedule, Side};
use super::states::{Origin, Setup};
use crate::checker;
use crate::harness::locked;
use crate::world::THREADS;

const LEASE: Duration = Duration::from_millis(100);

/// More iterations or replies than any input can cause while the clock stands still.
const MAX_STEPS: usize = 200;

pub(super) struct Subject {
    pub(super) node: Node,
    pub(super) fakes: Fakes,
    pub(super) schedule: Arc<Schedule>,
    setup: Setup,
    locals: Mutex<Locals>,
}

/// The node's state at one moment.
#[derive(Clone, Copy)]
pub(super) struct Look<'a> {
    pub(super) raft: &'a Raft,
    pub(super) stopped: Option<&'a Stopped>,
    pub(super) now: Time,
}

/// What the node's threads and callers keep outside the lock.
#[derive(Default)]
pub(super) struct Locals {
    ballot: Option<Ballot>,
    /// Whether the election thread has a ballot, even while its iteration has taken it.
    is_counting: bool,
    open: OpenSnapshots,
    /// The threads that are in the middle of an iteration.
    busy: Vec<&'static str>,
    /// The threads that `Drain` and `Settle` must not run.
    pub(super) reserved: Vec<&'static str>,
    pub(super) known: Known,
    /// The failure detector's latest probe before the race.
    probe: Option<ProcessCheck>,
    /// The messages that were in the network before the race.
    pub(super) delayed: Vec<Message>,
    pub(super) callers: Vec<Caller>,
}

pub(super) struct Caller {
    pub(super) call: Call,
    /// The input that made the call, or `None` if it belongs to the starting state.
    pub(super) side: Option<Side>,
    pending: Option<Pending>,
    pub(super) result: Option<Result<String, BoxError>>,
    /// The node's applied index when the caller saw its result.
    pub(super) applied: u64,
}

impl Caller {
    /// Whether this is an unfinished membership change of the starting state.
    pub(super) fn can_resume(&self) -> bool {
        self.side.is_none() && self.call.has_steps() && self.result.is_none()
    }
}

impl Subject {
    pub(super) fn new(origin: &Origin) -> Arc<Subject> {
        let setup = origin.setup;
        let mut config = Config::new(1, 1..=if setup == Setup::FiveVoters { 5 } else { 3 });
        match setup {
            Setup::Leases => config.lease = Some(LEASE),
            Setup::NoPreVote => config.pre_vote = false,
            Setup::Paper => {
                (config.pre_vote, config.check_quorum) = (false, false);
                config.ordered_succession = false;
            }
            // Otherwise no follower of such a short log would need a snapshot.
            Setup::InMemory | Setup::NoSnapshotFiles => config.trailing_entries = 0,
            Setup::LowLimits => {
                (config.max_inflight_messages, config.max_pending_reads) = (1, 2);
                // Three short commands fit, and four do not.
                config.max_unapplied_bytes = 4 * Entry::OVERHEAD;
            }
            _ => {}
        }
        (config.clock, config.seed) = (Clock::manual(), Some(1));
        let schedule = Schedule::new(config.clock.clone());
        let fakes = Fakes::new(&config, setup, schedule.clone());
        let machine: Box<dyn StateMachine> = match setup {
            Setup::StateOnDisk => StateDisk::default().open(fakes.clone(), |_| Ok(())),
            _ => Box::new(fakes.clone()),
        };
        let observer = Some(Arc::new(fakes.clone()) as _);
        let threads = Node::assemble(config, fakes.clone(), fakes.clone(), machine, observer);
        let subject = Arc::new(Subject {
            node: Node::over(threads.expect("the configuration is valid")),
            fakes,
            schedule,
            setup,
            locals: Mutex::default(),
        });
        subject.adjust(|raft| raft.number_reads_from(0));
        origin.reach(&|input| {
            if matches!(
                input,
                Input::Call(Call::WaitForChange | Call::WaitForApplied) | Input::CrashReport
            ) {
                subject.remember();
            }
            subject.fakes.peers().said.extend(input.message().cloned());
            let is_possible = subject.give(input);
            if let Input::Call(call) = input {
                subject.poll(|caller| caller.call == *call);
            }
            is_possible
        });
        // Such a node ignores almost every input, so its races would pass without testing anything.
        let has_lost_data = subject.look(|node| node.raft.witness_of_loss().is_some());
        assert!(
            !has_lost_data,
            "node 1 believes that it has lost its data, instead of being {origin}"
        );
        subject
    }

    pub(super) fn locals(&self) -> MutexGuard<'_, Locals> {
        locked(&self.locals)
    }

    pub(super) fn look<R>(&self, read: impl FnOnce(Look<'_>) -> R) -> R {
        let monitor = self.node.internals().monitor();
        monitor.enter(&mut Outside::claim("model"), LOOK, |state| {
            let (raft, stopped, now) = (&state.raft, state.stopped(), state.now());
            read(Look { raft, stopped, now })
        })
    }

    fn adjust(&self, change: impl FnOnce(&mut Raft)) {
        let (monitor, outside) = (self.node.internals().monitor(), &mut Outside::caller());
        monitor.enter(outside, LOOK, |state| change(&mut state.raft));
    }

    /// Fixes the arguments of later inputs, so that they do not depend on the order of a race.
    fn remember(&self) {
        self.look(|Look { raft, .. }| {
            let mut locals = self.locals();
            let Known {
                leadership,
                applied,
            } = &mut locals.known;
            (leadership.term, leadership.leader) = (raft.term(), raft.leader());
            *applied = raft.applied();
            locals.probe = self.fakes.record().probe;
        });
    }

    /// Prepares for these inputs, so that a sequence neither contradicts nor repeats one of them.
    pub(super) fn expect(&self, inputs: &[Input]) {
        self.remember();
        self.fakes.record().sent.clear();
        let (mut locals, mut peers) = (self.locals(), self.fakes.peers());
        locals.delayed = take(&mut peers.unanswered);
        locals.callers.retain(|caller| caller.result.is_none());
        for (input, usage) in inputs.iter().zip(&mut self.schedule.record().usage) {
            usage.has_phases = input.has_phases();
            peers.said.extend(input.message().cloned());
            if let Input::Iteration(thread) = input {
                locals.reserved.push(thread);
            }
        }
    }

    /// Records that the expected inputs have ended, or are asleep.
    pub(super) fn end_inputs(&self) {
        self.locals().reserved.clear();
        self.fakes.peers().sort_unanswered();
        let mut record = self.schedule.record();
        (record.race, record.threads) = (None, [None, None]);
    }

    /// Stops the node, and lets a thread that is still asleep end.
    pub(super) fn stop(&self) {
        let outside = &mut Outside::caller();
        self.node.internals().stop(outside, Stopped::Shutdown);
        checker::yield_now();
    }

    /// Gives the node an input. Returns false, and does nothing, if the input is impossible now.
    pub(super) fn give(&self, input: &Input) -> bool {
        let threads = self.node.internals();
        match *input {
            Input::Deliver(ref message) => self.deliver(Message::clone(message)),
            Input::Call(call) => self.call(call),
            Input::Resume => self.poll(Caller::can_resume),
            Input::Iteration(thread) if self.has_work(thread) => self.run_once(thread),
            Input::Iteration(_) => return false,
            Input::Wait(millis) => {
                let to = threads.monitor().clock().now() + Duration::from_millis(millis);
                threads.monitor().tick(&mut Outside::claim("time"), to);
            }
            Input::CrashReport => {
                let Some(probe) = self.locals().probe else {
                    return false;
                };
                threads.process_ended(&mut self.receiver(), probe);
            }
            Input::Sequence(ref inputs) => return self.give_all(inputs),
            Input::Send(mail) => {
                return self.say(self.look(|node| mail.build(&self.fakes.peers(), node)));
            }
            Input::Replies(peer) => return self.replies(peer),
            Input::Drain => self.run_while(|| self.next_iteration()),
            Input::Settle => self.run_while(|| self.next_iteration() || self.next_reply()),
            Input::Elect => {
                let leads = || self.schedule.record().leads;
                self.run_while(|| !leads() && (self.next_iteration() || self.next_reply()));
                return leads();
            }
            Input::Disconnect(peer) => self.fakes.peers().disconnect(peer),
            Input::Reconnect(peer) => self.fakes.peers().reconnect(peer),
            Input::KeepLogOnDisk => self.adjust(|raft| raft.limit_log_memory_to(0)),
            Input::FillDisk => {
                self.fakes.files.limit(Some(0));
                self.fakes.record().is_full = true;
            }
            Input::DamageSnapshot => {
                let index = self.fakes.record().disk.log.before().index;
                self.fakes.files.damage_up_to(index);
            }
        }
        true
    }

    /// Gives the node each of `inputs` that is possible, and returns whether the first one was.
    fn give_all(&self, inputs: &[Input]) -> bool {
        // The other input sends after releasing the lock, so its messages may not have left yet.
        // Hold them all back, so that the sequence gets the same replies either way.
        let others = take(&mut self.fakes.peers().unanswered);
        let possible = Vec::from_iter(inputs.iter().map(|input| self.give(input)));
        self.fakes.peers().unanswered.extend(others);
        possible[0]
    }

    fn receiver(&self) -> Outside {
        Outside::claim(match self.schedule.side() {
            Some(Side::B) => "receiver B",
            _ => "receiver",
        })
    }

    /// Delivers a message. Most setups use the same entry point as UDP without a key.
    fn deliver(&self, message: Message) {
        let (threads, outside) = (self.node.internals(), &mut self.receiver());
        match self.setup {
            Setup::InMemory => return threads.receive(outside, message),
            Setup::Batches => return threads.receive_all(outside, vec![message; 2]),
            _ => {}
        }
        if let (_, Some(why)) = threads.receive_unproven(outside, &mut [message].into_iter()) {
            let claim = format!("drops a message of a correct node, because {why}");
            self.fakes.record().note(Err(claim));
        }
    }

    fn say(&self, message: Option<Message>) -> bool {
        self.fakes.peers().said.extend(message.clone());
        message.map(|message| self.deliver(message)).is_some()
    }

    /// Delivers the reply to `request`. Returns false if there is none.
    pub(super) fn reply_to(&self, request: &Message) -> bool {
        let node = self.schedule.record().outline;
        let reply = self.fakes.peers().reply(node, request);
        self.say(reply)
    }

    fn replies(&self, peer: NodeId) -> bool {
        let is_own = |request: &mut Message| request.to == peer;
        let mut requests = Vec::from_iter(self.locals().delayed.extract_if(.., is_own));
        requests.extend(self.fakes.peers().unanswered.extract_if(.., is_own));
        requests.retain(|request| self.reply_to(request));
        !requests.is_empty()
    }

    fn next_reply(&self) -> bool {
        if self.fakes.peers().unanswered.is_empty() {
            return false;
        }
        let request = self.fakes.peers().unanswered.remove(0);
        self.reply_to(&request);
        true
    }

    fn run_while(&self, step: impl Fn() -> bool) {
        assert!(
            (0..MAX_STEPS).any(|_| !step()),
            "node 1 still has work after {MAX_STEPS} steps in which no time has passed"
        );
    }

    /// Lets the callers continue, and runs an iteration of the first thread that has work.
    fn next_iteration(&self) -> bool {
        let side = self.schedule.side();
        self.poll(|caller| side.is_none() || caller.side == side);
        let is_next = |it: &&str| self.has_work(it) && !self.locals().reserved.contains(it);
        let Some(thread) = THREADS.into_iter().find(is_next) else {
            return false;
        };
        if self.locals().busy.contains(&thread) {
            // The thread fell asleep in the race, and has now been woken.
            checker::yield_now();
        } else {
            self.run_once(thread);
        }
        true
    }

    pub(super) fn has_work(&self, thread: &str) -> bool {
        let due = self.schedule.record().due;
        let due = match THREADS.iter().position(|name| *name == thread) {
            Some(0) if self.locals().is_counting => due.counting,
            position => due.threads[position.expect("a node has this thread")],
        };
        due.is_some_and(|due| due <= self.node.internals().monitor().clock().now())
    }

    /// Runs one iteration of a background thread, which sleeps until it has work.
    pub(super) fn run_once(&self, thread: &'static str) {
        let (node, outside) = (self.node.internals(), &mut Outside::claim(thread));
        self.locals().busy.push(thread);
        let _stopped = match thread {
            "election" => {
                let ballot = self.locals().ballot.take();
                node.election_iteration(outside, ballot).map(|next| {
                    let mut locals = self.locals();
                    (locals.is_counting, locals.ballot) = (next.is_some(), next);
                })
            }
            "leader" => node.leader_iteration(outside),
            "disk" => node.disk_iteration(outside),
            "apply" => node.apply_iteration(outside),
            "snapshot" => node.snapshot_iteration(outside),
            _ => {
                let mut open = take(&mut self.locals().open);
                let result = node.transfer_iteration(outside, &mut open);
                self.locals().open = open;
                result
            }
        };
        self.locals().busy.retain(|other| *other != thread);
    }

    fn call(&self, call: Call) {
        let (side, locals) = (self.schedule.side(), self.locals());
        let number = locals.callers.iter().filter(|it| it.side == side).count();
        let command = side.map_or(format!("c{number}"), |side| format!("{side}{number}"));
        let known = locals.known;
        drop(locals);
        let pending = Some(call.begin(&self.node, known, command));
        self.locals().callers.push(Caller {
            call,
            side,
            pending,
            result: None,
            applied: 0,
        });
    }

    /// Polls the futures of the selected callers, and records their results.
    pub(super) fn poll(&self, is_selected: impl Fn(&Caller) -> bool) {
        let mut order = Vec::from_iter(self.locals().callers.iter().map(|it| it.side).zip(0..));
        order.sort();
        for (_, number) in order {
            let mut locals = self.locals();
            let caller: &mut Caller = &mut locals.callers[number];
            let is_selected = is_selected(caller);
            let Some(mut pending) = caller.pending.take_if(|_| is_selected) else {
                continue;
            };
            drop(locals);
            let waker = Waker::from(self.schedule.clone());
            let polled = pending.as_mut().poll(&mut Context::from_waker(&waker));
            let Poll::Ready(result) = polled else {
                self.locals().callers[number].pending = Some(pending);
                continue;
            };
            drop(pending);
            let caller = &mut self.locals().callers[number];
            caller.result = Some(result);
            caller.applied = self.schedule.record().applied;
        }
    }
}
