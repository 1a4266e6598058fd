//! Runs a user's check as a series of searches (*stages*), starting with the cheapest.
//!
//! Loom searches depth-first, so it tries an early context switch only after all later ones. Most
//! bugs need only a few preemptions, so searches with a preemption bound run first, as in the CHESS
//! model checker.
//!
//! The *main search* has no bound, delivers replies immediately, and ends timeouts exactly at their
//! deadline. Only its executions count towards the reported total. Further searches delay the
//! timeouts and replies, if the check could observe the difference.

use std::cell::Cell;
use std::mem::take;
use std::sync::Mutex;

use biglock::lock::sync::model_time::{self, Lateness};

use super::{Combinations, Found, Goals, locked, mode};
use crate::lock_order;

/// The maximum number of executions in a search with delayed replies. Delivering these replies
/// takes an extra thread, which can make even a small check's search huge.
const BUDGET: u64 = 5_000;
const OVER_BUDGET: &str = "replies that arrive after a call such as `propose` has returned were \
    only sampled: `Setup::slow_network` explores them all";
const UNSEEN_WAIT: &str = "each reply arrives before a call such as `propose` returns, because a \
    thread polls or blocks on std: wait in a `Monitor` instead";
const SMALLER: &str = "To make the check smaller, use fewer threads and calls, move calls into the \
    set-up, or let `StateMachine::is_instant` return true. An instant state machine runs inside \
    `propose`, so it deadlocks if `apply` takes a lock that the caller holds.";

/// The settings of one search: its preemption bound, and whether replies and timeouts are delayed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Stage {
    bound: Option<usize>,
    has_late_replies: bool,
    pub(super) lateness: Lateness,
}

/// The settings of the running search. They are not thread-local, because the OS thread that
/// reports progress and detects hung searches reads them too.
static CURRENT: Mutex<Option<Stage>> = Mutex::new(None);

/// The largest preemption bound for which all searches have finished.
static COMPLETE_BOUND: Mutex<Option<usize>> = Mutex::new(None);

// Loom runs all model threads as coroutines on one OS thread, so they share this state.
thread_local! {
    static IS_PLAIN: Cell<bool> = const { Cell::new(false) };
    static IS_PROBE: Cell<bool> = const { Cell::new(false) };
    /// Whether a wait has timed out in the current search.
    pub(super) static HAS_TIMEOUTS: Cell<bool> = const { Cell::new(false) };
    /// True once a simulated follower has replied before the user's call (such as `propose`)
    /// returned. The flag stays set across searches.
    pub(super) static HAS_REPLIES: Cell<bool> = const { Cell::new(false) };
    /// True once a user's thread has called a method such as `propose` and then either done other
    /// work before waiting for the result, or waited with a timeout.
    ///
    /// Only then can a delayed reply from a follower lead to new interleavings. Any other caller
    /// would simply sleep until the reply arrived.
    pub(super) static RUNS_AHEAD: Cell<bool> = const { Cell::new(false) };
    /// Whether the user's check could observe the moment at which an entry is committed. If not, a
    /// follower's delayed reply looks the same as a slow apply thread, and the search without
    /// delays already covers a slow apply thread.
    pub(super) static SEES_COMMITS: Cell<bool> = const { Cell::new(false) };
}

/// If `is_plain`, skips the searches that have a preemption bound or delayed replies.
pub fn select_plain_search(is_plain: bool) {
    IS_PLAIN.set(is_plain);
}

/// Sets whether this run is a *probe*. After a user's check has failed with a timeout, the parent
/// process starts a probe to learn whether the check ever advances a clock itself.
///
/// A probe runs the cheap, preemption-bounded searches. It continues with the expensive unbounded
/// search only if the check has advanced a clock by then.
pub fn select_probe(is_probe: bool) {
    IS_PROBE.set(is_probe);
}

pub(super) fn current() -> Stage {
    locked(&CURRENT).unwrap_or_default()
}

/// Whether the current search delays replies even if the check did not ask for a slow network.
pub(crate) fn has_late_replies() -> bool {
    current().has_late_replies
}

