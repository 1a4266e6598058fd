//! Runs each model, each exploration and each range of seeds as a separate test, so that
//! `cargo nextest` can distribute them over several machines.
//!
//! Run them with `cargo cases`, which builds with `--cfg biglock_loom`. Without that flag, the list
//! of tests is empty. Each test runs `biglock-verify`, the binary behind `cargo verify`.

use std::io;
use std::process::{Command, Output};

use libtest_mimic::{Arguments, Failed, Trial};

/// The number of simulator seeds per test.
const SEEDS: u64 = 25;
const LAST_SEED: u64 = 1000;
/// The last seed that runs by default.
const ORDINARY_SEEDS: u64 = 100;

/// The lab tests that simulate gigabytes or hundreds of clusters for each seed, by the start of
/// their names. They run only with the first seed of each range.
const LARGE_TABLES: [&str; 2] = ["slow_leader::", "swarm::goals_are_reached"];

fn main() -> io::Result<()> {
    let args = Arguments::from_args();
    let cases = if cfg!(biglock_loom) {
        [models()?, drawings(), seeds()?].concat()
    } else {
        Vec::new()
    };
    let trials = cases.into_iter().map(Case::trial).collect();
    libtest_mimic::run(&args, trials).exit();
}

/// A test that runs `biglock-verify` once for each list of arguments.
#[derive(Clone)]
struct Case {
    name: String,
    runs: Vec<Vec<String>>,
    /// Whether it runs only with `--run-ignored`.
    ignored: bool,
}

impl Case {
    fn new(name: &str, args: &[&str], ignored: bool) -> Case {
        Case {
            name: name.into(),
            runs: vec![args.iter().map(|arg| arg.to_string()).collect()],
            ignored,
        }
    }

    fn trial(self) -> Trial {
        let (name, ignored) = (self.name.clone(), self.ignored);
        Trial::test(name, move || self.check()).with_ignored_flag(ignored)
    }

    /// Runs the case in a separate process, because a model that fails leaves its threads behind.
    fn check(&self) -> Result<(), Failed> {
        for args in &self.runs {
            let output = program().args(args).output()?;
            if !output.status.success() {
                return Err(Failed::from(text(&output)));
            }
        }
        Ok(())
    }
}

fn program() -> Command {
    Command::new(env!("CARGO_BIN_EXE_biglock-verify"))
}

fn text(output: &Output) -> String {
    let (out, err) = (&output.stdout, &output.stderr);
    String::from_utf8_lossy(out).into_owned() + &String::from_utf8_lossy(err)
}

/// Tests `--draw`, which shows a correct execution that reaches a goal such as "a split vote". One
/// case draws a thread model, and the other an explicit-state exploration.
fn drawings() -> Vec<Case> {
    let drawn = [
        ("votes-5", "a leader"),
        ("orders-elections-of-2", "a split vote"),
    ];
    let case = |(name, goal): (&str, &str)| {
        let args = [name, "--exact", "--draw", goal];
        Case::new(&format!("draw-{name}"), &args, false)
    };
    drawn.map(case).into()
}

/// Returns one case for each check that `--list --deep` prints. The larger checks, which need
/// `--deep`, are marked as ignored.
fn models() -> io::Result<Vec<Case>> {
    let all = names(&["--list", "--deep"])?;
    let ordinary = names(&["--list"])?;
    let case = |name: &String| {
        let deep = !ordinary.contains(name);
        let mut args = vec![name, "--exact", "--jobs", "1"];
        args.extend(deep.then_some("--deep"));
        Case::new(name, &args, deep)
    };
    Ok(all.iter().map(case).collect())
}

/// Runs `biglock-verify` with `args`, and returns the first word of each line of its output.
fn names(args: &[&str]) -> io::Result<Vec<String>> {
    let list = program().args(args).output()?;
    assert!(
        list.status.success(),
        "the models can't be listed: {}",
        text(&list)
    );
    let list = String::from_utf8_lossy(&list.stdout);
    let names = list.lines().filter_map(|line| line.split(' ').next());
    Ok(names.map(String::from).collect())
}

/// Returns one case per range of seeds, which runs the simulator's lab suite with those seeds.
fn seeds() -> io::Result<Vec<Case>> {
    let tests = names(&["labs", "--list"])?;
    for table in LARGE_TABLES {
        let exists = tests.iter().any(|test| test.starts_with(table));
        assert!(exists, "no lab test begins with {table}");
    }
    let case = |from: u64| {
        let to = from + SEEDS - 1;
        let run = |test: &String| {
            let is_large = LARGE_TABLES.iter().any(|table| test.starts_with(table));
            let seeds = format!("{from}-{}", if is_large { from } else { to });
            let args = ["labs", test, "--exact", "--seeds", &seeds, "--jobs", "1"];
            args.map(String::from).into()
        };
        Case {
            name: format!("seeds-{from}-{to}"),
            runs: tests.iter().map(run).collect(),
            ignored: to > ORDINARY_SEEDS,
        }
    };
    Ok((1..=LAST_SEED).step_by(SEEDS as usize).map(case).collect())
}
