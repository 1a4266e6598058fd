//! Observes the node's lock, and records how the two inputs of a case interleave.
//!
//! A thread must release the lock to use the storage or the state machine. Such I/O divides an
//! input into *steps*. For example, a vote has two steps: the node decides and writes, and then it
//! takes the lock again and replies. A step with more than one critical section is *split*.
//!
//! The type `lock::Step` is unrelated. It is a single event on the lock, such as entering or
//! leaving a critical section.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Wake;

use biglock::lock::Step;
use biglock::node::NodeState;
use biglock::{Clock, Time};
use loom::thread::{self, ThreadId};

use super::peers::{OWN, Outline};
use super::race::Race;
use crate::harness::locked;
use crate::history::{Event, View};
use crate::world::Due;

/// The name of the critical sections in which the model itself reads the node's state.
pub(super) const LOOK: &str = "show the state to the model";

/// One of the two inputs of a case.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    A,
    B,
}

pub(super) const SIDES: [Side; 2] = [Side::A, Side::B];

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["A", "B"][*self as usize])
    }
}

/// Where one input has interrupted the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Interruption {
    /// Only between two steps.
    AtIo,
    /// Between two critical sections of one step, or during a wait.
    WithinStep,
}

/// How an input has used the lock so far.
#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) sections: usize,
    pub(super) steps: usize,
    /// See `Input::has_phases`.
    pub(super) has_phases: bool,
    /// Whether the input's next critical section begins a new step.
    has_ended_step: bool,
    /// Whether the input's current step has already recorded progress of replication.
    has_progressed: bool,
}

/// The latest change of the election deadline, without the random part of a timeout.
#[derive(Clone, Copy, Default)]
pub(super) enum Timer {
    #[default]
    Unset,
    /// At this time, the deadline moved to at least the minimum election timeout later.
    Restarted(Time),
    /// The deadline moved to this nearer time.
    Shortened(Time),
}

/// How far replication has come: the last index, the durable index, and the sum of the match
/// indexes.
type Progress = [u64; 3];

pub(super) struct Schedule {
    clock: Clock,
    record: Mutex<Record>,
}

#[derive(Default)]
pub(super) struct Record {
    pub(super) due: Due,
    pub(super) leads: bool,
    pub(super) applied: u64,
    pub(super) outline: Outline,
    progress: Progress,
    pub(super) timer: Timer,
    deadline: Option<Time>,
    /// The race that is running, if any.
    pub(super) race: Option<Arc<Race>>,
    /// The loom thread on which each input currently runs.
    pub(super) threads: [Option<ThreadId>; 2],
    /// Called between two steps of an input.
    pub(super) between_steps: Option<fn()>,
    pub(super) usage: [Usage; 2],
    /// The input that held the lock last.
    holder: Option<Side>,
    interruption: Option<Interruption>,
    ahead: Option<Side>,
    /// For each input, whether it was interrupted in a step that had already recorded progress.
    pub(super) is_half_done: [bool; 2],
}

impl Record {
    fn side(&self) -> Option<Side> {
        if self.threads == [None, None] {
            return None;
        }
        let own = Some(thread::current().id());
        SIDES
            .into_iter()
            .find(|&it| self.threads[it as usize] == own)
    }

    fn enters(&mut self, side: Side) {
        let usage = &mut self.usage[side as usize];
        let begins_step = std::mem::take(&mut usage.has_ended_step) || usage.sections == 0;
        usage.has_progressed &= !begins_step;
        if self.holder.replace(side) != Some(side) && usage.sections > 0 {
            self.is_half_done[side as usize] |= usage.has_progressed;
            let interruption = if begins_step {
                Interruption::AtIo
            } else {
                Interruption::WithinStep
            };
            self.interruption = self.interruption.max(Some(interruption));
        }
        usage.sections += 1;
        usage.steps += usize::from(begins_step);
    }

    fn leaves(&mut self, state: &NodeState, now: Time) {
        let raft = &state.raft;
        (self.due, self.leads) = (Due::of(state), raft.role().leading().is_some());
        (self.applied, self.outline) = (raft.applied(), raft.into());
        let followers = raft.members().ids().filter_map(|id| raft.follower(id));
        let matched = followers.map(|follower| follower.matched).sum();
        let progress = [raft.log().last().index, raft.durable_log(), matched];
        if std::mem::replace(&mut self.progress, progress) != progress
            && let Some(side) = self.side()
        {
            self.usage[side as usize].has_progressed = true;
        }
        if let Some(deadline) = raft.election_deadline()
            && self.deadline.replace(deadline) != Some(deadline)
        {
            self.timer = if deadline < now + raft.settings().election_timeout_min {
                Timer::Shortened(deadline)
            } else {
                Timer::Restarted(now)
            };
        }
    }
}

impl Schedule {
    pub(super) fn new(clock: Clock) -> Arc<Schedule> {
        let record = Mutex::default();
        Arc::new(Schedule { clock, record })
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        locked(&self.record)
    }

    /// The input that is running on the current thread, if any.
    pub(super) fn side(&self) -> Option<Side> {
        self.record().side()
    }

    /// `None` if the inputs ran one after the other.
    pub(super) fn interruption(&self) -> Option<Interruption> {
        self.record().interruption
    }

    /// The input that sent a message or answered a caller before the other input began.
    pub(super) fn ahead(&self) -> Option<Side> {
        self.record().ahead
    }

    pub(super) fn did_io(&self) {
        let mut record = self.record();
        if let Some(side) = record.side() {
            record.usage[side as usize].has_ended_step = true;
        }
    }

    /// Records that the current thread has done something that a peer or a caller can see.
    pub(super) fn had_effect(&self) {
        let mut record = self.record();
        if let Some(side) = record.side()
            && record.usage[1 - side as usize].sections == 0
        {
            record.ahead = Some(side);
        }
    }

    /// Adds an event to the diagram, if a race is running.
    pub(super) fn draw(&self, event: impl FnOnce() -> Event) {
        let record = self.record();
        if let Some((race, side)) = record.race.as_ref().zip(record.side()) {
            race.draw(side, event());
        }
    }

    /// Records an event on the lock. The arguments are those of `Observer::observe`.
    pub(super) fn observe(
        &self,
        thread: &'static str,
        section: &'static str,
        step: Step,
        state: Option<&NodeState>,
    ) {
        let mut record = self.record();
        if let (Step::Left(_) | Step::Waits(_), Some(state)) = (step, state) {
            record.leaves(state, self.clock.now());
        }
        let Some(side) = record.side() else { return };
        let mut pause = None;
        match step {
            Step::Wants => {
                let usage = &mut record.usage[side as usize];
                // Applying an entry counts as I/O even if it has no command for the state machine.
                usage.has_ended_step |= section == "finish applying" && usage.steps == 1;
                let ends_step = usage.has_ended_step;
                pause = record.between_steps.filter(|_| ends_step);
            }
            Step::Entered | Step::Woke => record.enters(side),
            Step::Left(_) if section == "watch for a change" => {
                let usage = &mut record.usage[side as usize];
                usage.has_ended_step = usage.has_phases;
            }
            _ => {}
        }
        let race = record.race.clone();
        drop(record);
        if let Some(race) = race {
            if section != LOOK {
                let event = Event::Section {
                    node: OWN,
                    lock: "",
                    thread,
                    section,
                    step,
                    view: state.map(View::of),
                };
                race.draw(side, event);
            }
            race.observe(step);
        }
        pause.inspect(|pause| pause());
    }
}

/// The waker of the callers' futures.
impl Wake for Schedule {
    fn wake(self: Arc<Self>) {
        self.had_effect();
    }
}
