//! The harness replaces loom's `Condvar` with an implementation that needs fewer executions. This
//! module uses the real models to check that both implementations explore the same behaviours.
//!
//! Each combination of a model's choices is searched with both implementations. Both searches must
//! be complete, and must find the same set of lock acquisition orders. Threads share data only
//! under a lock, so executions with the same order have the same result.

use std::collections::BTreeMap;
use std::sync::Arc;

use biglock::lock::sync::{Condvar, Mutex, spawn};
use biglock_verify_report::report::{ModelRow, many, thousands};

use crate::harness::waits::Wait;
use crate::harness::{Combinations, Model, Size, Start};
use crate::lock_order::{self, Orders};
use crate::world::World;

/// One comparison of loom's `Condvar` with Biglock's replacement.
pub struct Comparison {
    pub name: &'static str,
    pub property: &'static str,
    pub subject: Subject,
    /// The condition variable implementation to compare with loom's `Condvar`.
    wait: Wait,
    /// If `wait` is unsound on purpose, a substring of the message that the comparison must fail
    /// with.
    pub finds: Option<&'static str>,
}

/// What a comparison searches.
#[derive(Clone, Copy)]
pub enum Subject {
    /// The shard with this index. The default models and the course's correct example programs are
    /// distributed round-robin over [`PARTS`] shards.
    Part(usize),
    /// The model, or example program from the course, that has this name.
    Named(&'static str),
    /// The model [`UNGUARDED`], which broadcasts without holding the mutex.
    Unguarded,
}

/// The number of shards into which the models are split, so that they can be compared in parallel.
pub const PARTS: usize = 4;

const MODEL: &str = "a model with several threads";
const ORDER: &str = "an order of locks";
const MISSED: &str = "only with loom's Condvar";

const fn part(name: &'static str, position: usize) -> Comparison {
    Comparison {
        name,
        property: "the wait without repeats reaches the same orders of locks as loom's Condvar, for each combination of choices of a quarter of the default models",
        subject: Subject::Part(position),
        wait: Wait::WithoutRepeats,
        finds: None,
    }
}

/// All comparisons of the two condition variables. Those that set `finds` are broken on purpose,
/// and must find a difference.
pub const COMPARISONS: &[Comparison] = &[
    part("checker-condvar-1", 0),
    part("checker-condvar-2", 1),
    part("checker-condvar-3", 2),
    part("checker-condvar-4", 3),
    Comparison {
        name: "checker-condvar-falls-back",
        property: "after a broadcast without the mutex, the search still reaches every order of locks",
        subject: Subject::Unguarded,
        wait: Wait::WithoutRepeats,
        finds: None,
    },
    Comparison {
        name: "checker-condvar-unguarded",
        property: "broken: the harness ignores a broadcast without the mutex, and the comparison finds the missed orders",
        subject: Subject::Unguarded,
        wait: Wait::IgnoresUnguarded,
        finds: Some(MISSED),
    },
    Comparison {
        name: "checker-condvar-stops",
        property: "broken: loom explores nothing after a wake-up, and the comparison finds the missed orders",
        subject: Subject::Named("course-tally-condvar"),
        wait: Wait::StopsAtWakeUp,
        finds: Some(MISSED),
    },
];

/// The running totals of a comparison.
#[derive(Clone, Copy, Default)]
pub struct Sums {
    /// The number of executions in all searches, including single-threaded ones that were not
    /// compared.
    pub executions: u64,
    models: u64,
    combinations: u64,
    orders: u64,
    /// The number of executions in the compared searches: first with Biglock's condition variable,
    /// then with loom's.
    compared: [u64; 2],
}

impl Sums {
    /// Reports the totals as reachability goals. A goal with a count of zero is a failure, so a
    /// check that compared nothing cannot pass.
    pub fn goals(&self) -> BTreeMap<String, u64> {
        let goals = [
            (MODEL, self.models),
            ("a combination of choices", self.combinations),
            (ORDER, self.orders),
            ("an execution without repeats", self.compared[0]),
            ("an execution on loom's Condvar", self.compared[1]),
        ];
        goals.map(|(goal, times)| (goal.into(), times)).into()
    }
}

impl Comparison {
    /// How expensive the comparison is, which decides whether `cargo verify` runs it by default.
    pub fn size(&self) -> Size {
        match self.subject {
            Subject::Part(_) => Size::Larger,
            _ => Size::Default,
        }
    }

