//! Drives loom through every interleaving of a model, and checks that loom reports a complete
//! search.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use biglock_verify_report::workers::output::mark_execution;
use tracing::field::{Field, Visit};
use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing::subscriber::Interest;

use super::waits::{self, Wait};
use super::{Model, Search, Until, execute, finer, locked, mode, stages};
use crate::checker;

/// Loom's limit on scheduling points per execution, set higher than any model needs. Loom panics if
/// the limit is exceeded, so no search is cut short silently. The value must fit into loom's 16-bit
/// counter.
const MAX_BRANCHES: usize = 60_000;

/// How many times the first execution of a user's check is repeated before the search, to detect
/// non-determinism that a small search could miss. If a check picks one of two behaviours at
/// random, all 16 runs agree with a probability of only about 1 in 30,000.
const REHEARSALS: usize = 16;

/// What a search found.
#[derive(Clone, Debug)]
pub struct Found {
    /// How many executions the search ran.
    pub executions: u64,
    /// Whether every search was completed, as reported by loom itself.
    pub exhausted: bool,
    /// How many times each declared goal (reachability assertion) was reached. If the model
    /// declares no goals, this holds the counts of all reached goals.
    pub goals: BTreeMap<String, u64>,
}

/// Searches every interleaving of `model`, for every combination of its choices. With
/// `preemption_bound`, searches only some interleavings with at most that many preemptions, to show
/// what such a bound would miss. `progress` is called periodically with the number of executions.
///
/// # Panics
/// If an execution breaks a property, blocks for ever, or leaves a thread behind. The panic happens
/// within that execution, so a panic hook can call [`current`].
pub fn check(
    model: &'static Model,
    preemption_bound: Option<usize>,
    progress: impl Fn(u64) + Send + Sync + 'static,
) -> Found {
    search(model, preemption_bound, Search::default(), progress)
}

/// Searches every interleaving until an execution reaches a goal, which ends the search.
///
/// # Panics
/// As [`check`] does.
pub fn check_until(
    model: &'static Model,
    until: Until,
    progress: impl Fn(u64) + Send + Sync + 'static,
) -> Found {
    let until = Some(until);
    let search_for = Search {
        until,
        ..Search::default()
    };
    search(model, None, search_for, progress)
}

fn search(
    model: &'static Model,
    preemption_bound: Option<usize>,
    search: Search,
    progress: impl Fn(u64) + Send + Sync + 'static,
) -> Found {
    let combinations = Combinations {
        preemption_bound,
        search: Arc::new(search),
        ..Combinations::of(model, progress)
    };
    if finer::is_selected() {
        return finer::search(combinations);
    }
    if mode::is_users() {
        return stages::search(combinations);
    }
    let exhausted = combinations.search_all();
    Found {
        executions: combinations.executions(),
        exhausted,
        goals: model.goal_counts(&locked(&combinations.search.goals)),
    }
}

/// Runs one loom search for each combination of a model's `choose` calls.
pub(crate) struct Combinations {
    pub(super) model: &'static Model,
    pub(super) preemption_bound: Option<usize>,
    /// Whether each search first repeats one execution [`REHEARSALS`] times, to detect
    /// non-determinism.
    pub(super) rehearses: bool,
    /// The search is abandoned after the execution with this number.
    pub(super) last_execution: u64,
    pub(super) search: Arc<Search>,
    progress: Arc<dyn Fn(u64) + Send + Sync>,
}

impl Combinations {
    /// Prepares an unbounded search of `model`, starting at its first combination of choices.
    pub(crate) fn of(
        model: &'static Model,
        progress: impl Fn(u64) + Send + Sync + 'static,
    ) -> Combinations {
        Combinations {
            model,
            preemption_bound: None,
            rehearses: mode::is_users(),
            last_execution: u64::MAX,
            search: Arc::default(),
            progress: Arc::new(progress),
        }
    }

    /// Searches all combinations, from the first one. Returns whether each search was complete.
    pub(super) fn search_all(&self) -> bool {
        *locked(&self.search.choices) = Default::default();
        let mut exhausted = true;
        loop {
            exhausted &= self.search(Wait::Usual);
            if self.executions() > self.last_execution {
                return false;
            }
            if !self.advance() {
                return exhausted;
            }
        }
    }

    /// Counts the model's combinations of choices, by running one execution of each.
    pub(super) fn count(&self) -> u64 {
        let mut count = 0;
        loop {
            waits::soundly(Wait::LoomsCondvar, || self.complete(false), || ());
            count += 1;
            if !self.advance() {
                return count;
            }
        }
    }

    /// Searches each combination of choices, stopping when the total execution count reaches `end`.
    /// Each combination gets an equal share of the remaining executions. Returns whether every
    /// search was complete.
    pub(super) fn search_all_until(&mut self, end: u64, combinations: u64) -> bool {
        let mut is_complete = true;
        for left in (1..=combinations).rev() {
            let done = self.executions();
            self.last_execution = done + end.saturating_sub(done) / left;
            is_complete &= self.search(Wait::Usual) && self.executions() <= self.last_execution;
            self.advance();
        }
        is_complete
    }

