//! Model-checks your own code around a [`Node`](biglock::Node). A check runs your threads under
//! loom in every interleaving, with the same harness that checks Biglock itself.
//!
//! `docs/check-your-code.md` explains it step by step, and `verify/examples/service` is a crate to
//! copy from. In short:
//!
//! - a [`Check`] has a name, a property, the number of threads, and a function over a [`Scenario`];
//! - the function creates a [leader](Scenario::leader) and [monitors](Scenario::monitor), builds
//!   the unchanged program on them, and adds [threads](Scenario::thread),
//!   [invariants](Scenario::invariant) and a [final check](Scenario::finally);
//! - [`main`] runs all checks as `cargo verify` does, each in a separate process.
//!
//! Every check also verifies that no thread waits forever, and that the invariants of the node and
//! of every [`Guarded`](biglock::lock::Guarded) value hold. The state machine must receive each
//! committed command once and in order, and the Raft specification must allow each step of the
//! node.
//!
//! **What is explored.** The search covers every order in which the threads can acquire the node's
//! lock, your monitors, and the oneshot channels that carry replies to callers. A wait with a
//! timeout may time out at any moment. A [finer search](Check::without_finer_search) then samples
//! additional context switches.
//!
//! **What is not explored.** Loom cannot see the locks, atomics and channels of `std`. It never
//! switches threads between two operations on them, and a thread that blocks on one hangs. If your
//! package uses such a lock or atomic, the verdict names the first one. A check also does not cover
//! threads that your program spawns itself, more than four threads, real time, disks, networks, or
//! nodes other than the leader.
//!
//! Loom also misses some orders of its own atomics, `try_lock` and `yield_now`. If your package
//! uses them, its checks still run and pass, but hold only "in the searched part".
//!
//! # Searches and counts
//!
//! To find simple bugs quickly, the checker first allows only 1 preemption (forced thread switch)
//! per execution, and then 2. These searches are samples, because loom skips some interleavings
//! even within the bound. The *main search* follows, with no preemption bound, and only its
//! executions count towards the golden file.
//!
//! If a different Biglock release stored a count in the golden file, a mismatch only prints a note,
//! because releases can search differently. Cargo ignores `build.rustflags` for the alias
//! `interleave`, so add any flags that you need to the alias itself.
//!
//! # A node in a check
//!
//! | in production, a node | in a check |
//! |---|---|
//! | commits after `propose` returns | Followers reply instantly in the main search, so the commit happens inside `propose`. Additional searches try delayed replies, for up to about 5,000 executions each. If that is not enough, the verdict suggests `Setup::slow_network()`. |
//! | times out requests | Timers fire when all threads are waiting, or when you call `pass_time`. |
//! | starts its threads and holds an election | The node is already leader. During setup, its threads run only while your code waits. |
//! | joins its threads in `shutdown` | The disk and apply threads may keep running until the scenario's `finally` check. |
//! | stops when its last handle is dropped | If the check runs any of the node's threads, the node also stops when your last thread ends. |
//!
//! A deadlock in a state machine is real, unless its `is_instant` has made the check run `apply`
//! inside `propose`. The node applies one command at a time, so `apply` must not wait for another
//! proposal, or for a lock whose holder waits for a proposal.
//!
//! If a blocking function takes the `&Outside` token as an argument, the compiler stops you from
//! calling it while holding a lock. `Node`'s methods do not take the token. To get this protection
//! for them, write wrappers that do, like `Account::propose` in the example service.
//!
//! # Time
//!
//! In a check, any wait with a deadline can time out at any point. This includes node calls such as
//! `wait_for`.
//!
//! Real timeouts can fire late, so a check with deadlines is searched three times: with every
//! timeout firing on time, 1 ms late, and after twice its duration.
//!
//! A monitor's clock is virtual, and normally advances only during a wait with a deadline. To test
//! something like a lease expiring between two critical sections, add a thread that calls
//! `pass_time`. When choosing times, note that the node's clock starts at 100 ms, and that its
//! requests time out after 300 ms.
//!
//! A deadline can hide a missing broadcast, because the thread still wakes up when the deadline
//! expires. Use `wait_checked` instead of `wait_until` to make such a lost wake-up fail the check.
//!
//! The verdict mentions two limits when they apply:
//!
//! - A loop of timed waits could make the search infinite. So if a thread waits again after three
//!   timeouts, the rest of that execution runs on one fixed schedule.
//! - A check that calls `pass_time` takes over the clocks of its monitors and the node. Deadlines
//!   then expire only when `pass_time` reaches them.
//!
//! # Late replies
//!
//! A follower's reply can arrive after any timeout, however long. A check therefore fails if its
//! code proposes a command again after one second, because the command runs twice if the reply is
//! merely late. By default, the searches with late replies have a budget. Use `slow_network()` to
//! search all of them.
//!
//! If your program may assume that replies are never late, state that with `timely_replies()`. The
//! check then holds only "in the searched part". The assumption covers only the followers' replies:
//! a call that waits for another thread, such as the node's apply thread, can still time out.
//!
//! # Further limits
//!
//! | not explored | consequence |
//! |---|---|
//! | other nodes and elections | the followers' replies are scripted |
//! | std's locks, atomics and channels | races on them are missed, and blocking on them hangs; use a `Monitor` |
//! | some orders of loom's own atomics, `try_lock` and `yield_now` | the checks hold only in the searched part; use a `Monitor` |
//! | thread switches between lock acquisitions | a thread runs uninterrupted until it next requests a lock; the finer search samples more switches |
//! | threads that your program spawns | turn the thread's body into a method, and pass it to `Scenario::thread` |
//! | hash order, `Instant`, random numbers | the check fails if they affect a thread's behaviour; use `BTreeMap` and the monitor's clock |
//! | a busy-polling loop | no other thread runs, and the check fails; use `wait_until` |
//! | thread-locals and statics | all threads share them, and they keep their values between executions |
//! | more than 8 MB of stack | the check fails and reports this limit |
//!
//! The first lock that each thread takes must belong to the node or to one of the scenario's
//! monitors. An `invariant` closure must not call the node or enter a monitor. If you break either
//! rule, the check fails with an explanation.
//!
//! The checker finds locks and atomics by scanning `src/` and `tests/` for type names such as
//! `Mutex`, `RwLock` and `AtomicU64`, unless they come from `loom` or `biglock`. If your package
//! uses loom directly, the scan also looks for loom's atomics, `try_lock`, `yield_now` and similar
//! calls.
//!
//! The scan cannot tell which checks run that code, so the verdict names the file and line for all
//! of them. The exit status and `--json` are not affected. The scan misses other packages, and loom
//! renamed in `Cargo.toml`.
//!
//! # The finer search
//!
//! The main search switches threads only when one requests a lock, so it can miss races in code
//! outside critical sections. After a check has passed, a *finer search* tries some additional
//! schedules:
//!
//! | in the finer search | finds, for example |
//! |---|---|
//! | threads also switch after an unlock | messages numbered under the lock, but sent out of order after it |
//! | threads also switch before reading a `KvStore`, except in critical sections and invariants | two reads that assume the same state |
//! | a notified thread can wake as late as 1 ms before its deadline | a lease that expires during the wait |
//!
//! The finer search is not exhaustive. It tries schedules with few preemptions first, and stops
//! when its budget runs out. The budget, shown in the verdict, is one fifth as many executions as
//! the check's other searches, but at least 200.
//!
//! If the check's threads use timed waits, the finer search runs twice, each time with the full
//! budget. In the first run, a notified thread wakes immediately. The second run simulates a slow
//! scheduler: a notified thread wakes only just before its timeout. Timeouts themselves always fire
//! on time, and the node's replies are delayed only if you use `slow_network()`.
//!
//! A failure in the finer search fails the check, with a diagram. If the finer search only blocks
//! for five seconds on a std lock or channel, it ends early, and the check holds "in the searched
//! part".
//!
//! The finer search can fail a correct program, if the check records a result just after unlocking
//! and assumes that no other thread ran in between. Record the result inside the critical section.
//! If you cannot, add `.without_finer_search()` to the `Check`, which then holds only "in the
//! searched part".

