//! Checks the model checker: compares loom with a brute-force search.
//!
//! Every model relies on loom to run every interleaving of the primitives in
//! `core/lock/src/sync.rs`. To test that, small random programs run both under loom and in a
//! [brute-force search](brute_force), which shares no code with loom and prunes nothing. Both must
//! reach the same final states: the guarded values, what each thread read, and which threads wait
//! forever. Loom must report a deadlock exactly if there is one. When all lock acquisitions are
//! treated as dependent, as in a user's check, both must also visit the same intermediate states.
//!
//! | module | content |
//! |---|---|
//! | [`program`] | programs: their steps, how they are generated and minimised |
//! | [`brute_force`] | every interleaving, one step at a time |
//! | `loom_run` | the same programs under loom |
//! | `waits` | checks that both condition variable implementations reach the same lock orders |
//! | `yields` | checks that a yield during the set-up of a model hides no interleaving |
//!
//! A deadlock under loom ends the process, so the programs run in a child process that is restarted
//! as needed. A [`Check`] configures both searches, for example with a preemption bound for loom.
//! Most checks are misconfigured on purpose, to show that the comparison notices.

pub mod brute_force;
#[cfg(biglock_loom)]
pub mod loom_run;
pub mod program;
#[cfg(biglock_loom)]
#[doc(hidden)]
pub mod waits;
#[cfg(biglock_loom)]
#[doc(hidden)]
pub mod yields;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use biglock_verify_report::report::{ModelRow, Size, thousands};
use biglock_verify_report::workers::process::loom_variables;
use serde::{Deserialize, Serialize};

use self::brute_force::Rules;
use self::program::Program;

/// The default number of random programs in one comparison of loom with the brute-force search.
pub const PROGRAMS: u64 = 1_000;
/// The default seed for generating the random programs.
pub const SEED: u64 = 1;

/// The settings for one comparison of loom with the brute-force search.
#[derive(Debug)]
pub struct Check {
    /// The name that selects this check on the command line.
    pub name: &'static str,
    /// The property that it checks, as a sentence.
    pub property: &'static str,
    /// How expensive the check is, which decides whether `cargo verify` runs it by default.
    pub size: Size,
    /// The IDs of the rules in `verify/report/data/rules.json` that this check covers.
    pub checks: &'static [&'static str],
    /// Loom's preemption bound, or `None` for an unbounded search.
    pub bound: Option<usize>,
    /// How mutexes and condition variables behave in the brute-force search.
    pub rules: Rules,
    /// How many random programs to compare. The check stops early at the first difference.
    pub programs: u64,
    /// Whether the main thread holds all locks while it spawns the other threads, as the harness
    /// does. Applies only to programs that are shaped like a model (`Program::fits_barrier`).
    pub gate: Barrier,
    /// If the check is misconfigured on purpose, a substring of the message that it must fail with.
    pub finds: Option<&'static str>,
}

/// Whether newly spawned threads are held back until loom starts exploring interleavings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Barrier {
    /// The main thread holds all locks while it spawns, so each new thread blocks at its first
    /// lock.
    Held,
    /// Deliberately wrong: no lock is held, so threads run ahead before loom starts exploring.
    Open,
}

#[doc(hidden)]
pub use Barrier as Gate;

/// The IDs of the rules in `verify/report/data/rules.json` that the audit of loom covers.
#[doc(hidden)]
pub const RULES: &[&str] = &["checker"];

const AGREES: Check = Check {
    name: "",
    property: "",
    size: Size::Default,
    checks: RULES,
    bound: None,
    rules: Rules::Right,
    programs: PROGRAMS,
    gate: Barrier::Held,
    finds: None,
};

/// The base for checks that are misconfigured on purpose. In each of them, the brute-force search
/// must find a state that loom misses.
const MISSES: Check = Check {
    finds: Some("by brute force alone"),
    ..AGREES
};

/// The name of the deliberately broken check in which loom does not reorder critical sections of
/// different locks.
const UNORDERED: &str = "checker-unordered-locks";

