//! The child process that runs one search and reports its progress.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};

use biglock_explorer::search::{search, search_for};
use biglock_explorer::{Order, orders};
use biglock_models::audit::waits::{self, COMPARISONS, Comparison, Subject, Sums};
use biglock_models::audit::{self, CHECKS, Check};
use biglock_models::course;
use biglock_models::harness::{self, Found, Goals, Model, Size};
use biglock_models::in_process::{self, broke, panic_message};
use biglock_models::stack_reuse;
use biglock_verify_report::workers::{WorkerMessage, send};

use super::arguments::WorkerArguments;
use super::jobs::{STACKS, Stacks, all_models};
use super::labs;
use crate::small_raft;

/// Runs the search that the arguments name. Returns `None` if this process is not a child.
pub(super) fn run(arguments: &WorkerArguments, fresh_stacks: bool) -> Option<ExitCode> {
    if let Some(name) = &arguments.search {
        if let Some(seeds) = &arguments.child_seeds {
            return Some(labs::run_child(name, seeds.clone()));
        }
        stack_reuse::switch(!fresh_stacks);
        return Some(run_search(name, arguments));
    }
    let name = arguments.programs.as_deref()?;
    stack_reuse::switch(!fresh_stacks);
    Some(run_programs(name))
}

/// Runs the loom side of the self-test `name`, which compares loom with a brute-force search. The
/// random programs to run arrive on standard input.
fn run_programs(name: &str) -> ExitCode {
    let Some(check) = CHECKS.iter().find(|check| check.name == name) else {
        eprintln!("unknown comparison {name}");
        return ExitCode::from(2);
    };
    audit::loom_run::work(check);
    ExitCode::SUCCESS
}

/// Runs one search in this process. It reports progress and result as lines of JSON.
fn run_search(name: &str, arguments: &WorkerArguments) -> ExitCode {
    if let Some(order) = orders::all().find(|order| order.name == name) {
        explore(order, arguments);
        return ExitCode::SUCCESS;
    }
    if let Some(check) = CHECKS.iter().find(|check| check.name == name) {
        check_the_checker(check);
        return ExitCode::SUCCESS;
    }
    if let Some(stacks) = STACKS.iter().find(|stacks| stacks.name == name) {
        compare_stacks(stacks);
        return ExitCode::SUCCESS;
    }
    if let Some(comparison) = COMPARISONS.iter().find(|waits| waits.name == name) {
        compare_waits(comparison);
        return ExitCode::SUCCESS;
    }
    let lessons = course::all().map(|lesson| &lesson.model);
    let checks = [&audit::yields::LONE_YIELD];
    let mut all = all_models().chain(lessons).chain(checks);
    let Some(model) = all.find(|model| model.name == name) else {
        eprintln!("unknown model {name}");
        return ExitCode::from(2);
    };
    match &arguments.reaching {
        Some(goal) => in_process::draw(model, goal),
        None => in_process::run(model),
    }
    ExitCode::SUCCESS
}

/// Runs one exploration in this process.
fn explore(order: &'static Order, arguments: &WorkerArguments) {
    let progress = |states| send(&WorkerMessage::Progress(states));
    let found = match &arguments.reaching {
        Some(goal) => search_for(order, goal, arguments.threads, progress),
        None => search(order, arguments.threads, progress),
    };
    let (executions, depth) = (found.states, Some(found.depth));
    let goals = owned(found.goals);
    if let Some(diagram) = found.reached {
        return send(&WorkerMessage::Reached {
            executions,
            diagram,
        });
    }
    send(&match found.broken {
        Some(broken) => WorkerMessage::Broke {
            executions,
            depth,
            goals,
            message: broken.message,
            diagram: broken.diagram,
        },
        None => WorkerMessage::Found {
            executions,
            depth,
            exhausted: found.exhausted,
            goals,
        },
    });
}

fn owned(goals: Goals) -> BTreeMap<String, u64> {
    goals
        .into_iter()
        .map(|(goal, n)| (goal.into(), n))
        .collect()
}

