//! A wait group: waits until all started threads have finished.

use biglock::lock::Outside;

use super::{Chapter, Lesson, Lock, State, Wait, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["wait"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-group-counts-late",
        "each thread adds itself after it starts, and the waiting thread finds none to wait for",
        3,
        "it waited for no thread",
        |world| wait_for_two(world, false),
    )
    .lecture("A thread that adds itself to a wait group may do it after the wait is over."),
    RULES.lesson(
        "course-group",
        "threads are added before they start, and the waiting thread continues when both are done",
        3,
        &["the others"],
        "course-group-counts-late",
        |world| wait_for_two(world, true),
    )
    .lecture("Add a thread to the wait group before starting it, not in the thread itself."),
];

#[derive(Clone, PartialEq, Default)]
struct Group {
    running: u8,
    results: u8,
}

impl State for Group {
    fn show(&self) -> String {
        format!("{} running, {} results", self.running, self.results)
    }
}

fn add(group: &Lock<Group>, outside: &mut Outside, many: u8) {
    group.enter(outside, "add", |group| group.running += many);
}

fn done(group: &Lock<Group>, outside: &mut Outside) {
    group.enter(outside, "done", |group| {
        group.results += 1;
        group.running -= 1;
    });
}

fn wait_for_two(world: &World, added_before: bool) {
    let group = lock(world, "group", Group::default());
    if added_before {
        // The correct version: the parent thread adds both workers to the group before they start.
        add(&group, &mut Outside::claim("start"), 2);
    }
    for name in ["worker 1", "worker 2"] {
        let group = group.clone();
        world.thread(name, move |outside| {
            if !added_before {
                add(&group, outside, 1);
            }
            done(&group, outside);
        });
    }
    world.thread("main", move |outside| {
        group.enter(outside, "wait for all", |group| {
            group.wait("the others", |group| group.running == 0);
            assert_eq!(group.results, 2, "it waited for no thread, or not for all");
        });
    });
}
