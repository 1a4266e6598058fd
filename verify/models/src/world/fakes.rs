//! The fake disk, network and state machine of a node in a model, and the observer of its lock.

use std::any::Any;
use std::sync::Arc;

use biglock::lock::{Observer, Outside, Step};
use biglock::node::NodeState;
use biglock::raft::ProcessCheck;
use biglock::{
    Applied, Batch, Inbox, Message, NodeId, RestoreError, Snapshot, StateMachine, Storage,
    StorageError, Stored, Transport, TransportError, codec,
};
use biglock_spec::snapshot_files::SnapshotFiles;
use bytes::Bytes;

use super::{Wire, World};
use crate::history::{Event, View};
use crate::{checker, places};

/// Observes the critical sections of one node.
pub(super) struct Watch {
    pub(super) node: NodeId,
    pub(super) boot: u64,
    pub(super) world: World,
}

impl Observer<NodeState> for Watch {
    fn observe(
        &self,
        thread: &'static str,
        section: &'static str,
        step: Step,
        state: Option<&NodeState>,
    ) {
        let run = &self.world.run;
        if run.is_barrier(thread) {
            return;
        }
        let view = state.map(View::of);
        match step {
            Step::Wants => run.arrived(),
            // A wait counts as a reachability goal only once the model's threads have started.
            Step::Waits(what) if run.has_started() => run.reached(what),
            Step::Left(_)
                if section == "watch for a change"
                    && run.has_started()
                    && state.is_some_and(|state| state.watch_count() > 0) =>
            {
                run.reached("a caller waits");
            }
            _ => {}
        }
        run.record(Event::Section {
            node: self.node,
            lock: "",
            thread,
            section,
            step,
            view,
        });
        let mut facts = self.world.facts();
        facts.check_closed(self.node, thread);
        if let Some(state) = state
            && facts.alive(self.node, self.boot)
        {
            self.world.order_claims(&mut facts, &state.raft);
            facts.observe(run, self.node, state);
        }
    }

    fn handles(&self, thread: &'static str, input: &dyn Any) {
        if let Some(message) = input.downcast_ref::<Message>() {
            self.world.run.record(Event::Handles {
                thread,
                message: message.clone(),
            });
        }
    }
}

/// A fake disk. Each write is one atomic step for loom, and all writes fail once the node has
/// crashed.
pub(super) struct ModelDisk {
    pub(super) node: NodeId,
    pub(super) boot: u64,
    pub(super) failing: bool,
    pub(super) instant: bool,
    /// The files that hold the snapshot data. If `None`, each written `Batch` carries that data
    /// itself.
    pub(super) files: Option<SnapshotFiles>,
    /// Whether the state machine is a [`ModelMachine`].
    pub(super) has_model_state: bool,
    pub(super) world: World,
    pub(super) machine: Machine,
}

impl Storage for ModelDisk {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        let stored = self.world.facts().disks[&self.node].clone();
        Ok(stored.declining_marks())
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        places::assert_unlocked("writes to the disk");
        let machine = self.machine.lock();
        self.world.order_write(self.node, machine.is_some());
        let mut facts = self.world.facts();
        if !facts.alive(self.node, self.boot) {
            return Err(StorageError::new("the machine has crashed"));
        }
        let node = self.node;
        if self.failing {
            assert!(
                facts.failed.insert(node),
                "{node} tries its failed disk again"
            );
            return Err(StorageError::new("the disk is broken"));
        }
        *facts.writes.entry(node).or_default() += 1;
        self.world.run.record(Event::Wrote {
            node,
            thread: outside.thread(),
            hard_state: batch.hard_state,
            log: batch.log.as_ref().map(|log| (log.first, log.entries.len())),
        });
        if let Some(snapshot) = batch.snapshot.as_ref().filter(|_| self.has_model_state) {
            let data = self.files.as_ref().map(|files| files.data(snapshot.last));
            let data = data.map(|data| data.expect("a snapshot is written first"));
            let whole = Snapshot {
                data: data.unwrap_or_else(|| snapshot.data.clone()),
                ..snapshot.clone()
            };
            let checked = facts
                .invariants
                .committed
                .check(node, &whole, Commands::default());
            checked.unwrap_or_else(|refused| panic!("{refused}"));
        }
        if batch.snapshot.is_some() {
            facts.kept.insert(node, batch.keep_from);
        }
        let disk = facts.disks.entry(node).or_default();
        let (old, new) = (disk.hard_state, batch.hard_state);
        assert!(
            new.term > old.term || new == old || new.term == old.term && old.voted_for.is_none(),
            "the disk of {node} went back from {old:?} to {new:?}"
        );
        disk.apply(batch);
        Ok(())
    }

    fn is_instant(&self) -> bool {
        self.instant
    }
}

impl Drop for ModelDisk {
    fn drop(&mut self) {
        self.world.facts().released.push("storage");
    }
}