/// Compares loom with the brute-force search in this process.
fn check_the_checker(check: &'static Check) {
    let programs = 0..check.programs;
    let program = std::env::current_exe().unwrap_or_default();
    let progress = |executions| send(&WorkerMessage::Progress(executions));
    match audit::compare(check, audit::SEED, programs, &program, progress) {
        Err(wrong) => broke(0, BTreeMap::new(), Vec::new(), wrong),
        Ok(compared) => {
            let (executions, goals) = (compared.executions, owned(compared.goals));
            match compared.difference {
                Some(difference) => broke(executions, goals, Vec::new(), difference),
                None => send(&WorkerMessage::Found {
                    executions,
                    depth: None,
                    exhausted: true,
                    goals,
                }),
            }
        }
    }
}

/// Returns the models that `compare_waits` runs with both condition variable implementations. The
/// course's deliberately broken examples are excluded, because their searches stop at the first
/// failure.
fn models_of(subject: Subject) -> Vec<&'static Model> {
    let good = course::all().filter(|lesson| lesson.finds.is_none());
    let all = all_models().chain(good.map(|lesson| &lesson.model));
    match subject {
        Subject::Part(position) => {
            let default = all.filter(|model| model.size == Size::Default);
            let default = default.filter(|model| !small_raft::stops_at_rest(model));
            default.skip(position).step_by(waits::PARTS).collect()
        }
        Subject::Named(name) => all.filter(|model| model.name == name).collect(),
        Subject::Unguarded => vec![&waits::UNGUARDED],
    }
}

/// Runs each model with two condition variable implementations, and checks that both explore the
/// same lock acquisition orders.
fn compare_waits(comparison: &Comparison) {
    let current = Arc::new(Mutex::new(""));
    let there = current.clone();
    // Install one panic hook for all models, because loom's coroutines wrap the installed hook, and
    // a second `set_hook` would discard their wrapper. Our hook reads the name of the running model
    // from `current`.
    std::panic::set_hook(Box::new(move |info| {
        let name = *there.lock().unwrap_or_else(PoisonError::into_inner);
        let message = format!("{name} fails: {}", panic_message(info.payload()));
        broke(0, BTreeMap::new(), Vec::new(), message);
    }));
    let progress = |executions| send(&WorkerMessage::Progress(executions));
    let mut sums = Sums::default();
    for model in models_of(comparison.subject) {
        *current.lock().unwrap_or_else(PoisonError::into_inner) = model.name;
        if let Err(difference) = comparison.run(model, &mut sums, progress) {
            broke(sums.executions, sums.goals(), Vec::new(), difference);
        }
    }
    send(&WorkerMessage::Found {
        executions: sums.executions,
        depth: None,
        exhausted: true,
        goals: sums.goals(),
    });
}

/// Runs each model on fresh stacks and on reused stacks, and checks that the results are equal.
fn compare_stacks(row: &Stacks) {
    let mut executions = 0;
    let mut goals = BTreeMap::from([("a model".to_string(), 0)]);
    for model in row.models() {
        let [fresh, again] = [false, true].map(|on| {
            stack_reuse::switch(on);
            harness::check(model, None, move |more| {
                send(&WorkerMessage::Progress(executions + more))
            })
        });
        executions += fresh.executions + again.executions;
        let name = model.name;
        let found = |found: &Found| (found.executions, found.exhausted, found.goals.clone());
        if found(&fresh) != found(&again) {
            let message = format!("{name} finds {fresh:?} on new stacks, {again:?} on used ones");
            broke(executions, goals.clone(), Vec::new(), message);
        }
        // Equal results prove nothing if both searches stopped early at the same point.
        if !fresh.exhausted {
            let message =
                format!("the search of {name} was not completed, so the comparison proves nothing");
            broke(executions, goals.clone(), Vec::new(), message);
        }
        goals.entry("a model".into()).and_modify(|n| *n += 1);
        send(&WorkerMessage::Progress(executions));
    }
    if stack_reuse::is_possible() {
        goals.insert("a stack was used again".into(), stack_reuse::count());
    }
    send(&WorkerMessage::Found {
        executions,
        depth: None,
        exhausted: goals["a model"] == row.model_count(),
        goals,
    });
}
