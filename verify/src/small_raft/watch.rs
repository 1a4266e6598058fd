//! Passes each step and message to the specification, and records those of node 1 for the diagram.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use biglock::lock::{Observer, Step};
use biglock::raft::{Raft, Verdict};
use biglock::{Message, NodeId, RoleKind, codec};
use biglock_models::harness::Run;
use biglock_models::history::{Event, View};
use biglock_models::world::World;
use biglock_small::State;
use biglock_spec::Watched;
use biglock_spec::invariants::enforce;
use biglock_verify_report::diagram::FIRST_MONITOR;

use super::cluster::NODE;

pub(super) struct Watch {
    pub(super) run: Arc<Run>,
    facts: Mutex<Facts>,
}

#[derive(Default)]
struct Facts {
    specification: biglock_spec::Cluster,
    nodes: BTreeMap<NodeId, Watched>,
    /// The thread that holds the lock of node 1.
    holder: Option<&'static str>,
    /// The datagram that each thread has received, as the title of its next section.
    received: BTreeMap<&'static str, Event>,
    /// Whether node 1 has a majority that it has not counted yet.
    has_majority: bool,
}

impl Watch {
    pub(super) fn new(world: &World) -> Watch {
        Watch {
            run: world.run().clone(),
            facts: Mutex::default(),
        }
    }

    /// Fails unless the specification allows the change of this node.
    pub(super) fn judge(&self, raft: &Raft) {
        let facts = &mut *self.facts();
        let node = facts.nodes.entry(raft.id()).or_default();
        enforce(node.step(&mut facts.specification, raft, false).map(drop));
    }

    /// The same for a message. Without a disk, its term counts as stored.
    pub(super) fn judge_message(&self, message: &Message) {
        enforce(self.facts().specification.send(message, message.term));
    }

    pub(super) fn sends(&self, thread: &'static str, message: Option<Message>) {
        if let Some(message) = message {
            self.judge_message(&message);
            self.run.record(Event::Sent { thread, message });
        }
        let holds = self.facts().holder == Some(thread);
        assert!(!holds, "{thread} sends while it holds the lock (rule 4)");
    }

    pub(super) fn awaits_datagram(&self, thread: &'static str) {
        // For the start barrier, this wait is as good as one for the lock.
        self.run.arrived();
        if self.facts().holder != Some(thread) {
            let text = "waits for a datagram";
            return self.run.record(Event::Note { thread, text });
        }
        // As a section of its own, so that the diagram shows that the node stays locked.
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

    pub(super) fn receives(&self, thread: &'static str, datagram: &[u8]) {
        let text = "a datagram without a message".into();
        let event = match codec::decode(datagram) {
            Ok(message) => Event::Handles { thread, message },
            Err(_) => Event::Receives { thread, text },
        };
        self.facts().received.insert(thread, event);
    }

    fn record_goals(&self, raft: &Raft) {
        let has_majority = raft.standing() == Some(Verdict::Won);
        if std::mem::replace(&mut self.facts().has_majority, has_majority) {
            match raft.role().kind() {
                RoleKind::Leader => self.run.reached("node 1 wins"),
                RoleKind::Follower => self.run.reached("a newer term voids a majority"),
                _ => {}
            }
        }
    }

    fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The lock of node 1.
impl Observer<State> for Watch {
    fn observe(
        &self,
        thread: &'static str,
        section: &'static str,
        step: Step,
        state: Option<&State>,
    ) {
        if self.run.is_barrier(thread) {
            return;
        }
        self.run.record(Event::Section {
            node: NODE,
            lock: "",
            thread,
            section,
            step,
            view: state.map(|state| View::of_raft(&state.raft, state.stopped)),
        });
        match (step, state) {
            (Step::Wants, _) => self.run.arrived(),
            (Step::Entered | Step::Woke, _) => {
                self.facts().holder = Some(thread);
                if let Some(title) = self.facts().received.remove(thread) {
                    self.run.record(title);
                }
            }
            (Step::Waits(_) | Step::Left(_), Some(state)) => {
                self.facts().holder = None;
                self.judge(&state.raft);
                self.record_goals(&state.raft);
            }
            _ => {}
        }
        if let Step::Waits(what) = step {
            self.run.reached(what);
        }
    }
}
