//! Wraps a user's monitors and state machines, so that a model can record and check what they do.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError};

use biglock::lock::{Guarded, Monitor, Observer, Outside, Step};
use biglock::{Applied, Bookmark, BoxError, FrozenState, NodeId, RestoreError, StateMachine, Time};
use biglock_verify_report::diagram::FIRST_MONITOR;
use bytes::Bytes;

use super::World;
use crate::harness::{BARRIER, BarrierLock, Run, mode};
use crate::history::Event;

impl World {
    /// Creates a monitor with its own clock, which starts at zero. The harness holds its lock while
    /// spawning the model's threads, so it can be the first lock that a thread takes. `show`
    /// describes the guarded data in a few words, for the diagram.
    pub fn monitor<S: Guarded + Send + 'static>(
        &self,
        state: S,
        show: fn(&S) -> String,
    ) -> Arc<Monitor<S>>
    where
        S::Audience: Send + Sync,
    {
        self.named_monitor("", state, show)
    }

    /// Like `monitor`, with a name that the diagram shows before each critical section, as in
    /// `server 1: count a vote`.
    pub fn named_monitor<S: Guarded + Send + 'static>(
        &self,
        name: &'static str,
        state: S,
        show: fn(&S) -> String,
    ) -> Arc<Monitor<S>>
    where
        S::Audience: Send + Sync,
    {
        let watch = Watch {
            lock: NodeId(FIRST_MONITOR + self.run.monitors() as u64),
            name,
            run: self.run.clone(),
            seen: Mutex::new(show(&state)),
            show,
        };
        let monitor = Monitor::with_clock(state, mode::clock()).observed_by(Arc::new(watch));
        let monitor = Arc::new(monitor);
        self.run.register_lock(monitor.clone());
        monitor
    }
}

impl<S: Guarded + Send> BarrierLock for Monitor<S>
where
    S::Audience: Send + Sync,
{
    fn hold(&self, inside: Box<dyn FnOnce() + '_>) {
        self.enter(&mut Outside::claim(BARRIER), BARRIER, |_| inside());
    }
}

/// Records events for the diagram.
struct Watch<S> {
    /// The number of the lock in the diagram.
    lock: NodeId,
    name: &'static str,
    run: Arc<Run>,
    seen: Mutex<String>,
    show: fn(&S) -> String,
}

impl<S> Observer<S> for Watch<S> {
    fn observe(&self, thread: &'static str, section: &'static str, step: Step, state: Option<&S>) {
        if self.run.is_barrier(thread) {
            return;
        }
        match step {
            Step::Wants => self.run.arrived(),
            Step::Waits(what) if self.run.has_started() => self.run.reached(what),
            _ => {}
        }
        if let (Step::Waits(_) | Step::Left(_), Some(state)) = (step, state) {
            let text = (self.show)(state);
            let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
            if *seen != text {
                seen.clone_from(&text);
                self.run.record(Event::Changed { thread, text });
            }
        }
        self.run.record(Event::Section {
            node: self.lock,
            lock: self.name,
            thread,
            section,
            step,
            view: None,
        });
    }
}

/// Wraps a user's state machine and checks that it gets the committed commands, once and in order.
pub(super) struct JudgedMachine {
    node: NodeId,
    world: World,
    inner: Box<dyn StateMachine>,
    /// The log index of the last command that was applied.
    last: u64,
}

impl JudgedMachine {
    pub(super) fn new(node: NodeId, world: &World, inner: Box<dyn StateMachine>) -> JudgedMachine {
        JudgedMachine {
            node,
            world: world.clone(),
            inner,
            last: 0,
        }
    }

    /// Calls the user's state machine, and records the call so that a deadlock report can name it.
    fn call<R>(&mut self, method: impl FnOnce(&mut dyn StateMachine) -> R) -> R {
        let background = self.world.run.background.get();
        background.inspect(|it| it.set_in_state_machine(true));
        let result = method(&mut *self.inner);
        background.inspect(|it| it.set_in_state_machine(false));
        result
    }

    fn judge(&mut self, at: Applied, command: &[u8]) {
        let mut facts = self.world.facts();
        facts.applies(self.node, self.last, at.index, command);
        drop(facts);
        self.last = at.index;
    }

    /// Prefixes the user's snapshot with the index of the last applied command, so that `restore`
    /// can recover `self.last`.
    fn with_index(&self, snapshot: &[u8]) -> Bytes {
        [&self.last.to_be_bytes(), snapshot].concat().into()
    }
}

impl StateMachine for JudgedMachine {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        self.judge(at, command);
        self.call(|machine| machine.apply(at, command))
    }

    fn try_apply(&mut self, at: Applied, command: &[u8]) -> Result<Bytes, BoxError> {
        self.judge(at, command);
        self.call(|machine| machine.try_apply(at, command))
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        self.call(|machine| machine.end_batch(bookmark))
    }

    fn next_deadline(&mut self) -> Result<Option<(Time, Bytes)>, BoxError> {
        self.call(|machine| machine.next_deadline())
    }

    fn is_instant(&self) -> bool {
        self.inner.is_instant()
    }

    fn snapshot(&mut self) -> Bytes {
        let snapshot = self.call(|machine| machine.snapshot());
        self.with_index(&snapshot)
    }

    fn try_snapshot(&mut self) -> Result<Bytes, BoxError> {
        let snapshot = self.call(|machine| machine.try_snapshot())?;
        Ok(self.with_index(&snapshot))
    }

    fn try_freeze(&mut self) -> Result<Box<dyn FrozenState>, BoxError> {
        let frozen = self.call(|machine| machine.try_freeze())?;
        Ok(Box::new(WithIndex(self.with_index(&[]), frozen)))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let Some((last, inner)) = snapshot.split_first_chunk() else {
            return Err(RestoreError::new("no snapshot of a model's"));
        };
        self.call(|machine| machine.restore(inner))?;
        self.last = u64::from_be_bytes(*last);
        Ok(())
    }
}

/// A user's frozen state, after the prefix of [`JudgedMachine::with_index`].
struct WithIndex(Bytes, Box<dyn FrozenState>);

impl FrozenState for WithIndex {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        output.write_all(&self.0)?;
        self.1.write_to(output)
    }
}
