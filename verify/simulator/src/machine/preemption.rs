//! Simulates thread preemption. A thread may be descheduled wherever it does not hold the lock:
//! after a critical section, or between doing some work and taking the lock to report the result.

use std::collections::BTreeMap;

use biglock::Time;
use biglock::node::{NodeState, Work};

use super::{Machine, Thread};
use crate::goals::Reached;
use crate::{Context, Event, NodeEvent, between};

type Step = Box<dyn FnOnce(&mut Machine, &mut Context)>;

/// The preempted threads, each with the step that it runs when it resumes. The key is the number in
/// the thread's `NodeEvent::Resumed`.
#[derive(Default)]
pub(super) struct Preempted(BTreeMap<u64, (Thread, Step)>);

impl Preempted {
    pub(super) fn contains(&self, thread: Thread) -> bool {
        self.0.values().any(|(other, _)| *other == thread)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Machine {
    /// Runs a thread's next step. If preemption is enabled, one step in eight is delayed so that
    /// other events can happen first.
    pub(super) fn proceed(
        &mut self,
        context: &mut Context,
        thread: Thread,
        step: impl FnOnce(&mut Machine, &mut Context) + 'static,
    ) {
        let time = self.features.preemption.as_ref();
        let Some(time) = time.filter(|_| context.random.u8(..8) == 0) else {
            return step(self, context);
        };
        let (number, at) = (
            context.number,
            context.now + between(&mut context.random, time),
        );
        context.at(
            at,
            Event::Node(self.id, self.boot, NodeEvent::Resumed(number)),
        );
        context.reaches(Reached::Preemption, true);
        let node = self.node.as_mut().expect("a node that runs");
        node.preempted.0.insert(number, (thread, Box::new(step)));
    }

    /// Reports a finished job, such as a disk write, in two steps: runs `body` under the lock, then
    /// carries out the `Work` that it returns. The thread may be preempted before each step.
    pub(crate) fn report(
        &mut self,
        context: &mut Context,
        thread: Thread,
        body: impl FnOnce(&mut NodeState, Time) -> Work + 'static,
    ) {
        self.proceed(context, thread, move |machine, context| {
            let work = machine.section(context, body);
            machine.carry_out(context, thread, work);
        });
    }

    /// Resumes the preempted thread with this number.
    pub(crate) fn resumed(&mut self, context: &mut Context, number: u64) {
        let node = self.node.as_mut();
        if let Some((thread, step)) = node.and_then(|node| node.preempted.0.remove(&number)) {
            step(self, context);
            self.continues(context, thread);
        }
    }

    /// Runs the remaining steps of all preempted threads, after the node has stopped.
    pub(super) fn resume_all(&mut self, context: &mut Context) {
        while let Some(node) = &mut self.node
            && let Some((_, (_, step))) = node.preempted.0.pop_first()
        {
            step(self, context);
        }
    }
}
