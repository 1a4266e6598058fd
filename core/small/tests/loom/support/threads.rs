//! Which threads run. With that, the main thread can wait until all others sleep.

use std::sync::Mutex;

use biglock_lock::sync;
use biglock_raft::NodeId;
use loom::thread::{self, Thread};

use super::{MAX_THREADS, locked};

/// The name of the main thread.
const MAIN: &str = "client";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Activity {
    /// It runs, or requests a lock.
    Runs,
    /// It sleeps on the condition variable of this node, which knows it by this name.
    Sleeps(NodeId, &'static str),
    AwaitsDatagram,
    /// A thread of `Callers` has no call to make.
    AwaitsCall,
    /// The scenario holds the thread back before a critical section.
    Stalls,
    /// The main thread waits until no thread runs.
    AwaitsRest,
    HasEnded,
}

struct Row {
    name: &'static str,
    /// `None` until it starts.
    thread: Option<Thread>,
    activity: Activity,
}

pub(super) struct Threads {
    main: Thread,
    /// The main thread comes first.
    rows: Mutex<Vec<Row>>,
}

impl Threads {
    pub(super) fn new() -> Threads {
        let (main, rows) = (thread::current(), Mutex::default());
        let threads = Threads { main, rows };
        threads.add(MAIN);
        threads.starts(MAIN);
        threads
    }

    /// Adds a thread that is about to be spawned.
    pub(super) fn add(&self, name: &'static str) {
        let (thread, activity) = (None, Activity::Runs);
        let mut rows = locked(&self.rows);
        assert!(
            rows.iter().all(|row| row.name != name),
            "two threads have the name {name:?}: choose another one in `SmallNode::THREADS`"
        );
        assert!(
            rows.len() <= MAX_THREADS,
            "loom has room for {MAX_THREADS} threads besides the client, so it cannot run \
             {name:?}: merge two threads of `SmallNode::THREADS`"
        );
        rows.push(Row {
            name,
            thread,
            activity,
        });
    }

    /// The current thread is the one with this name.
    pub(super) fn starts(&self, name: &'static str) {
        let mut rows = locked(&self.rows);
        let row = rows.iter_mut().find(|row| row.name == name);
        row.expect("it was added").thread = Some(thread::current());
    }

    /// The name of the current thread. That of an `Outside` may be any other.
    pub(super) fn current(&self) -> &'static str {
        let id = Some(thread::current().id());
        let rows = locked(&self.rows);
        let row = rows
            .iter()
            .find(|row| row.thread.as_ref().map(Thread::id) == id);
        row.expect("the model has spawned it").name
    }

    /// Records what a thread is about to do. Returns whether that is a deadlock.
    pub(super) fn set(&self, name: &'static str, activity: Activity) -> bool {
        let mut rows = locked(&self.rows);
        let row = rows.iter_mut().find(|row| row.name == name);
        row.expect("it was added").activity = activity;
        let is_rest = rows.iter().all(|row| row.activity != Activity::Runs);
        if is_rest && rows[0].activity == Activity::AwaitsRest {
            // Only the main thread continues, so there is no order left to search.
            sync::stop_exploring();
            rows[0].activity = Activity::Runs;
            self.main.unpark();
            return false;
        }
        is_rest
    }

    /// A broadcast wakes the threads that sleep in this way.
    pub(super) fn wake(&self, sleep: Activity) {
        for row in locked(&self.rows).iter_mut() {
            if row.activity == sleep {
                row.activity = Activity::Runs;
            }
        }
    }

    /// Wakes a thread that waits for a datagram, if there is one, and gives it none.
    pub(super) fn wake_receiver(&self) {
        let mut rows = locked(&self.rows);
        let is_receiver = |row: &&mut Row| row.activity == Activity::AwaitsDatagram;
        if let Some(row) = rows.iter_mut().find(is_receiver) {
            row.activity = Activity::Runs;
            row.thread.as_ref().expect("it has started").unpark();
        }
    }

    /// Wakes the chosen threads among those that `Watch::suspend` has parked with this activity.
    pub(super) fn resume(&self, activity: Activity, mut is_chosen: impl FnMut(&str) -> bool) {
        for row in locked(&self.rows).iter_mut() {
            if row.activity == activity && is_chosen(row.name) {
                row.activity = Activity::Runs;
                row.thread.as_ref().expect("it has started").unpark();
            }
        }
    }

    pub(super) fn any_stalls(&self) -> bool {
        self.find(|activity| activity == Activity::Stalls).is_some()
    }

    /// Whether no other thread runs, not even the main one.
    pub(super) fn runs_alone(&self, name: &'static str) -> bool {
        let is_other = |row: &Row| row.activity == Activity::Runs && row.name != name;
        !locked(&self.rows).iter().any(is_other)
    }

    /// The first thread besides the main one with such an activity.
    pub(super) fn find(&self, is_wanted: impl Fn(Activity) -> bool) -> Option<&'static str> {
        let rows = locked(&self.rows);
        let row = rows[1..].iter().find(|row| is_wanted(row.activity));
        row.map(|row| row.name)
    }

    pub(super) fn any_runs(&self) -> bool {
        self.find(|activity| activity == Activity::Runs).is_some()
    }

    /// Blocks the main thread until all others sleep or have ended. That ends a search.
    pub(super) fn await_rest(&self) {
        if self.any_runs() {
            self.set(MAIN, Activity::AwaitsRest);
            thread::park();
        }
        sync::stop_exploring();
    }
}
