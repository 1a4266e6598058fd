//! Runs one model in this process and reports progress and result as lines of JSON.

use std::any::Any;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use biglock_verify_report::diagram;
use biglock_verify_report::report::places::Places;
use biglock_verify_report::workers::process::{
    send_advice, send_places, stall_limit, stall_message,
};
use biglock_verify_report::workers::{WorkerMessage, output, send};

use crossbeam_channel::{RecvTimeoutError, Sender, bounded};

use crate::harness::repetition::{DIFFER, REMEDY};
use crate::harness::{self, Found, Model, Until, causes, finer, mode, patience, stages, timers};
use crate::history::{Event, of_threads};
use crate::{lock_order, places};

#[doc(hidden)]
pub use {
    finer::select_finer_search,
    mode::select_users_check,
    patience::select_patient_search,
    stages::{select_plain_search, select_probe},
};

/// Runs the model and reports the result. If an execution fails, this function does not return.
pub fn run(model: &'static Model) {
    report_failures(model);
    let _watchdog = watchdog(model);
    found(harness::check(model, None, progress));
}

/// Runs the model until an execution reaches this goal, and reports its diagram. Returns only if no
/// execution does.
pub fn draw(model: &'static Model, goal: &str) {
    report_failures(model);
    let _watchdog = watchdog(model);
    let until = Until {
        goal: goal.into(),
        then: |executions, events, goal| {
            let goal = goal.to_string();
            end_with(move || WorkerMessage::Reached {
                executions,
                diagram: of_threads(&events, "").reaching(goal),
            });
        },
    };
    found(harness::check_until(model, until, progress));
}

fn progress(executions: u64) {
    send(&WorkerMessage::Progress(executions));
}

/// Until the result is dropped, reports the progress each second, and fails an execution that does
/// not end. Loom cannot interrupt a thread that spins, or blocks on something that it does not see.
fn watchdog(model: &'static Model) -> Sender<()> {
    const TICK: Duration = Duration::from_secs(1);
    /// A search that takes longer tells the user how far it is.
    const LONG: Duration = Duration::from_secs(10);
    /// A stall that only ends a further search needs less patience.
    const FURTHER_STALL: Duration = Duration::from_secs(5);
    let (running, ended) = bounded(0);
    let watch = move || {
        let (limit, mut last, mut silent) = (stall_limit(), 0, Duration::ZERO);
        let (mut elapsed, mut advised) = (Duration::ZERO, None);
        while ended.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
            let (executions, events, goals) = harness::current().unwrap_or_default();
            silent += TICK;
            elapsed += TICK;
            if executions != last {
                (last, silent) = (executions, Duration::ZERO);
                progress(executions);
                let advice = stages::advice().filter(|_| elapsed >= LONG);
                if let Some(text) = advice.as_ref().filter(|_| advice != advised) {
                    send_advice(format!("{}: {text}", model.name));
                    advised = advice;
                }
            } else if silent >= limit || silent >= FURTHER_STALL && is_further_search() {
                broke(
                    executions,
                    model.goal_counts(&goals),
                    events,
                    stall_message(limit),
                );
            }
        }
    };
    // Without this thread, the limit of the parent process still applies.
    let _ = std::thread::Builder::new()
        .name("watchdog".into())
        .spawn(watch);
    running
}

/// Whether this search can interrupt a thread for which another one waits where loom does not see
/// it, although the main search of the check cannot.
fn is_further_search() -> bool {
    stages::has_late_replies() || finer::is_selected()
}

/// The places that the search on this thread has reached, and those of its current execution.
fn places() -> Places {
    let section = |r: places::Requested| (r.thread.into(), r.section.into(), r.place.into());
    let blocked = places::blocked().into_iter();
    let mut places = Places::default();
    (places.moves_clocks, places.has_timeout) = (mode::MOVES_CLOCKS.get(), timers::has_passed());
    places.reached = places::reached().into_iter().map(Into::into).collect();
    places.sections = places::sections().into_iter().map(section).collect();
    places.blocked = blocked.map(|(thread, at)| (thread, at.into())).collect();
    places
}