/// All comparisons of loom with the brute-force search. `checker-agrees` and `checker-agrees-small`
/// must find no difference. The others are broken on purpose, and must find a difference.
pub const CHECKS: &[Check] = &[
    Check {
        name: "checker-agrees",
        property: "loom finds the same observed states, final states and deadlocks as a brute-force search, in each of 1,000 random programs",
        size: Size::Larger,
        ..AGREES
    },
    Check {
        name: "checker-agrees-small",
        property: "loom finds the same observed states, final states and deadlocks as a brute-force search, in each of 100 random programs",
        programs: 100,
        ..AGREES
    },
    Check {
        name: "checker-bound-0",
        property: "broken: loom runs without preemptions, and the comparison finds what it misses",
        bound: Some(0),
        ..MISSES
    },
    Check {
        name: "checker-bound-1",
        property: "broken: loom runs with at most one preemption, and the comparison finds what it misses",
        bound: Some(1),
        ..MISSES
    },
    Check {
        name: "checker-bound-2",
        property: "broken: loom runs with at most two preemptions, and the comparison finds what it misses",
        bound: Some(2),
        ..MISSES
    },
    Check {
        name: "checker-open-gate",
        property: "broken: threads continue before exploring begins, and the comparison finds what is missed",
        gate: Barrier::Open,
        ..MISSES
    },
    Check {
        name: UNORDERED,
        property: "broken: sections of different locks run in one order, and the comparison finds a state that an invariant misses",
        size: Size::Larger,
        finds: Some("by brute force alone: an invariant observes"),
        ..AGREES
    },
    Check {
        name: "checker-no-exclusion",
        property: "broken: in the brute-force search a lock excludes no thread, and the comparison finds it",
        rules: Rules::NoExclusion,
        finds: Some("under loom alone"),
        ..AGREES
    },
    Check {
        name: "checker-sleeps-late",
        property: "broken: in the brute-force search a wake-up can come between unlocking and sleeping, and the comparison finds it",
        rules: Rules::SleepsLate,
        ..MISSES
    },
    Check {
        name: "checker-wakes-one",
        property: "broken: the brute-force search wakes one thread instead of all, and the comparison finds it",
        checks: &["broadcast", "checker"],
        rules: Rules::WakesOne,
        ..MISSES
    },
    Check {
        name: "checker-wakes-for-nothing",
        property: "broken: the brute-force search has spurious wake-ups, which loom never has, and the comparison finds it",
        rules: Rules::WakesForNothing,
        finds: Some("under loom alone"),
        ..AGREES
    },
];

/// The command-line flag that starts this binary as a worker for a [`Check`]. The worker reads
/// generated programs from standard input, one line of JSON each.
pub const WORKER: &str = "--worker";

/// The result of comparing loom with the brute-force search on one program.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Verdict {
    /// How many executions loom ran.
    pub executions: u64,
    /// How many interleavings the brute-force search counted.
    pub interleavings: u64,
    /// The features from `GOALS` that the program has.
    pub has: Vec<String>,
    /// The difference between the two searches, if there is one.
    pub difference: Option<String>,
    /// Whether the worker process is exiting because loom panicked, usually on a deadlock.
    pub gone: bool,
}

/// The result of all programs.
#[derive(Clone, Debug, Default)]
pub struct Compared {
    /// How many executions loom ran.
    pub executions: u64,
    /// How many programs were compared.
    pub programs: u64,
    /// The total number of interleavings of those programs.
    pub interleavings: u64,
    /// How many programs reach each goal.
    pub goals: BTreeMap<&'static str, u64>,
    /// The first difference that was found between loom and the brute-force search.
    pub difference: Option<String>,
}

/// Features that must each occur in at least one of the random programs. Otherwise loom and the
/// brute-force search might agree only because the programs are trivial.
pub const GOALS: &[&str] = &[
    "a deadlock by the order of locks",
    "a lost wake-up",
    "a deadlock in some executions and none in others",
    "a wait that ends",
    "two who wait on one condvar",
    "several mutexes",
    "several condvars",
    "a broadcast without the lock",
    "a search that is repeated on loom's Condvar",
    "several mutexes and a wait without repeats",
    "a join",
    "a gate",
    "states that span several mutexes",
];

/// Generates one random program from `seed` for each index in `programs`, and compares loom with
/// the brute-force search on it. Stops at the first program whose results differ, and shrinks that
/// program for the report.
///
/// `program` is the path of the worker executable. `progress` receives the number of executions so
/// far.
///
/// # Errors
/// If the process that runs the programs cannot be started or does not reply.
pub fn compare(
    check: &'static Check,
    seed: u64,
    programs: Range<u64>,
    program: &Path,
    progress: impl Fn(u64),
) -> Result<Compared, String> {
    let mut worker = Worker::new(check, program);
    let mut compared = Compared {
        goals: GOALS.iter().map(|&goal| (goal, 0)).collect(),
        ..Compared::default()
    };
    for which in programs {
        let drawn = Program::draw(seed, which);
        let verdict = worker.judge(&drawn)?;
        compared.programs += 1;
        compared.executions += verdict.executions;
        compared.interleavings = compared.interleavings.saturating_add(verdict.interleavings);
        for (goal, times) in &mut compared.goals {
            *times += u64::from(verdict.has.iter().any(|has| has == goal));
        }
        progress(compared.executions);
        if let Some(difference) = verdict.difference {
            let (smallest, difference) = shrink(&mut worker, drawn.clone(), difference)?;
            compared.difference = Some(format!(
                "loom and the brute-force search differ in program {which} of seed {seed}\n{difference}\nin\n{smallest}reduced from\n{drawn}"
            ));
            break;
        }
    }
    Ok(compared)
}