    /// Searches the current combination of choices. Returns true if loom reports a complete search,
    /// and its iteration count matches the number of executions that ran.
    pub(crate) fn search(&self, wait: Wait) -> bool {
        let (before, goals) = (self.executions(), locked(&self.search.goals).clone());
        let limits = locked(&self.search.limits).clone();
        let discard = || {
            self.search.executions.store(before, Ordering::Relaxed);
            locked(&self.search.goals).clone_from(&goals);
            locked(&self.search.limits).clone_from(&limits);
        };
        let rehearse = || {
            for _ in 0..REHEARSALS {
                self.complete(false);
                discard();
            }
        };
        if self.rehearses {
            waits::soundly(Wait::LoomsCondvar, rehearse, || ());
        }
        let completed = waits::soundly(wait, || self.complete(true), discard);
        completed == Some(self.executions() - before)
    }

    /// Moves to the next combination. False after the last one.
    pub(crate) fn advance(&self) -> bool {
        locked(&self.search.choices).advance()
    }

    /// The option selected for each of the model's choices. Valid once the current combination has
    /// been searched.
    pub(crate) fn choices(&self) -> Vec<usize> {
        let choices = locked(&self.search.choices);
        choices.digits.iter().map(|(digit, _)| *digit).collect()
    }

    /// Whether the model has asked for a preemption bound.
    pub(crate) fn is_bounded(&self) -> bool {
        self.search.bound.get().is_some()
    }

    /// The number of executions of all searches so far.
    pub(crate) fn executions(&self) -> u64 {
        self.search.executions.load(Ordering::Relaxed)
    }

    /// Runs one loom search, or only its first execution if `explores` is false. Returns loom's
    /// iteration count, or `None` if loom did not report completion.
    fn complete(&self, explores: bool) -> Option<u64> {
        let (model, search, progress) = (self.model, self.search.clone(), self.progress.clone());
        let last_execution = self.last_execution;
        let own_bound = self.search.bound.get().map(|bound| *bound as usize);
        exhaust(self.preemption_bound.or(own_bound), move || {
            let execution = search.executions.fetch_add(1, Ordering::Relaxed) + 1;
            if execution.is_multiple_of(2048) {
                progress(execution);
            }
            if !explores || execution > last_execution {
                loom::skip_branch();
            }
            mark_execution(mode::is_users());
            waits::begin_execution();
            let search = search.clone();
            checker::on_large_stack(move || execute(model, &search));
        })
    }
}

/// Runs `body` in every interleaving, or in some of those with at most `preemption_bound`
/// preemptions. Returns loom's iteration count, or `None` if loom did not report completion.
pub fn exhaust(
    preemption_bound: Option<usize>,
    body: impl Fn() + Send + Sync + 'static,
) -> Option<u64> {
    let mut builder = loom::model::Builder::new();
    builder.max_threads = loom::MAX_THREADS;
    builder.max_branches = MAX_BRANCHES;
    builder.max_permutations = None;
    builder.max_duration = None;
    builder.preemption_bound = preemption_bound;
    builder.checkpoint_file = None;
    builder.expect_explicit_explore = false;
    builder.location = false;
    builder.log = false;
    if STATIC_MAX_LEVEL < LevelFilter::INFO {
        // Loom's "Completed in N iterations" log event has been compiled out, because the user's
        // crate enables a `tracing` feature such as `release_max_level_warn`. Count the iterations
        // here instead. That is safe because no time or permutation limit is set, so
        // `builder.check` returns only after a complete search.
        let iterations = Arc::new(AtomicU64::new(0));
        let counter = iterations.clone();
        builder.check(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            body();
        });
        return Some(iterations.load(Ordering::Relaxed));
    }
    let witness = Witness::default();
    let completed = witness.completed.clone();
    tracing::subscriber::with_default(witness, || builder.check(body));
    *locked(&completed)
}

/// A `tracing` subscriber that captures N from loom's "Completed in N iterations" event.
#[derive(Default)]
struct Witness {
    completed: Arc<Mutex<Option<u64>>>,
}

impl tracing::Subscriber for Witness {
    fn register_callsite(&self, metadata: &'static tracing::Metadata<'static>) -> Interest {
        if self.enabled(metadata) {
            Interest::always()
        } else {
            Interest::never()
        }
    }

    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.is_event() && metadata.target() == "loom::model"
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        tracing::span::Id::from_u64(1)
    }

    fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}

    fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}

    fn event(&self, event: &tracing::Event<'_>) {
        struct Message(String);
        impl Visit for Message {
            fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
                if field.name() == "message" {
                    self.0 = format!("{value:?}");
                }
            }
        }
        let mut message = Message(String::new());
        event.record(&mut message);
        let count = message
            .0
            .strip_prefix("Completed in ")
            .and_then(|rest| rest.strip_suffix(" iterations"))
            .and_then(|count| count.parse().ok());
        if count.is_some() {
            *locked(&self.completed) = count;
        }
    }

    fn enter(&self, _: &tracing::span::Id) {}

    fn exit(&self, _: &tracing::span::Id) {}
}