mod counts;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::sync::OnceLock;

use biglock_models::harness::Model;
use biglock_models::in_process;
pub use biglock_models::scenario::{Scenario, Setup};
use biglock_verify_report::blind_spots;
use biglock_verify_report::goal_diagrams::{self, Drawn};
use biglock_verify_report::html::Scope;
use biglock_verify_report::options::Options;
use biglock_verify_report::report::check_writable::try_to_write;
use biglock_verify_report::report::failures::{self, Outcome};
use biglock_verify_report::report::{
    ModelRow, layout, many, model_table, notes, summary, thousands,
};
use biglock_verify_report::workers::Run;
use biglock_verify_report::workers::batch::{Batch, Planned};
use biglock_verify_report::workers::search_runner::print_diagrams;
use clap::Parser;

use self::counts::Counts;

/// The limitations that apply to every check. They are printed after every verdict.
const LIMITS: &str = "Not searched in any check:
  - races on the locks, atomics and channels of std, and spawned threads
  - some orders of loom's own atomics, `try_lock` and `yield_now`
  - context switches, except where a thread requests a lock or waits
  - other hash map orders, and separate thread-locals for each thread
  - time that passes without a timeout or `pass_time`
  - a lost wake-up hidden by a timeout, unless the wait is `wait_checked`
  - late timeouts, except when all are 1 ms late or all take twice as long
  - failed requests, unless you use `depose`, `pass_time` or `Setup::silent`
  - a node before its first commit, and the commands of another leader";