/// Returns a message that tells the user how far a long search has come, and how to shorten it.
pub(crate) fn advice() -> Option<String> {
    let stage = (*locked(&CURRENT))?;
    let complete = *locked(&COMPLETE_BOUND);
    let state = match complete {
        _ if stage.bound.is_none() && stage != Stage::default() => {
            return Some("the main search is complete. Late timeouts or replies follow.".into());
        }
        Some(bound) => {
            format!("a sample of the interleavings with up to {bound} preemptions has passed")
        }
        None => "no search is complete yet".into(),
    };
    Some(format!("{state}. {SMALLER}"))
}

/// Runs all searches of a check. In a failure report, executions are numbered across all searches.
pub(super) fn search(combinations: Combinations) -> Found {
    let mut stages = Stages {
        combinations,
        executions: 0,
        exhausted: true,
        goals: Goals::new(),
        limits: Goals::new(),
    };
    if IS_PLAIN.get() {
        stages.with_each_lateness(None, false);
        stages.limits.insert(UNSEEN_WAIT, stages.executions);
    } else {
        for bound in [Some(1), Some(2), None] {
            if bound.is_none() && IS_PROBE.get() && !mode::MOVES_CLOCKS.get() {
                stages.exhausted = false;
                break;
            }
            stages.with_each_lateness(bound, false);
            let notices_delay = RUNS_AHEAD.get() && SEES_COMMITS.get();
            // `notices_delay` is a heuristic based on the callers' locks and waits, so it can be
            // false even though the timing of replies matters. As a safeguard, always try delaying
            // the replies in the cheapest search, whose preemption bound is 1.
            if notices_delay || HAS_REPLIES.get() && bound == Some(1) {
                stages.with_each_lateness(bound, true);
            }
            *locked(&COMPLETE_BOUND) = bound;
        }
    }
    *locked(&CURRENT) = None;
    *locked(&stages.combinations.search.limits) = stages.limits;
    Found {
        executions: stages.executions,
        exhausted: stages.exhausted,
        goals: stages.combinations.model.goal_counts(&stages.goals),
    }
}

/// The searches of one check, and their result so far.
struct Stages {
    combinations: Combinations,
    executions: u64,
    exhausted: bool,
    goals: Goals,
    limits: Goals,
}

impl Stages {
    fn with_each_lateness(&mut self, bound: Option<usize>, has_late_replies: bool) {
        for lateness in [Lateness::Exact, Lateness::Slight, Lateness::Double] {
            let is_complete = self.run(Stage {
                bound,
                has_late_replies,
                lateness,
            });
            if !HAS_TIMEOUTS.take() || !is_complete {
                break;
            }
        }
    }

    /// Runs one search and merges its results into `self`. Returns whether the search was complete.
    fn run(&mut self, stage: Stage) -> bool {
        *locked(&CURRENT) = Some(stage);
        model_time::set_lateness(stage.lateness);
        let all = &mut self.combinations;
        let before = all.executions();
        all.preemption_bound = stage.bound;
        all.rehearses = before == 0;
        all.last_execution = if stage.has_late_replies {
            before + BUDGET
        } else {
            u64::MAX
        };
        let is_main = stage == Stage::default();
        let is_complete = if is_main {
            all.search_all()
        } else {
            lock_order::uncounted(|| all.search_all())
        };
        let goals = take(&mut *locked(&all.search.goals));
        let limits = take(&mut *locked(&all.search.limits));
        if is_main {
            self.executions = all.executions() - before;
            self.goals.extend(goals);
        } else {
            add_missing(&mut self.goals, goals);
        }
        if stage.bound.is_none() {
            add_missing(&mut self.limits, limits);
            if all.executions() > all.last_execution {
                self.limits.insert(OVER_BUDGET, self.executions);
            } else {
                self.exhausted &= is_complete;
            }
        }
        is_complete
    }
}

fn add_missing(all: &mut Goals, more: Goals) {
    for (name, times) in more {
        all.entry(name).or_insert(times);
    }
}