    /// Searches `model` with both condition variables, compares the lock orders, and adds the
    /// counts to `sums`. `progress` receives the total number of executions so far.
    ///
    /// # Errors
    /// The first difference, or a search that was not completed.
    pub fn run(
        &self,
        model: &'static Model,
        sums: &mut Sums,
        progress: fn(u64),
    ) -> Result<(), String> {
        let before = *sums;
        let combinations = Combinations::of(model, move |more| progress(before.executions + more));
        loop {
            let result = self.compare(&combinations, sums);
            sums.executions = before.executions + combinations.executions();
            result.map_err(|difference| {
                let choices = combinations.choices();
                format!("{}, with the choices {choices:?}: {difference}", model.name)
            })?;
            if combinations.is_bounded() || !combinations.advance() {
                break;
            }
        }
        sums.models += u64::from(sums.combinations > before.combinations);
        progress(sums.executions);
        Ok(())
    }

    /// Searches the model with both condition variables, for the current combination of `choose`
    /// results, and compares the lock orders. Skips the comparison if at most one thread takes
    /// locks. Also skips it under a preemption bound, which excludes other orders in each search.
    fn compare(&self, combinations: &Combinations, sums: &mut Sums) -> Result<(), String> {
        let search = |wait| {
            let before = combinations.executions();
            match lock_order::record(|| combinations.search(wait)) {
                (true, orders) => Ok((orders, combinations.executions() - before)),
                (false, _) => Err("a search was not completed, so the comparison proves nothing"),
            }
        };
        let (looms, looms_executions) = search(Wait::LoomsCondvar)?;
        if lock_order::take_max_threads() <= 1 || combinations.is_bounded() {
            return Ok(());
        }
        let (others, executions) = search(self.wait)?;
        lock_order::take_max_threads();
        only_in(&looms, &others, MISSED)?;
        only_in(&others, &looms, "only without repeats")?;
        sums.combinations += 1;
        sums.orders += looms.len() as u64;
        sums.compared[0] += executions;
        sums.compared[1] += looms_executions;
        Ok(())
    }
}

/// Returns a sentence for the run's summary if the results in `rows` show that both condition
/// variables reach the same lock orders in all default models.
pub fn agree(rows: &[ModelRow]) -> Option<String> {
    let parts = COMPARISONS
        .iter()
        .filter(|part| part.size() == Size::Larger);
    let passed = |part: &Comparison| {
        rows.iter()
            .find(|row| row.name == part.name && row.passed())
    };
    let parts: Vec<&ModelRow> = parts.map(passed).collect::<Option<_>>()?;
    let sum = |goal: &str| parts.iter().filter_map(|row| row.goals.get(goal)).sum();
    Some(format!(
        "Both waits reach the same {} of locks in {} with several threads.",
        many(sum(ORDER), "order"),
        many(sum(MODEL), "model")
    ))
}

/// Fails if `these` has an order that `those` lacks.
fn only_in(these: &Orders, those: &Orders, how: &str) -> Result<(), String> {
    let mut extra = these.iter().filter(|(order, _)| !those.contains_key(order));
    let Some((_, example)) = extra.next() else {
        return Ok(());
    };
    let [extra, all] = [1 + extra.count(), these.len()].map(|count| thousands(count as u64));
    Err(format!(
        "{extra} of {all} orders are reached {how}. In one, the threads take locks like this: {example}"
    ))
}

/// A model that broadcasts without holding the mutex, which makes Biglock's replacement for loom's
/// `Condvar` miss an interleaving. In that interleaving, the sleeper takes the lock and starts to
/// wait between the main thread's first unlock and its first broadcast.
pub const UNGUARDED: Model = Model {
    name: "a broadcast without the mutex",
    threads: 2,
    start: Start::Free,
    body: unguarded,
    ..Model::DEFAULT
};

fn unguarded(world: &World) {
    let shared = Arc::new((Mutex::new(false), Condvar::new()));
    let there = shared.clone();
    world.explore();
    let sleeper = spawn("sleeper", move || {
        let mut is_done = there.0.lock();
        while !*is_done {
            there.1.wait(&mut is_done, None);
        }
    });
    let (mutex, condvar) = &*shared;
    drop(mutex.lock());
    condvar.notify_all();
    let mut is_done = mutex.lock();
    *is_done = true;
    condvar.notify_all();
    drop(is_done);
    assert!(sleeper.expect("loom gives threads").join());
}