/// The directories with the user's source. Cargo runs a test in the root of its package.
const SOURCES: [&str; 2] = ["src", "tests"];

/// A hint that is added to each failure if the user's package uses `thread_local!`.
const THREAD_LOCALS: &str = "Note: the cause may be `thread_local!`. All threads and executions \
    of a check share one value of it.";

/// A model check: a scenario to run, a property that must hold, and goals that must be reached.
pub struct Check {
    model: Model,
    body: fn(&Scenario),
    finds: Option<&'static str>,
    skips_finer_search: bool,
}

/// The check that runs in this process.
static CHOSEN: OnceLock<&'static Check> = OnceLock::new();

impl Check {
    /// Creates a check. `property` says in one sentence what the check shows, and `body` sets up
    /// the [`Scenario`] for each execution. `threads` is the number of threads, from 1 to 4,
    /// including any node threads that run in the check (see [`Setup`]).
    ///
    /// The name must be unique, and may contain letters, digits, `-` and `_`.
    pub const fn new(
        name: &'static str,
        property: &'static str,
        threads: usize,
        body: fn(&Scenario),
    ) -> Check {
        Check {
            model: Model {
                name,
                property,
                threads,
                body: |world| {
                    let check = CHOSEN.get().expect("chosen before it runs");
                    Scenario::run(world.clone(), check.body);
                },
                ..Model::DEFAULT
            },
            body,
            finds: None,
            skips_finer_search: false,
        }
    }

