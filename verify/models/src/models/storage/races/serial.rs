//! Runs a pair of operations one after the other, in both orders.

use std::cell::RefCell;

use biglock::lock::{Step as LockStep, sync};

use super::super::conflicts::{Footprint, count_conflicts};
use super::super::workload::Step::Stop;
use super::operations::Operation;
use super::scene::Scene;
use super::states::State;
use crate::checker;
use crate::harness::{locked, under_loom};
use crate::world::World;

/// What two operations do in their serial orders. An operation's *side* is its place in the pair.
pub(super) struct Serial {
    /// For each order, the path of each side.
    paths: [[Path; 2]; 2],
}

#[derive(Default)]
struct Path {
    sections: Vec<&'static str>,
    file_operations: Option<String>,
    /// How many of the file operations conflict with one of the other side's.
    conflicts: usize,
    fails: bool,
}

impl Serial {
    pub(super) fn run(
        world: &World,
        state: &'static State,
        operations: [Operation; 2],
        has_thread: bool,
    ) -> Serial {
        let paths = [[0, 1], [1, 0]].map(|order| {
            let world = world.clone();
            under_loom(move || run(&Scene::new(&world, state, has_thread), operations, order))
        });
        Serial { paths }
    }

    pub(super) fn fails(&self, side: usize) -> bool {
        self.paths.iter().any(|order| order[side].fails)
    }

    /// False if the traits forbid one of the operations in this state, so that it does nothing.
    pub(super) fn is_possible(&self) -> bool {
        self.section_orders() > 1
    }

    /// Whether the operations take the same paths as in `other`, with no more conflicts.
    pub(super) fn is_covered_by(&self, other: &Serial) -> bool {
        let mut paths = self
            .paths
            .iter()
            .flatten()
            .zip(other.paths.iter().flatten());
        paths.all(|(own, other)| {
            (own.fails, &own.sections) == (other.fails, &other.sections)
                && own.file_operations == other.file_operations
                && own.conflicts <= other.conflicts
        })
    }

    /// In how many orders the critical sections can interleave.
    pub(super) fn section_orders(&self) -> u64 {
        self.orders_of(|path| path.sections.len())
    }

    /// In how many orders the critical sections and the conflicting file operations can interleave.
    pub(super) fn orders(&self) -> u64 {
        self.orders_of(|path| path.sections.len() + path.conflicts)
    }

    fn orders_of(&self, steps: fn(&Path) -> usize) -> u64 {
        let [first, second] = &self.paths;
        let [a, b] = [0, 1].map(|side| steps(&first[side]).max(steps(&second[side])) as u64);
        (1..=b).fold(1, |orders: u64, step| {
            orders.saturating_mul(a + step) / step
        })
    }
}

thread_local! {
    static SECTIONS: RefCell<Vec<&'static str>> = const { RefCell::new(Vec::new()) };
}

fn run(scene: &Scene, operations: [Operation; 2], order: [usize; 2]) -> [Path; 2] {
    sync::set_operation_hook(Some(|_, operation| {
        if let sync::Operation::Section { section, step, .. } = operation
            && matches!(step, LockStep::Entered | LockStep::Woke)
        {
            SECTIONS.with_borrow_mut(|sections| sections.push(section));
        }
    }));
    scene.share(operations);
    let take_footprints = || {
        let conflicts = &mut scene.dir.controls().conflicts;
        conflicts.as_mut()?.footprints.replace(Vec::new())
    };
    take_footprints();
    let (mut paths, mut footprints) = <([Path; 2], [Vec<Footprint>; 2])>::default();
    for side in order {
        SECTIONS.take();
        scene.dir.controls().spared_thread = None;
        scene.dir.controls().trace = Some(String::new());
        paths[side].fails = operations[side].run(scene).is_err();
        if scene.state.layout.has_other_log() {
            // This storage always has its own thread. Its jobs count towards the operation.
            checker::yield_now();
        }
        paths[side].sections = SECTIONS.take();
        paths[side].file_operations = scene.dir.controls().trace.take();
        footprints[side] = take_footprints().unwrap_or_default();
    }
    for side in order {
        paths[side].conflicts = count_conflicts(&footprints[side], &footprints[1 - side]);
    }
    locked(&scene.driver).run(&[Stop]);
    paths
}
