//! Translates retired commands and flags into those that replace them, so that old scripts work.

use std::ffi::OsString;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use biglock_simulator::lab::{RETIRED, Test};
use biglock_verify_report::options::Options;
use biglock_verify_report::report::layout;
use clap::{Args, Parser, value_parser};

use super::task::{Task, parse_programs, parse_seeds};

/// Flags of earlier releases that are subcommands now.
#[derive(Debug, Args)]
pub(super) struct FormerFlags {
    #[arg(long, hide = true)]
    bugs: bool,
    #[arg(long, hide = true)]
    also: bool,
    #[arg(long = "ledger", hide = true)]
    pub(super) by_rule: bool,
    #[arg(long, hide = true, value_name = "FILE", num_args = 1..)]
    trace: Vec<PathBuf>,
    #[arg(long, hide = true, value_name = "N", value_parser = parse_programs)]
    differential: Option<u64>,
    #[arg(long, hide = true, value_name = "S")]
    seed: Option<u64>,
    #[arg(long, hide = true, value_name = "FROM-TO", value_parser = parse_seeds)]
    seeds: Option<RangeInclusive<u64>>,
}

impl FormerFlags {
    /// Counts how many of the mutually exclusive task flags were given.
    fn task_count(&self) -> usize {
        let given = [
            self.bugs,
            !self.trace.is_empty(),
            self.differential.is_some(),
            self.seeds.is_some(),
        ];
        given.into_iter().filter(|given| *given).count()
    }

    /// Whether any flag was given that selects a task (such as `--bugs`) or modifies a task (such
    /// as `--also`).
    pub(super) fn has_task_flag(&self) -> bool {
        self.task_count() > 0 || self.also || self.seed.is_some()
    }

    /// Returns the task that the flags select, if any. `has_size` is true if `--all` or `--deep`
    /// was given.
    ///
    /// # Errors
    /// If the flags contradict each other.
    pub(super) fn task(self, has_size: bool) -> Result<Option<Task>, &'static str> {
        if self.task_count() > 1 {
            return Err(
                "--bugs, --trace, --differential and --seeds are mutually exclusive: use only one",
            );
        }
        if self.also && !self.bugs {
            return Err("--also works only with planted bugs: `cargo verify bugs --also`");
        }
        if self.seed.is_some() && self.differential.is_none() {
            return Err(
                "--seed works only with `cargo verify audit --programs N`; for a range of seeds, \
                 use `cargo verify labs --seeds FROM-TO`",
            );
        }
        if (has_size || self.by_rule) && self.task_count() > 0 {
            return Err(
                "--all, --deep and --ledger work only with models and explorations: remove them",
            );
        }
        let seed = self.seed;
        Ok(match (self.seeds, self.differential) {
            (Some(seeds), _) => Some(Task::Labs(seeds)),
            (_, Some(programs)) => Some(Task::Compare { programs, seed }),
            _ if self.bugs => Some(Task::bugs(self.also, None)),
            _ if !self.trace.is_empty() => Some(Task::Trace(self.trace)),
            _ => None,
        })
    }
}

/// The command that runs in place of a retired one.
#[derive(Debug)]
pub(super) struct Replacement {
    /// The arguments to pass to Cargo.
    pub(super) words: Vec<OsString>,
    why: &'static str,
}

impl Replacement {
    /// Returns a note that tells the user what was retired and which command runs instead.
    pub(super) fn note(&self) -> String {
        let words = self.words.iter().map(|word| word.to_string_lossy());
        let words: Vec<_> = words.collect();
        format!("note: {}. Running `cargo {}`.", self.why, words.join(" "))
    }
}

/// Translates a retired command into its replacement, or returns `None` for any other command.
/// `words` holds Cargo's arguments, starting with `verify`.
///
/// # Errors
/// If the arguments are invalid for the retired command.
pub(super) fn replacement(words: &[OsString]) -> Result<Option<Replacement>, clap::Error> {
    Ok(match words.get(1).and_then(|word| word.to_str()) {
        Some("schedules") => Some(Schedules::try_parse_from(&words[1..])?.replacement()),
        Some("schedules-cases") => Some(cases(&words[2..])),
        _ if words.iter().any(|word| word == "--measure") => Some(measure(words)),
        _ => None,
    })
}

/// Retired: simulates random clusters with `cargo verify labs` instead.
#[derive(Debug, Parser)]
#[command(name = "cargo schedules", bin_name = "cargo schedules")]
struct Schedules {
    /// The number of seeds.
    #[arg(long, value_name = "N", default_value_t = 1000)]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    runs: u32,
    /// Selects the range of seeds.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// No effect: each seed chooses the size of its cluster.
    #[arg(long, value_name = "N", value_delimiter = ',')]
    #[arg(value_parser = value_parser!(u64).range(1..=9))]
    nodes: Vec<u64>,
    /// No effect: each seed chooses the order of events.
    #[arg(long, value_delimiter = ',', value_parser = ["random", "pct"])]
    scheduler: Vec<String>,
    /// Write the result to this file, as a JSON array.
    #[arg(long, value_name = "PATH")]
    json: Option<PathBuf>,
}