    /// Sets the check's goals, which are reachability assertions: the check fails unless each goal
    /// is [reached](Scenario::reached) in at least one execution. Goals keep a check from passing
    /// vacuously, for example because the thread that was meant to wait never did.
    pub const fn reaches(mut self, goals: &'static [&'static str]) -> Check {
        self.model.goals = goals;
        self
    }

    /// Declares that the check is broken on purpose. It passes if an execution fails with a message
    /// that contains `message`.
    pub const fn finds(mut self, message: &'static str) -> Check {
        self.finds = Some(message);
        self
    }

    /// Turns off the finer search. The check then holds only "in the searched part".
    ///
    /// The finer search runs after the other searches have passed, for a limited number of
    /// executions. It also switches threads after an unlock and before a `KvStore` read, and it can
    /// delay a wake-up until 1 ms before the wait's deadline.
    ///
    /// That can fail a correct program, for example if the check records a result just after an
    /// unlock, and assumes that no other thread has run in between.
    pub const fn without_finer_search(mut self) -> Check {
        self.skips_finer_search = true;
        self
    }
}

/// Checks every interleaving, without a bound.
#[derive(Debug, Parser)]
struct Args {
    #[command(flatten)]
    options: Options,
    /// Show the output of every execution, not only of a failing one.
    #[arg(long, alias = "no-capture")]
    nocapture: bool,
    /// Run one check in this process. Only for this program itself.
    #[arg(long, hide = true, value_name = "CHECK")]
    child: Option<String>,
    /// Only for this program itself.
    #[arg(long, hide = true, requires = "child")]
    scripted: bool,
    /// Only for this program itself.
    #[arg(long, hide = true, requires = "child")]
    plain: bool,
    /// Only for this program itself.
    #[arg(long, hide = true, requires = "scripted")]
    probe: bool,
    /// Only for this program itself.
    #[arg(long, hide = true, value_name = "BUDGET", requires = "child")]
    finer: Option<u64>,
    /// Only for this program itself.
    #[arg(long, hide = true, value_name = "GOAL", requires = "child")]
    reaching: Option<String>,
    /// Only for this program itself.
    #[arg(long, hide = true, value_name = "N", default_value_t = 1)]
    threads: usize,
}

/// Runs the checks selected on the command line. Prints a table of results, followed by a
/// counterexample for each check that failed.
///
/// The file `golden` stores each check's expected number of executions. A different count fails the
/// check, so a search cannot shrink unnoticed. If another Biglock release stored the count, a
/// difference only prints a note.
///
/// The exit status is 0 if every check completed its search, reached its goals and holds (or failed
/// as expected). It is 1 if a check failed, and 2 for a usage error.
pub fn main(checks: &'static [Check], golden: &str) -> ExitCode {
    let args = Args::parse();
    if let Some(name) = &args.child {
        in_process::select_users_check(args.scripted);
        in_process::select_plain_search(args.plain);
        in_process::select_probe(args.probe);
        in_process::select_finer_search(args.finer);
        return child(checks, name, args.reaching.as_deref());
    }
    let ran = are_usable(checks).and_then(|()| run(checks, Path::new(golden), &args));
    match ran {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(wrong) => {
            eprintln!("{wrong}");
            ExitCode::from(2)
        }
    }
}

/// Validates each check's name and thread count. Names must be unique, because they select the
/// check in a child process, key its stored count, and name its diagram file.
fn are_usable(checks: &[Check]) -> Result<(), String> {
    let mut names = BTreeSet::new();
    for Check { model, .. } in checks {
        let (name, threads) = (model.name, model.threads);
        let usable = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        if name.is_empty() || name.starts_with('-') || !name.chars().all(usable) {
            return Err(format!(
                "{name:?} is not a valid name for a check: use letters, digits, - and _, \
                 and do not start with -"
            ));
        }
        if !names.insert(name) {
            return Err(format!(
                "two checks have the name {name}: give each check a unique name"
            ));
        }
        if !(1..loom::MAX_THREADS).contains(&threads) {
            let max = loom::MAX_THREADS - 1;
            return Err(format!(
                "{name} has {threads} threads: the number must be from 1 to {max}, including the \
                 threads of the node"
            ));
        }
    }
    Ok(())
}