fn found(found: Found) {
    let mut reached = places();
    (reached.sections, reached.blocked, reached.has_timeout) = Default::default();
    reached.threads = Some(lock_order::take_max_threads());
    let limits = harness::limits().into_iter();
    reached.limits = limits.map(|(limit, times)| (limit.into(), times)).collect();
    if mode::is_users() {
        let (executions, ..) = harness::current().unwrap_or_default();
        reached.finer_budget = Some(finer::budget_after(executions));
    }
    send_places(&reached);
    send(&WorkerMessage::Found {
        executions: found.executions,
        depth: None,
        exhausted: found.exhausted,
        goals: found.goals,
    });
}

/// Reports an execution that panics, and ends the process.
fn report_failures(model: &'static Model) {
    output::mark_executions();
    // Install the hook only once: loom's coroutines wrap it in a hook of their own, which hides how
    // they end a thread.
    std::panic::set_hook(Box::new(move |info| {
        let message = explained(panic_message(info.payload()));
        // Source files of this workspace have a relative path. Locations in dependencies do not
        // help.
        let place = section_of_lost_wake_up(&message)
            .or(info.location())
            .filter(|at| Path::new(at.file()).is_relative())
            .map(|at| format!(" ({}:{})", at.file(), at.line()))
            .unwrap_or_default();
        let (executions, events, goals) = harness::current().unwrap_or_default();
        let goals = model.goal_counts(&goals);
        broke(executions, goals, events, format!("{message}{place}"));
    }));
}

/// If the message reports a lost wake-up, the place of the critical section that it names. The
/// panic itself is in the monitor's check, which tells the user nothing about the mistake.
fn section_of_lost_wake_up(message: &str) -> Option<places::Place> {
    let details = message.strip_prefix("lost wake-up: ")?;
    let is_named = |places::Requested {
                        thread, section, ..
                    }: &places::Requested| {
        details.ends_with(&format!(
            "(thread {thread}, which held the lock to {section})"
        ))
    };
    Some(places::sections().into_iter().rfind(is_named)?.place)
}

/// Replaces the messages of loom, which name its internals and not the cause.
fn explained(message: &str) -> String {
    let has = |part: &str| message.contains(part);
    if message.starts_with("deadlock; threads") {
        diagram::DEADLOCK.into()
    } else if has("Is the model fully deterministic?") {
        format!("{DIFFER}. {REMEDY}")
    } else if has("Model exceeded maximum number of branches") && mode::is_users() {
        "Model exceeded maximum number of branches: a thread repeats a wait after each timeout for \
         ever, or polls without a wait. No other thread runs while one polls: use `wait_until`"
            .into()
    } else if has("cannot access Loom execution state") {
        "a thread that the program has spawned uses a monitor or a node: pass its body to \
         `Scenario::thread`"
            .into()
    } else {
        message.into()
    }
}

/// The text of a panic, from its payload.
pub fn panic_message(payload: &dyn Any) -> &str {
    let text = payload.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
    text.unwrap_or("a panic")
}

/// Reports a failed execution and ends the process.
pub fn broke(executions: u64, goals: BTreeMap<String, u64>, events: Vec<Event>, message: String) {
    let mut places = places();
    places.causes = causes::of(&message);
    places.needs_plain_search = is_further_search()
        && (causes::is_unseen_wait(&message) || causes::is_unseen_timeout(&message));
    places.needs_patient_search = patience::is_overdue();
    end_with(move || {
        send_places(&places);
        let diagram = of_threads(&events, &message);
        WorkerMessage::Broke {
            executions,
            depth: None,
            goals,
            message,
            diagram,
        }
    });
}

/// Sends the last message of this process and ends it, because unwinding would block on locks that
/// are still held.
fn end_with(message: impl FnOnce() -> WorkerMessage + Send + 'static) {
    // Draws on a separate thread: the stack of a coroutine is too small.
    let drawing = std::thread::Builder::new().spawn(move || send(&message()));
    if let Ok(thread) = drawing {
        let _ = thread.join();
    }
    std::process::abort();
}
