//! Checks each step and message of the small teaching Raft against the specification, and records
//! them for the failure diagram.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

use biglock::lock::Step;
use biglock::raft::Raft;
use biglock::{Message, NodeId};
use biglock_models::harness::Run;
use biglock_models::history::{Event, View};
use biglock_models::world::World;
use biglock_small_loom::source::Source;
use biglock_small_loom::support::{self as small, Checker};
use biglock_spec::Watched;
use biglock_spec::invariants::enforce;
use biglock_verify_report::diagram::FIRST_MONITOR;

pub(super) struct Recorder {
    run: Arc<Run>,
    goals: &'static [&'static str],
    facts: Mutex<Facts>,
}

#[derive(Default)]
struct Facts {
    specification: biglock_spec::Cluster,
    nodes: BTreeMap<NodeId, Watched>,
    /// The datagram that each thread has just received. The diagram uses it as the title of that
    /// thread's next critical section.
    received: BTreeMap<&'static str, Event>,
}

impl Recorder {
    pub(super) fn of(world: &World, goals: &'static [&'static str]) -> Arc<Recorder> {
        static SOURCE: LazyLock<Result<Source, String>> = LazyLock::new(Source::of_node);
        if let Err(advice) = &*SOURCE {
            panic!("No verdict: {advice}");
        }
        let (run, facts) = (world.run().clone(), Mutex::default());
        run.open();
        Arc::new(Recorder { run, goals, facts })
    }

    /// Panics unless the specification allows the step from the node's previous state to `raft`.
    fn judge(&self, raft: &Raft) {
        let facts = &mut *self.facts();
        let node = facts.nodes.entry(raft.id()).or_default();
        enforce(node.step(&mut facts.specification, raft, false).map(drop));
    }

    /// Panics unless the specification allows this message to be sent. The small Raft has no disk,
    /// so the message's term is treated as already durable.
    fn judge_message(&self, message: &Message) {
        enforce(self.facts().specification.send(message, message.term));
    }

    /// Records that `thread` blocks on the socket while holding the node's lock. The wait is
    /// recorded as a nested critical section on a made-up socket lock, so that the diagram shows
    /// that the node's lock is still held.
    fn record_wait_with_lock(&self, thread: &'static str) {
        for step in [Step::Wants, Step::Entered, Step::Waits("a datagram")] {
            self.run.record(Event::Section {
                node: NodeId(FIRST_MONITOR),
                lock: "socket",
                thread,
                section: "receive",
                step,
                view: None,
            });
        }
    }

    fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Checker for Recorder {
    fn choose(&self, options: usize) -> usize {
        self.run.choose(options)
    }

    fn reached(&self, goal: &'static str) {
        self.run.reached(goal);
    }

    fn leaves_out(&self, limit: &'static str) {
        self.run.record_limit(limit);
    }

    fn lacks_threads(&self) {
        self.leaves_out("a scenario has not run: loom has no room for all threads of its nodes");
        // Mark all goals as reached, so that the skipped scenario does not fail the model. The
        // limit recorded above already tells the user that the search is incomplete.
        self.goals.iter().for_each(|goal| self.reached(goal));
    }

    fn record(&self, thread: &'static str, event: small::Event<'_>) {
        match event {
            small::Event::Section {
                node,
                section,
                step,
                state,
            } => {
                self.run.record(Event::Section {
                    node,
                    lock: "",
                    thread,
                    section,
                    step,
                    view: state.map(|state| View::of_raft(&state.raft, state.stopped)),
                });
                match (step, state) {
                    (Step::Entered | Step::Woke, _) => {
                        if let Some(title) = self.facts().received.remove(thread) {
                            self.run.record(title);
                        }
                    }
                    (Step::Waits(_) | Step::Left(_), Some(state)) => self.judge(&state.raft),
                    _ => {}
                }
            }
            small::Event::Sends(message) => {
                self.judge_message(message);
                let message = message.clone();
                self.run.record(Event::Sent { thread, message });
            }
            small::Event::AwaitsDatagram { holds_lock: true } => self.record_wait_with_lock(thread),
            small::Event::AwaitsDatagram { holds_lock: false } => {
                let text = "waits for a datagram";
                self.run.record(Event::Note { thread, text });
            }
            small::Event::Receives(message) => {
                let title = match message.cloned() {
                    Some(message) => Event::Handles { thread, message },
                    None => {
                        let text = "a datagram without a message".into();
                        Event::Receives { thread, text }
                    }
                };
                self.facts().received.insert(thread, title);
            }
            small::Event::Plain(raft, messages) => {
                self.judge(raft);
                messages.iter().for_each(|it| self.judge_message(it));
            }
            small::Event::Note(text) => self.run.record(Event::Note { thread, text }),
            small::Event::Stalls => {
                let text = "stalls before it takes the lock";
                self.run.record(Event::Note { thread, text });
            }
            small::Event::Ends => {}
        }
    }
}