fn child(checks: &'static [Check], name: &str, goal: Option<&str>) -> ExitCode {
    let Some(check) = checks.iter().find(|check| check.model.name == name) else {
        eprintln!("unknown check {name}");
        return ExitCode::from(2);
    };
    let chosen = CHOSEN.get_or_init(|| check);
    match goal {
        Some(goal) => in_process::draw(&chosen.model, goal),
        None => in_process::run(&chosen.model),
    }
    ExitCode::SUCCESS
}

fn run(checks: &'static [Check], golden: &Path, args: &Args) -> Result<bool, String> {
    let options = &args.options;
    let wanted = |check: &&Check| options.want(check.model.name);
    let chosen: Vec<&'static Check> = checks.iter().filter(wanted).collect();
    let names: Vec<&str> = chosen.iter().map(|check| check.model.name).collect();
    if names.is_empty() {
        let all: Vec<&str> = checks.iter().map(|check| check.model.name).collect();
        let why = options.nothing(&all);
        return Err(format!("no check{why} --list lists all checks."));
    }
    if options.list {
        for Check { model, .. } in chosen {
            println!("{:32} {}", model.name, model.property);
        }
        return Ok(true);
    }
    if let Some(path) = &options.json {
        try_to_write(path)?;
    }
    if options.bless {
        try_to_write(golden)?;
    }
    let command = command();
    let program = std::env::current_exe().map_err(|e| e.to_string())?;
    if let Some(goal) = &options.draw {
        let drawn: Vec<Drawn> = chosen.iter().map(|check| check.model.drawn()).collect();
        let run = |name: &str| Run::of_user(&program, name);
        return goal_diagrams::draw(&drawn, goal, options, &command, run);
    }
    let report = options.begin_report(&command)?;
    let planned = chosen.iter().map(|check| {
        let run = Run::of_user(&program, check.model.name).echoes(args.nocapture);
        let mut planned = Planned::new(check.model.row("threads"), run, check.finds);
        planned.skips_finer_search = check.skips_finer_search;
        planned
    });
    let mut outcomes = Batch::default().run(&planned.collect::<Vec<_>>(), options.at_once());
    let mut rows: Vec<ModelRow> = outcomes.iter().map(Outcome::row_with_places).collect();
    let all_ran = options.filter.is_none() && rows.len() == checks.len();
    let compared = compare(&mut rows, golden, options.bless, all_ran);
    let blind_spots = blind_spots::find(&SOURCES);
    let shown = with_missed_orders(&rows, &blind_spots.missed_orders);
    let caveat = blind_spots.unseen.unwrap_or_default();
    print(&shown, &caveat, &limits(&outcomes), options.show);
    failures::print_skipped(chosen.len() - rows.len());
    let Compared { gone, new, note } = compared?;
    if let Some(note) = note {
        layout::print(&note);
    }
    for name in &new {
        println!(
            "{name} is new: no count stored; store it with the options `{name} --exact --bless`."
        );
    }
    options.write_json(&rows)?;
    if let Some(report) = &report {
        let scope = Scope {
            others: checks.len() - rows.len(),
            gone: gone.clone(),
            caveat,
        };
        report.models(&shown, &scope)?;
        println!("Report: {}", report.page().display());
    }
    // `compare` may have marked some of `rows` as failed because their execution counts changed.
    // Copy the rows back, so that `outcomes` includes those failures.
    for (outcome, row) in outcomes.iter_mut().zip(&rows) {
        outcome.row = row.clone();
    }
    let repeat = |row: &ModelRow| {
        let command = layout::command(&format!("cargo interleave {} --exact", row.name));
        let text = format!("To repeat it:\n{command}");
        if SOURCES.iter().any(|dir| has_thread_local(Path::new(dir))) {
            return format!("{}\n{text}", layout::wrap(THREAD_LOCALS));
        }
        text
    };
    if let Some(text) = failures::users_text(&outcomes, repeat) {
        layout::print_unwrapped(&text);
    }
    if !gone.is_empty() {
        let (golden, gone) = (golden.display(), gone.join(", "));
        return Err(format!(
            "these checks no longer exist, but still have a count in {golden}: {gone}; `--bless` removes their counts"
        ));
    }
    Ok(new.is_empty() && rows.iter().all(ModelRow::passed))
}

