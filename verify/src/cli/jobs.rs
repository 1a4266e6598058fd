//! Lists all searches as jobs. Each job runs in a child process and fills one row of the results.

use std::sync::LazyLock;

use biglock_verify_report::goal_diagrams::Drawn;

use biglock_explorer::orders;
use biglock_models::audit::waits::COMPARISONS;
use biglock_models::audit::{self, CHECKS};
use biglock_models::course;
use biglock_models::harness::Model;
use biglock_models::world::{NodeSpec, World};
use biglock_models::{models, stack_reuse};
use biglock_verify_report::report::{Declared, ModelRow, Size, Topic, many};

use crate::small_raft;

/// One search to run: a loom model, a protocol exploration, or a self-test of the model checker.
pub struct Job {
    pub declared: Declared,
    /// The job's result row, with no results filled in yet.
    pub row: ModelRow,
    /// For a deliberately broken check, text that its failure message must contain.
    pub finds: Option<&'static str>,
    /// The goals that `--draw` can illustrate, or `None` for a self-test of the model checker.
    pub drawn: Option<Drawn>,
}

/// All jobs, in the order in which the result table lists them.
pub static JOBS: LazyLock<Vec<Job>> = LazyLock::new(|| {
    let mut jobs = Vec::from_iter(all_models().map(|model| of_model(model, "threads", None)));
    jobs.extend(course::all().map(|lesson| of_model(&lesson.model, "course", lesson.finds)));
    jobs.extend(CHECKS.iter().map(|check| {
        let sizes = "3 to 4 threads".into();
        let mut job = of_checker(check.name, check.property, check.size, sizes, check.finds);
        let bound = check.bound.map(|max| ("preemptions".into(), max as u64));
        job.row.bounds.extend(bound);
        job.declared.rules = check.checks;
        job
    }));
    jobs.extend(COMPARISONS.iter().map(|waits| {
        let sizes = "2 to 5 threads".into();
        of_checker(waits.name, waits.property, waits.size(), sizes, waits.finds)
    }));
    jobs.push(Job {
        drawn: None,
        ..of_model(&audit::yields::LONE_YIELD, "checker", None)
    });
    jobs.extend(STACKS.iter().map(|check| {
        let sizes = many(check.model_count(), "model") + ", twice";
        of_checker(check.name, check.property, check.size, sizes, check.finds)
    }));
    jobs.extend(orders::all().map(|order| Job {
        declared: Declared {
            name: order.name,
            size: order.size,
            topic: Topic::Orders,
            rules: order.rules,
        },
        row: order.row(),
        finds: None,
        drawn: Some(order.drawn()),
    }));
    for job in &mut jobs {
        job.row.rules = job.declared.rules.iter().map(|&id| id.into()).collect();
    }
    jobs
});

/// The models of the small Raft and of the libraries.
pub fn all_models() -> impl Iterator<Item = &'static Model> {
    small_raft::MODELS.iter().chain(models::all())
}

fn of_model(model: &Model, level: &str, finds: Option<&'static str>) -> Job {
    Job {
        declared: Declared {
            name: model.name,
            size: model.size,
            topic: model.topic,
            rules: model.rules,
        },
        row: model.row(level),
        finds,
        drawn: Some(model.drawn()),
    }
}

fn of_checker(
    name: &'static str,
    property: &str,
    size: Size,
    sizes: String,
    finds: Option<&'static str>,
) -> Job {
    Job {
        declared: Declared {
            name,
            size,
            topic: Topic::Checker,
            rules: audit::RULES,
        },
        row: ModelRow::new(name, "checker", property, sizes),
        finds,
        drawn: None,
    }
}

/// Returns the metadata of every search, including those outside the default run.
pub fn declared() -> Vec<Declared> {
    JOBS.iter().map(|job| job.declared).collect()
}

/// Returns the names of all searches.
pub fn all_names() -> impl Iterator<Item = &'static str> {
    JOBS.iter().map(|job| job.declared.name)
}

/// A self-test of stack reuse. It runs each listed model on fresh stacks and on reused stacks, and
/// compares the results.
pub struct Stacks {
    pub name: &'static str,
    property: &'static str,
    size: Size,
    models: &'static [&'static str],
    /// If the comparison is meant to fail, text that its failure message must contain.
    finds: Option<&'static str>,
}

impl Stacks {
    pub fn models(&self) -> impl Iterator<Item = &'static Model> {
        let all = all_models().chain([&NOTICES]);
        all.filter(|model| self.models.contains(&model.name))
    }

    /// The number of models that this self-test lists.
    pub fn model_count(&self) -> u64 {
        self.models.len() as u64
    }
}

/// The self-tests of stack reuse. The first shows that reuse does not change the results of real
/// models. The second shows that the comparison would detect such a change.
pub const STACKS: &[Stacks] = &[
    Stacks {
        name: "checker-stacks",
        property: "models have the same results on reused stacks as on new ones",
        size: Size::Larger,
        // A varied set of small models. They differ in how their threads are started (`Start`), and
        // some have crashes, three nodes or waiting callers.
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
        size: Size::Default,
        models: &[NOTICES.name],
        finds: Some("on used ones"),
    },
];

/// A model that deliberately behaves differently when stacks are reused. It imitates a bug in stack
/// reuse, which would make an execution depend on earlier executions.
const NOTICES: Model = Model {
    name: "notices-used-stacks",
    threads: 2,
    body: notices,
    ..Model::DEFAULT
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