/// Shrinks `program` step by step, for as long as loom and the brute-force search still disagree on
/// it. Returns the shrunken program and a description of the difference.
fn shrink(
    worker: &mut Worker,
    mut program: Program,
    mut difference: String,
) -> Result<(Program, String), String> {
    'smaller: loop {
        for candidate in program.smaller() {
            if let Some(still) = worker.judge(&candidate)?.difference {
                (program, difference) = (candidate, still);
                continue 'smaller;
            }
        }
        return Ok((program, difference));
    }
}

/// Returns a sentence for the run's summary if the results in `rows` show that loom and the
/// brute-force search agree.
pub fn agree(rows: &[&ModelRow]) -> Option<String> {
    let agrees = |check: &&Check| {
        let passed = |row: &&ModelRow| row.name == check.name && row.passed();
        check.finds.is_none() && rows.iter().any(passed)
    };
    let programs = CHECKS.iter().filter(agrees).map(|check| check.programs);
    let programs = thousands(programs.max()?);
    Some(format!(
        "Loom and a brute-force search agree in {programs} random programs."
    ))
}

impl Compared {
    /// Adds the results of other programs.
    pub fn add(&mut self, other: Compared) {
        self.executions += other.executions;
        self.programs += other.programs;
        self.interleavings = self.interleavings.saturating_add(other.interleavings);
        for (goal, times) in other.goals {
            *self.goals.entry(goal).or_default() += times;
        }
        self.difference = self.difference.take().or(other.difference);
    }

    /// Describes the totals, and how many programs have each feature from `GOALS`.
    pub fn summary(&self) -> String {
        let goals = self.goals.iter();
        let has = goals.map(|(goal, times)| format!("  {:>6} have {goal}\n", thousands(*times)));
        format!(
            "{} programs, {} interleavings, {} executions under loom: the same observed states, final states and deadlocks.\n{}",
            thousands(self.programs),
            thousands(self.interleavings),
            thousands(self.executions),
            has.collect::<String>()
        )
    }
}

/// A child process that searches the generated programs. A deadlock under loom aborts the process,
/// so it is restarted on demand.
struct Worker {
    check: &'static Check,
    program: PathBuf,
    running: Option<(Child, ChildStdin, BufReader<ChildStdout>)>,
}

impl Worker {
    fn new(check: &'static Check, program: &Path) -> Worker {
        Worker {
            check,
            program: program.into(),
            running: None,
        }
    }

    fn start(&self) -> std::io::Result<(Child, ChildStdin, BufReader<ChildStdout>)> {
        let mut command = Command::new(&self.program);
        command.args([WORKER, self.check.name]);
        command.args(std::env::args_os().find(|argument| argument == "--fresh-stacks"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        // Discard stderr, because the worker's panic hook reports loom's panics on stdout.
        command.stderr(Stdio::null());
        for name in loom_variables() {
            command.env_remove(name);
        }
        let mut child = command.spawn()?;
        let (input, output) = (child.stdin.take(), child.stdout.take());
        let (Some(input), Some(output)) = (input, output) else {
            unreachable!("both are piped");
        };
        Ok((child, input, BufReader::new(output)))
    }

    fn judge(&mut self, program: &Program) -> Result<Verdict, String> {
        let wrong =
            |what: &str, why: &dyn std::fmt::Display| format!("{what}: {why}\nin\n{program}");
        let mut running = match self.running.take() {
            Some(running) => running,
            None => self
                .start()
                .map_err(|e| wrong("cannot start the process", &e))?,
        };
        let (_, input, output) = &mut running;
        let line =
            serde_json::to_string(program).map_err(|e| wrong("cannot encode the program", &e))?;
        writeln!(input, "{line}")
            .map_err(|e| wrong("cannot send the program to the process", &e))?;
        let mut answer = String::new();
        output
            .read_line(&mut answer)
            .map_err(|e| wrong("the process did not reply", &e))?;
        let verdict: Verdict = serde_json::from_str(&answer)
            .map_err(|e| wrong("the process ended without a result", &e))?;
        if verdict.gone {
            end(running)
        } else {
            self.running = Some(running)
        }
        Ok(verdict)
    }
}

fn end((mut child, input, output): (Child, ChildStdin, BufReader<ChildStdout>)) {
    drop((input, output));
    let _ = child.kill();
    let _ = child.wait();
}

impl Drop for Worker {
    fn drop(&mut self) {
        if let Some(running) = self.running.take() {
            end(running);
        }
    }
}