/// Returns a copy of `rows` with caveats added, for the printed verdict and the HTML report. Loom
/// skips some interleavings of certain operations, such as atomics. Each kind of such operation in
/// the user's source adds one caveat to the rows' `bounds`.
///
/// A source scan cannot tell which checks execute those operations, so all checks get the caveats.
/// `--json` uses the original rows, which list only the limits observed during a search.
fn with_missed_orders(rows: &[ModelRow], limits: &[String]) -> Vec<ModelRow> {
    let mut rows = rows.to_vec();
    for row in rows.iter_mut().filter(|row| row.found.is_none()) {
        for limit in limits {
            row.bounds.insert(limit.clone(), row.searched.count());
        }
    }
    rows
}

/// Whether the source at this path declares a thread-local.
fn has_thread_local(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .any(|entry| has_thread_local(&entry.path())),
        Err(_) => fs::read_to_string(path).is_ok_and(|text| text.contains("thread_local!")),
    }
}

/// The differences between this run and the file of expected execution counts.
struct Compared {
    /// Checks that have a stored count but no longer exist. Empty unless all checks ran.
    gone: Vec<String>,
    /// Checks that passed but have no stored count yet.
    new: Vec<String>,
    /// A note for the user, if any count differs from the count stored by another Biglock release.
    note: Option<String>,
}

/// Compares the execution counts with the file `golden`, and fails the rows that differ. With
/// `bless`, updates the file first.
fn compare(
    rows: &mut [ModelRow],
    golden: &Path,
    bless: bool,
    all_ran: bool,
) -> Result<Compared, String> {
    let mut kept = Counts::parse(&fs::read_to_string(golden).unwrap_or_default());
    if bless {
        kept.bless(rows, all_ran);
        fs::write(golden, kept.print()).map_err(|e| format!("{}: {e}", golden.display()))?;
    }
    let new = kept.new_names(rows);
    kept.compare(rows);
    let gone = if all_ran {
        kept.missing(rows)
    } else {
        Vec::new()
    };
    let note = kept.note(rows);
    Ok(Compared { gone, new, note })
}

/// Returns the `LIMITS` text. If any check ran the finer search, appends a description of that
/// search and its execution budget.
fn limits(outcomes: &[Outcome]) -> String {
    let budgets = BTreeSet::from_iter(outcomes.iter().flat_map(|it| it.places.finer_budget));
    let budget = match (budgets.first(), budgets.last()) {
        (Some(&min), Some(&max)) if min < max => {
            format!("{} to {}", thousands(min), thousands(max))
        }
        (Some(&only), _) => thousands(only),
        (None, _) => return LIMITS.into(),
    };
    format!(
        "{LIMITS}\n\
         Beyond that, a finer search samples late wake-ups, and context switches after an unlock \
         and before a `KvStore` read. Its budget is {budget} executions."
    )
}

fn print(rows: &[ModelRow], caveat: &str, limits: &str, show: bool) {
    let passed: Vec<ModelRow> = rows.iter().filter(|row| row.passed()).cloned().collect();
    print_diagrams(&passed, show);
    println!("{}", model_table(rows));
    let (broken, whole): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.found.is_some());
    for line in summary::of_threads(&whole, "check", caveat, ", no bound") {
        layout::print(&line);
    }
    if !broken.is_empty() {
        let failures = many(broken.len() as u64, "expected failure");
        println!("{failures} found.");
    }
    layout::print(limits);
    for note in notes::of_this_process() {
        layout::print(&note);
    }
}

/// Describes this invocation for the HTML report, using its arguments but not the binary's path.
fn command() -> String {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if words.is_empty() {
        "the checks".into()
    } else {
        format!("the checks, {}", words.join(" "))
    }
}