impl World {
    /// The order of teardown so far: one "transport" for each stopped transport, and one "storage"
    /// for each dropped storage.
    pub(crate) fn released(&self) -> Vec<&'static str> {
        self.facts().released.clone()
    }
}

/// A lock that is held while a node writes to disk, sends a message or crashes. It makes a crash
/// stop the disk and the network at the same moment, and lets loom schedule the crash between a
/// write and a send. `None` in models without crashes.
#[derive(Clone)]
pub struct Machine(pub(crate) Option<Arc<checker::Mutex<()>>>);

impl Machine {
    pub(crate) fn lock(&self) -> Option<checker::MutexGuard<'_, ()>> {
        let machine = self.0.as_ref()?;
        Some(machine.lock().expect("a panic ends the whole execution"))
    }
}

pub(super) struct ModelWire {
    pub(super) node: NodeId,
    pub(super) boot: u64,
    pub(super) world: World,
    pub(super) kind: Wire,
    pub(super) machine: Machine,
}

impl Transport for ModelWire {
    fn start(&self, _: Inbox) -> Result<(), TransportError> {
        Ok(())
    }

    fn max_payload(&self) -> usize {
        super::MAX_PAYLOAD
    }

    fn send(&self, outside: &Outside, messages: &[Message]) {
        // Sending while holding the lock is a bug. The assertion is needed only if this fake
        // network delivers nothing (`Wire::Nowhere`). Otherwise the bug shows up as a deadlock,
        // which gives a more informative diagram.
        if self.kind == Wire::Nowhere {
            places::assert_unlocked("sends");
        }
        for message in messages {
            {
                let _machine = self.machine.lock();
                self.world.run.order_output(self.node);
                let mut facts = self.world.facts();
                if !facts.alive(self.node, self.boot) {
                    return;
                }
                self.world.run.record(Event::Sent {
                    thread: outside.thread(),
                    message: message.clone(),
                });
                facts.send(&self.world.run, message);
            }
            let cut = self.world.facts().cut.contains(&(message.from, message.to));
            if self.kind == Wire::Nowhere || cut {
                continue;
            }
            if self.kind == Wire::Answered {
                let answer = self.world.facts().answer(message);
                let node = self.world.run.engine(self.node);
                if let (Some(answer), Some(node)) = (answer, node) {
                    let answer = self.world.assume_sent(answer);
                    let mut there = Outside::claim(outside.thread());
                    let run = &self.world.run;
                    let background = run.background.get();
                    if !background.is_some_and(|it| it.delays(run, message, &answer)) {
                        node.receive(&mut there, answer);
                    }
                }
                continue;
            }
            if !self.world.run.has_started() {
                self.world.facts().held.push(message.clone());
            } else if let Some(receiver) = self.world.run.engine(message.to) {
                // The type of `outside` proves that the thread holds no lock here, so it may run
                // the receiver's handler itself.
                let mut there = Outside::claim(outside.thread());
                places::as_another_thread(|| receiver.receive(&mut there, message.clone()));
            }
        }
    }

    fn check_process(&self, _: &Outside, _: ProcessCheck) {
        self.world.run.order_output(self.node);
        self.world.facts().transmissions += 1;
    }

    fn stop(&self, _: &Outside) {
        places::assert_unlocked("stops the transport");
        self.world.facts().released.push("transport");
    }
}

/// A state machine that records every command and replies with it.
pub(super) struct ModelMachine {
    pub(super) node: NodeId,
    pub(super) boot: u64,
    pub(super) instant: bool,
    pub(super) world: World,
    pub(super) done: Commands,
}

/// The state of a `ModelMachine`: the commands that it has applied, each with its log index.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Commands(Vec<(u64, Bytes)>);

impl Commands {
    fn last(&self) -> u64 {
        self.0.last().map_or(0, |(index, _)| *index)
    }
}

impl StateMachine for Commands {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        let command = Bytes::copy_from_slice(command);
        self.0.push((at.index, command.clone()));
        command
    }

    fn snapshot(&mut self) -> Bytes {
        codec::encode(&self.0).into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0 = codec::decode(snapshot)
            .map_err(|e| RestoreError::new("no snapshot of a model's").caused_by(e))?;
        Ok(())
    }
}

impl StateMachine for ModelMachine {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        self.world.run.order_output(self.node);
        let mut facts = self.world.facts();
        // A crashed node's threads keep running in the model, so do not check what they apply.
        if facts.alive(self.node, self.boot) {
            facts.applies(self.node, self.done.last(), at.index, command);
        }
        self.done.apply(at, command)
    }

    fn is_instant(&self) -> bool {
        self.instant
    }

    fn snapshot(&mut self) -> Bytes {
        self.done.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let last = self.done.last();
        self.done.restore(snapshot)?;
        assert!(
            self.done.last() >= last,
            "{} goes back to an older snapshot",
            self.node
        );
        Ok(())
    }
}
