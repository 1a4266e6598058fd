//! Fails a test that hangs, and prints what each thread is waiting for.
//!
//! A test is watched from its first call of [`start_node`], [`monitor`] or [`watch`] until its
//! thread ends. If the test panics, each thread's activity is printed after the panic message. If
//! the test exceeds the time limit, the activities are printed and the whole process exits, because
//! a thread cannot be cancelled.

#![allow(
    clippy::disallowed_types,
    reason = "it must work while a monitor is stuck"
)]

use std::cell::OnceCell;
use std::io::{self, Write};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, Once, Weak};
use std::time::Duration;
use std::{panic, process, thread};

use biglock::lock::{Activity, Guarded, Monitor, Observer};
use biglock::node::NodeState;
use biglock::{Config, Node, NodeId, StartError, StateMachine, Storage, ThreadActivity, Transport};

use crate::steps::{NodeObserver, Steps};

/// The default time limit of a test. It is far more than any test needs, even on a busy machine.
pub const LIMIT: Duration = Duration::from_secs(300);

/// Starts a node as [`Node::start`] does, and registers its threads with the watchdog.
pub fn start_node(
    config: Config,
    storage: impl Storage + 'static,
    transport: impl Transport + 'static,
    machine: impl StateMachine + 'static,
) -> Result<Node, StartError> {
    start_with(config.id, |observer| {
        Node::start_observed(config, storage, transport, machine, Some(observer))
    })
}

/// Like `start_node`, but the closure `start` builds the node. It must attach the observer that it
/// is given to the node's monitor.
pub fn start_with(
    id: NodeId,
    start: impl FnOnce(Arc<dyn Observer<NodeState>>) -> Result<Node, StartError>,
) -> Result<Node, StartError> {
    let steps = Arc::new(Steps::default());
    let name = format!("node {}", id.0);
    add(name, Arc::downgrade(&steps), Steps::activities);
    let node = start(Arc::new(NodeObserver(steps.clone())))?;
    steps.register(&node);
    Ok(node)
}

/// Wraps `monitor` in an `Arc`, and registers its threads with the watchdog.
pub fn monitor<S: Guarded + 'static>(monitor: Monitor<S>) -> Arc<Monitor<S>>
where
    Monitor<S>: Send + Sync,
{
    let monitor = Arc::new(monitor);
    watch("monitor", &monitor, Monitor::threads);
    monitor
}

/// Watches the threads of `owner`, without keeping it alive.
pub fn watch<T: ?Sized + Send + Sync + 'static>(
    name: &str,
    owner: &Arc<T>,
    threads: impl Fn(&T) -> Vec<ThreadActivity> + Send + 'static,
) {
    add(name.into(), Arc::downgrade(owner), move |owner| {
        let threads = threads(owner).into_iter();
        threads.map(|t| (t.thread, t.activity)).collect()
    });
}

/// Watches the current test, and sets its deadline to `limit` from now.
pub fn set_limit(limit: Duration) {
    WATCHDOG.with(|cell| cell.get_or_init(Watchdog::start).limit.send(limit).unwrap());
}

fn add<T: ?Sized + Send + Sync + 'static>(
    name: String,
    owner: Weak<T>,
    threads: impl Fn(&T) -> Vec<(&'static str, Activity)> + Send + 'static,
) {
    let lines = move || {
        let threads = owner.upgrade().map_or(Vec::new(), |owner| threads(&owner));
        let line = |(thread, activity)| format!("watchdog: {name}: {thread} {activity}\n");
        threads.into_iter().map(line).collect()
    };
    WATCHDOG.with(|cell| {
        let report = &cell.get_or_init(Watchdog::start).report;
        report.lock().unwrap().sources.push(Box::new(lines));
    });
}

thread_local! {
    static WATCHDOG: OnceCell<Watchdog> = const { OnceCell::new() };
}

struct Watchdog {
    report: Arc<Mutex<Report>>,
    /// Sends a new time limit to the watchdog thread. Dropping the sender stops that thread.
    limit: Sender<Duration>,
}

#[derive(Default)]
struct Report {
    sources: Vec<Box<dyn Fn() -> String + Send>>,
    /// The test's latest panic message. If a failed test hangs while dropping its nodes, libtest
    /// never prints the message, so the watchdog does.
    last_panic: String,
}

impl Report {
    fn threads(&self) -> String {
        self.sources.iter().map(|lines| lines()).collect()
    }
}

impl Watchdog {
    fn start() -> Watchdog {
        static HOOK: Once = Once::new();
        HOOK.call_once(print_threads_after_panics);
        let test = thread::current().name().unwrap_or("a test").to_owned();
        let report = Arc::new(Mutex::new(Report::default()));
        let (limit, limits) = channel();
        let shared = report.clone();
        let wait = move || {
            let mut limit = LIMIT;
            loop {
                match limits.recv_timeout(limit) {
                    Ok(new) => limit = new,
                    Err(RecvTimeoutError::Disconnected) => return,
                    Err(RecvTimeoutError::Timeout) => break,
                }
            }
            let report = shared.lock().unwrap();
            let (panic, threads) = (&report.last_panic, report.threads());
            let text = format!("\nwatchdog: {test} did not end in {limit:?}\n{panic}{threads}");
            // Write to stderr directly, because libtest would capture the output of `eprint!`.
            let _ = io::stderr().write_all(text.as_bytes());
            process::exit(101);
        };
        let thread = thread::Builder::new().name("watchdog".into());
        thread.spawn(wait).expect("a thread");
        Watchdog { report, limit }
    }
}

fn print_threads_after_panics() {
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        previous(info);
        let _ = WATCHDOG.try_with(|cell| {
            if let Some(watchdog) = cell.get() {
                let mut report = watchdog.report.lock().unwrap();
                report.last_panic = format!("watchdog: it {info}\n");
                eprint!("{}", report.threads());
            }
        });
    }));
}
