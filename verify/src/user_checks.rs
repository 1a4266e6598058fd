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
            command,
            filter: options.filter.clone(),
            exact: options.exact,
            others: checks.len() - rows.len(),
            gone: gone.clone(),
            golden: golden.display().to_string(),
            caveat,
            ..Scope::default()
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
        if SOURCES
            .iter()
            .any(|folder| has_thread_local(Path::new(folder)))
        {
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