impl Schedules {
    fn replacement(self) -> Replacement {
        // Give each `--seed` its own block of `runs` seeds: with 10 runs, `--seed 2` means seeds 11
        // to 20. The modulo keeps the multiplication from overflowing.
        let runs = u64::from(self.runs);
        let skipped = self.seed.wrapping_sub(1) % (1 << 32) * runs;
        let (from, to) = (skipped + 1, skipped + runs);
        let line = format!("verify labs swarm::any_faults --exact --seeds {from}-{to}");
        let mut words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        if let Some(file) = self.json {
            words.extend(["--json".into(), file.into()]);
        }
        let why = "`cargo schedules` is retired, and --nodes and --scheduler have no effect";
        Replacement { words, why }
    }
}

/// Translates `cargo schedules-cases` into `cargo cases` (nextest), restricted to the `seeds-*`
/// tests. Filters for the old test names are replaced, and other arguments are passed on.
fn cases(arguments: &[OsString]) -> Replacement {
    let mut words = Vec::from(["cases", "-E", "test(/^seeds-/)"].map(OsString::from));
    words.extend(arguments.iter().map(|word| match word.to_str() {
        Some(filter) if names_a_former_case(filter) => "seeds-".into(),
        _ => word.clone(),
    }));
    let why = "`cargo schedules-cases` is retired";
    Replacement { words, why }
}

/// Whether `word` is a filter for the old test names, such as `schedules-5-pct-seed-1`, rather than
/// an option or a plain number.
fn names_a_former_case(word: &str) -> bool {
    let is_name = |part: &str| ["schedules", "random", "pct", "seed"].contains(&part);
    let is_known = |part: &str| is_name(part) || part.bytes().all(|byte| byte.is_ascii_digit());
    !word.starts_with('-') && word.split('-').any(is_name) && word.split('-').all(is_known)
}

/// Replaces the retired `--measure` with `--also`, which likewise runs every check that finds a
/// bug. If `--bless` was given, only removes `--measure`, because `--bless` conflicts with
/// `--also`.
fn measure(given: &[OsString]) -> Replacement {
    let mut words = given.to_vec();
    words.retain(|word| word != "--measure");
    if !words.iter().any(|word| word == "--bless") {
        words.push("--also".into());
    }
    let why = "--measure is retired: how hard a bug is to find is no longer measured";
    Replacement { words, why }
}

/// Whether the filter matches a retired test that `test` has replaced. If so, prints a note.
pub(super) fn replaces_selected(options: &Options, test: &Test) -> bool {
    let mut replaced = RETIRED.iter().filter(|(_, now)| *now == test.name);
    let selected = replaced.find(|(former, _)| options.want(former));
    if let Some((former, now)) = selected {
        let note = format!("note: {former} is retired. Running {now}.");
        eprintln!("{}", layout::wrap(&note));
    }
    selected.is_some()
}

#[cfg(test)]
mod tests {
    use biglock_simulator::lab;

    use super::*;

    fn replace(line: &str) -> Result<Option<Replacement>, clap::Error> {
        let words = ["verify"].into_iter().chain(line.split_whitespace());
        replacement(&words.map(OsString::from).collect::<Vec<_>>())
    }

    fn assert_runs(retired: &str, now: &str) {
        let note = replace(retired).unwrap().expect(retired).note();
        assert!(note.ends_with(&format!("`cargo {now}`.")), "{note}");
    }

    #[test]
    fn schedules_become_seeds_of_a_swarm_test() {
        assert!(lab::find("swarm::any_faults").is_some());
        for (arguments, seeds) in [
            ("", "1-1000"),
            ("--runs 10 --seed 2 --nodes 5,7 --scheduler pct", "11-20"),
            ("--runs=1 --json rows.json", "1-1 --json rows.json"),
            ("--seed 0 --runs 1", "4294967296-4294967296"),
            (
                "--seed 0 --runs 4294967295",
                "18446744065119617026-18446744069414584320",
            ),
        ] {
            let now = format!("verify labs swarm::any_faults --exact --seeds {seeds}");
            assert_runs(&format!("schedules {arguments}"), &now);
        }
        for wrong in ["--runs 0", "--nodes 10", "--scheduler fair", "--seeds 1"] {
            replace(&format!("schedules {wrong}")).unwrap_err();
        }
    }

    #[test]
    fn schedules_cases_is_translated_to_the_seed_tests() {
        for (arguments, now) in [
            ("--run-ignored all -j 2", "--run-ignored all -j 2"),
            ("--partition hash:1/4", "--partition hash:1/4"),
            ("schedules-5-pct-seed-1 random", "seeds- seeds-"),
        ] {
            let now = format!("cases -E test(/^seeds-/) {now}");
            assert_runs(&format!("schedules-cases {arguments}"), &now);
        }
    }

    #[test]
    fn measuring_runs_all_checks_of_a_bug() {
        assert_runs(
            "--bugs --measure K2 --exact",
            "verify --bugs K2 --exact --also",
        );
        assert_runs("bugs --measure", "verify bugs --also");
        assert_runs("--bugs --measure --bless", "verify --bugs --bless");
    }

    #[test]
    fn the_name_of_a_retired_test_finds_its_replacement() {
        for (former, now) in RETIRED {
            assert_eq!(lab::find(former).map(|test| test.name), Some(*now));
        }
    }

    #[test]
    fn current_commands_are_not_translated() {
        for line in ["", "votes --show", "bugs --also", "labs schedules"] {
            assert!(replace(line).unwrap().is_none(), "{line}");
        }
    }
}
