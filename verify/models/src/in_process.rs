//! Runs one model in this process and reports progress and result as lines of JSON.

use std::any::Any;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use biglock_verify_report::diagram;
use biglock_verify_report::report::places::Places;
use biglock_verify_report::workers::process::{
    NO_PROGRESS, send_advice, send_places, stall_limit, stall_message,
};
use biglock_verify_report::workers::{WorkerMessage, output, send};

use crossbeam_channel::{RecvTimeoutError, Sender, bounded};

use crate::harness::repetition::{DIFFER, REMEDY};
use crate::harness::{self, Found, Model, Until, causes, finer, mode, stages, timers};
use crate::history::{Event, of_threads};
use crate::{lock_order, places};

#[doc(hidden)]
pub use {
    finer::select_finer_search,
    mode::select_users_check,
    stages::{select_plain_search, select_probe},
};

/// Runs the model and reports the result. If an execution fails, this function does not return.
pub fn run(model: &'static Model) {
    report_failures(model);
    let _watchdog = watchdog(model);
    found(harness::check(model, None, progress));
}

/// Searches for an execution that reaches `goal`, sends that execution's diagram to the parent
/// process, and ends this process. Returns only if no execution reaches the goal.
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

/// Starts a thread that reports progress every second, and fails the model if an execution hangs.
/// Loom itself cannot interrupt a thread that spins, or that blocks on something outside loom. The
/// watchdog stops when the returned sender is dropped.
fn watchdog(model: &'static Model) -> Sender<()> {
    const TICK: Duration = Duration::from_secs(1);
    /// After this time, the watchdog tells the user how far the search has come.
    const LONG: Duration = Duration::from_secs(10);
    /// A shorter hang timeout for the optional searches, which delay replies or add context
    /// switches. If such a search hangs, it is abandoned, and the check can still pass.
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
                let message = if silent >= limit {
                    stall_message(limit)
                } else {
                    let seconds = FURTHER_STALL.as_secs();
                    format!("{NO_PROGRESS} for {seconds} s, the limit of an optional search")
                };
                broke(executions, model.goal_counts(&goals), events, message);
            }
        }
    };
    // A failed spawn can be ignored, because the parent process has its own timeout for hangs.
    let _ = std::thread::Builder::new()
        .name("watchdog".into())
        .spawn(watch);
    running
}

/// Whether the running search is an optional one, which delays replies or adds context switches.
///
/// Such a search can hang even if the main search passes. For example, it may suspend the sender of
/// a `std` channel and run the receiver. Loom cannot see that the receiver blocks, so it never
/// resumes the sender.
fn is_further_search() -> bool {
    stages::has_late_replies() || finer::is_selected()
}

/// Collects source locations for the report: the locks and waits that the search has covered, and
/// the critical sections and blocked threads of the current execution.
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

/// Installs a panic hook that reports the failed execution and ends the process.
fn report_failures(model: &'static Model) {
    output::mark_executions();
    // Install this hook only once. Loom's coroutine library wraps it in another hook, which filters
    // out the panics that the library uses to end a coroutine. A later `set_hook` would remove that
    // filter.
    std::panic::set_hook(Box::new(move |info| {
        let message = explained(panic_message(info.payload()));
        // Show the location only if its path is relative, which means that the file is in this
        // workspace. A location inside a dependency would not help the user.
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

/// If `message` reports a lost wake-up, returns the source location of the critical section that it
/// blames. The panic's own location is inside `Monitor`, and would not lead the user to the
/// mistake.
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

/// Translates loom's panic messages, which describe its internals, into messages that name the
/// likely cause. Returns any other message unchanged.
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

/// Sends a final message to the parent process and aborts. Unwinding instead would block on locks
/// that the model's threads still hold.
fn end_with(message: impl FnOnce() -> WorkerMessage + Send + 'static) {
    // Build the message on a new OS thread, because drawing its diagram needs more stack than a
    // loom coroutine has.
    let drawing = std::thread::Builder::new().spawn(move || send(&message()));
    if let Ok(thread) = drawing {
        let _ = thread.join();
    }
    std::process::abort();
}
