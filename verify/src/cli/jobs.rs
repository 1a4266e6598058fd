//! The searches that run in a process of their own, and the row of each in the results.

use biglock_verify_report::goal_pictures::Drawn;

use crate::audit::waits::{COMPARISONS, Comparison};
use crate::audit::{CHECKS, Check};
use crate::course::{self, Lesson};
use crate::explore::orders;
use crate::loom::harness::{GATED, Model};
use crate::loom::models;
use crate::loom::world::{NodeSpec, World};
use crate::report::rules;
use crate::report::{ModelRow, many};

use crate::loom::stack_reuse;

/// What runs in a process of its own, on one core.
pub enum Job {
    Model(&'static Model),
    Lesson(&'static Lesson),
    Check(&'static Check),
    Stacks(&'static Stacks),
    Waits(&'static Comparison),
}

impl Job {
    /// All of them, in the order of the table.
    pub fn all() -> impl Iterator<Item = Job> {
        let models = models::all().map(Job::Model);
        let lessons = course::all().map(Job::Lesson);
        let checks = CHECKS.iter().map(Job::Check);
        let stacks = STACKS.iter().map(Job::Stacks);
        let waits = COMPARISONS.iter().map(Job::Waits);
        let checkers = checks.chain(waits).chain(stacks);
        models.chain(lessons).chain(checkers)
    }

    pub fn name(&self) -> &'static str {
        match self {
            Job::Model(model) => model.name,
            Job::Lesson(lesson) => lesson.model.name,
            Job::Check(check) => check.name,
            Job::Stacks(stacks) => stacks.name,
            Job::Waits(waits) => waits.name,
        }
    }

    pub fn property(&self) -> &'static str {
        match self {
            Job::Model(model) => model.property,
            Job::Lesson(lesson) => lesson.model.property,
            Job::Check(check) => check.property,
            Job::Stacks(stacks) => stacks.property,
            Job::Waits(waits) => waits.property,
        }
    }

    /// What it can draw. A comparison of programs draws nothing.
    pub fn drawn(&self) -> Option<Drawn> {
        match self {
            Job::Model(model) => Some(model.drawn()),
            Job::Lesson(lesson) => Some(lesson.model.drawn()),
            Job::Check(_) | Job::Stacks(_) | Job::Waits(_) => None,
        }
    }

    /// If it is broken on purpose: part of the message with which it must fail.
    pub fn finds(&self) -> Option<&'static str> {
        match self {
            Job::Model(_) => None,
            Job::Lesson(lesson) => lesson.finds,
            Job::Check(check) => check.finds,
            Job::Stacks(stacks) => stacks.finds,
            Job::Waits(waits) => waits.finds,
        }
    }

    /// The row before it has run.
    pub fn row(&self) -> ModelRow {
        match self {
            Job::Model(model) => model.row("threads"),
            Job::Lesson(lesson) => lesson.model.row("course"),
            Job::Check(check) => row_of_check(check),
            Job::Stacks(stacks) => {
                let sizes = many(stacks.models.len() as u64, "model") + ", twice";
                ModelRow::new(stacks.name, "checker", stacks.property, sizes)
            }
            Job::Waits(waits) => ModelRow::new(
                waits.name,
                "checker",
                waits.property,
                "2 to 5 threads".into(),
            ),
        }
    }
}

/// Models, each run on new stacks and on used ones.
pub struct Stacks {
    pub name: &'static str,
    property: &'static str,
    models: &'static [&'static str],
    /// If one of them is broken on purpose: part of the message with which it must fail.
    finds: Option<&'static str>,
}

impl Stacks {
    pub fn models(&self) -> impl Iterator<Item = &'static Model> {
        let all = models::all().chain([&NOTICES]);
        all.filter(|model| self.models.contains(&model.name))
    }

    /// The number of models that it names.
    pub fn many(&self) -> u64 {
        self.models.len() as u64
    }
}

/// Models whose results must agree, and one whose results must not.
pub const STACKS: &[Stacks] = &[
    Stacks {
        name: "checker-stacks",
        property: "models have the same results on reused stacks as on new ones",
        // Small models of every kind: gated or not, with crashes, three nodes, or waiting callers.
        models: &[
            "votes-3",
            "cluster-3-candidates-of-3",
            "durable-vote-crash",
            "proposing-replaced",
            "watching-leadership",
            "promises",
            "shutdown-candidate",
        ],
        finds: None,
    },
    Stacks {
        name: "checker-stacks-notices",
        property: "broken: a thread does more on reused stacks, and the comparison finds it",
        models: &[NOTICES.name],
        finds: Some("on used ones"),
    },
];

/// The effect that a mistake in the reuse of stacks would have: an execution depends on what ran
/// before it.
const NOTICES: Model = Model {
    name: "notices-used-stacks",
    threads: 2,
    body: notices,
    ..GATED
};

fn notices(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    for name in ["one", "another"] {
        let node = node.clone();
        world.thread(name, move |outside| {
            node.monitor().disturb(outside);
            if stack_reuse::is_wanted() {
                node.monitor().disturb(outside);
            }
        });
    }
}

/// The names of the searches of all sizes.
pub fn all_names() -> impl Iterator<Item = &'static str> {
    let jobs = Job::all().map(|job| job.name());
    let orders = orders::all().map(|order| order.name);
    jobs.chain(orders)
}

/// The names of the searches that take very long.
pub fn deep_names() -> impl Iterator<Item = &'static str> {
    all_names().filter(|name| rules::is_deep(name))
}

fn row_of_check(check: &Check) -> ModelRow {
    let sizes = "3 to 4 threads".into();
    let bound = check.bound.into_iter();
    ModelRow {
        bounds: bound
            .map(|most| ("preemptions".into(), most as u64))
            .collect(),
        ..ModelRow::new(check.name, "checker", check.property, sizes)
    }
}
