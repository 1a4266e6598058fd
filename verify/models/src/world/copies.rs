//! Caches a model's starting state, so that later executions can copy it instead of rebuilding it.
//!
//! A model is searched once for each combination of `choose` results. Within one search, every
//! execution must do the same set-up, because loom replays the previous execution's steps. The
//! first search that needs a state therefore builds it in every execution, and only later searches
//! use the cache.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use biglock::raft::{Raft, StepContext};
use biglock::{Batch, HardState, NodeId, Outside, Snapshot, Stored, Time};
use biglock_spec::snapshot_files::SnapshotFiles;
use biglock_spec::state_disk::StateDisk;

use super::cluster::{Cluster, Member};
use super::facts::Facts;
use super::started::Host;
use super::{World, at};

/// The name of a starting state, and a number that distinguishes its variants.
type Key = (&'static str, u64);

// Loom runs all model threads as coroutines on one OS thread, so they share this state.
thread_local! {
    static IMAGES: RefCell<BTreeMap<Key, Rc<Image>>> = RefCell::default();
}

/// The cached state of an idle cluster: no node has work, no caller is waiting, and no message is
/// in transit.
struct Image {
    /// The index of the search that built this state. (A model is searched once for each
    /// combination of `choose` results.) Only later searches may copy the state.
    combination: u64,
    facts: Facts,
    nodes: Vec<Raft>,
    /// A dummy `Raft` with a pending apply job. [`Host::continue_with`] needs it to get access to a
    /// node's state machine.
    with_job: Raft,
    initial_size: u64,
    now: Time,
}

impl Cluster {
    /// Returns a cluster of nodes `1..=size` in which node 1 is leader and has committed its first
    /// entries. Uses a cached copy if possible.
    pub(crate) fn led(world: &World, size: u64) -> Cluster {
        Cluster::prepared(world, ("led", size), || Cluster::elect(world, size))
    }

    /// Builds a cluster with `reach`, or copies it from the cache if an earlier search of this
    /// model built it under the same `key`. The key must therefore cover every input that `reach`
    /// depends on. The cluster that `reach` returns must be idle.
    pub(crate) fn prepared(world: &World, key: Key, reach: impl FnOnce() -> Cluster) -> Cluster {
        let combination = world.run.combination();
        if combination == 0 {
            // This is the model's first search, so drop any states cached by a previous model.
            IMAGES.take();
        }
        let known = IMAGES.with_borrow(|images| images.get(&key).cloned());
        if let Some(image) = known.filter(|image| image.combination < combination) {
            return image.copy(world);
        }
        let cluster = reach();
        let image = Rc::new(Image::of(&cluster, combination));
        IMAGES.with_borrow_mut(|images| images.insert(key, image));
        cluster
    }
}

impl Image {
    fn of(cluster: &Cluster, combination: u64) -> Image {
        assert!(cluster.is_idle(), "a copy would lose work or messages");
        let protocol = |member: &Member| {
            let (monitor, outside) = (member.node.internals().monitor(), &mut Outside::caller());
            monitor.enter(outside, "copy the node", |state| {
                assert_eq!(state.waiting_callers(), 0, "a copy would lose a caller");
                state.raft.clone()
            })
        };
        let nodes: Vec<Raft> = cluster.members.iter().map(protocol).collect();
        let mut facts = cluster.world.facts().clone();
        for (id, (files, _)) in &mut facts.files {
            *files = copy_of_files(files, &facts.disks[id]);
        }
        Image {
            combination,
            facts,
            with_job: with_job(&nodes[0]),
            nodes,
            initial_size: cluster.initial_size,
            now: cluster.member(1).now(),
        }
    }

    fn copy(&self, world: &World) -> Cluster {
        let mut facts = self.facts.clone();
        // The state machines are rebuilt below by reapplying the committed entries, so reset their
        // apply counts and their on-disk state.
        facts.ran.clear();
        let states = facts.states.values_mut();
        states.for_each(|state| *state = StateDisk::default());
        *world.facts() = facts;
        let member = |raft: &Raft| {
            let id @ NodeId(number) = raft.id();
            let files = copy_of_files(&self.facts.files[&id].0, &self.facts.disks[&id]);
            let host = Host::with_files(world, number, files);
            let applied = self
                .facts
                .invariants
                .committed
                .entries(1..=raft.applied().max(1));
            let applied = applied.take(raft.applied() as usize);
            let applied = Vec::from_iter(applied.map(|(_, entry)| entry.clone()));
            let threads = host.continue_with(raft, applied.into(), self.with_job.clone());
            Member::over(number, threads, host)
        };
        let members = self.nodes.iter().map(member).collect();
        let mut cluster = Cluster::of(world, members, self.initial_size);
        cluster.tick(self.now.since(Time::ZERO));
        cluster
    }
}

/// Creates a new set of snapshot files that contains only the snapshot that `disk` refers to.
fn copy_of_files(files: &SnapshotFiles, disk: &Stored) -> SnapshotFiles {
    let copy = SnapshotFiles::default();
    if let Some(Snapshot { last, .. }) = disk.snapshot {
        copy.add(last, files.data(last).expect("a snapshot is written first"));
    }
    copy
}

/// Builds a dummy `Raft` that has work for the apply thread: a stored snapshot to restore.
fn with_job(like: &Raft) -> Raft {
    let (last, settings) = (at(1, 1), like.settings().clone());
    let (term, voted_for) = (last.term, None);
    let mut stored = Stored::default();
    let snapshot = Snapshot {
        last,
        time: Time::ZERO,
        members: settings.members.clone(),
        data: Default::default(),
    };
    stored.apply(Batch::new(HardState { term, voted_for }).with_snapshot(snapshot));
    let (now, random) = (Time::ZERO, 0);
    Raft::new(StepContext { now, random }, settings, stored)
}
