//! Parses the arguments of `cargo verify` into a task.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use super::options::{Options, at_once};
use super::worker_arguments::{self, range};
use crate::explore::laws::GOALS;

/// Checks the source of Biglock that ships: every interleaving of each model's threads, and every
/// order of the messages between several nodes, within bounds.
///
/// Without NAME it runs the default set, with NAME also the larger checks whose name contains it.
#[derive(Debug, Parser)]
#[command(
    name = "cargo verify",
    bin_name = "cargo verify",
    args_conflicts_with_subcommands = false,
    max_term_width = 80,
    after_long_help = goals()
)]
pub struct Arguments {
    /// Run every check whose name contains this, the larger ones included.
    name: Option<String>,
    /// Also run the larger models and explorations: about 18 minutes of processor time.
    #[arg(long)]
    all: bool,
    /// Also run the searches whose names end in `-deep`: a night.
    #[arg(long)]
    deep: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    pub(super) search: SearchFlags,
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    former: Former,
    #[command(flatten)]
    pub(super) worker: worker_arguments::Arguments,
}

/// The goals of the explorations, for the help. Those of the models are too many.
fn goals() -> String {
    let goals = GOALS.join("; ");
    format!("Goals for --draw in the orders of messages (without GOAL, it lists all):\n  {goals}")
}

/// Options of every task.
#[derive(Debug, Args)]
struct Output {
    /// Match the whole name, not a part of it.
    #[arg(long, global = true)]
    exact: bool,
    /// List the names, those of the larger checks included, and run nothing.
    #[arg(long, global = true)]
    list: bool,
    /// Print the diagram of every failure, the expected ones included.
    #[arg(long, global = true)]
    show: bool,
    /// Draw an execution that reaches this goal, for example "a split vote". Without GOAL, list the
    /// goals of each check.
    #[arg(long, global = true, value_name = "GOAL", num_args = 0..=1, default_missing_value = "")]
    draw: Option<String>,
    /// Write one row for each check to this file, as a JSON array.
    #[arg(long, global = true, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write an HTML page with tables and diagrams to DIR/index.html.
    #[arg(long, global = true, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Run at most N checks at a time. Default: the number of cores.
    #[arg(long, global = true, value_name = "N", value_parser = at_once)]
    jobs: Option<usize>,
    /// Save the counts of this run as the expected ones; with `bugs`, the course's diagrams.
    #[arg(long, global = true, hide_short_help = true)]
    bless: bool,
}

/// Options of the tasks that run models and explorations.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct SearchFlags {
    /// Print a row for each check, not for each topic.
    #[arg(long, global = true)]
    pub(super) full: bool,
    /// List each critical section and wait of the shipped source with the models that reach it.
    #[arg(long)]
    pub(super) coverage: bool,
    /// Run the cheapest checks first, and stop at the first failure.
    #[arg(long, global = true)]
    pub(super) fail_fast: bool,
    /// Give each execution new stacks: slower, with the same result.
    #[arg(long, global = true, hide = true)]
    pub(super) fresh_stacks: bool,
}

impl SearchFlags {
    /// Rejects flags that the task would ignore.
    fn check(self, task: &Task, options: &Options) -> Result<(), String> {
        let runs = !options.list && options.draw.is_none();
        let searches = runs && matches!(task, Task::Search { .. } | Task::Audit);
        let has_models =
            matches!(task, Task::Search { selection, .. } if selection.has_all_topics());
        let (flag, needs) = match self {
            SearchFlags { coverage: true, .. } if !(runs && has_models) => ("--coverage", "models"),
            SearchFlags { full: true, .. } if !searches => ("--full", "searches"),
            SearchFlags {
                fail_fast: true, ..
            } if !searches => ("--fail-fast", "searches"),
            _ => return Ok(()),
        };
        Err(format!("{flag} works only in a run of {needs}: remove it"))
    }
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the programs of the lectures, and measure whether each is wrong, wasteful or good.
    Course {
        /// Run only the lessons whose name contains this.
        name: Option<String>,
        #[arg(long, hide = true)]
        deep: bool,
        #[arg(long, hide = true)]
        ledger: bool,
    },
    /// Explore every order of the messages between several nodes.
    Orders {
        /// Run only the explorations whose name contains this.
        name: Option<String>,
        /// Also run the explorations that take a night.
        #[arg(long)]
        deep: bool,
        #[arg(long, hide = true)]
        ledger: bool,
    },
    /// Plant known bugs in a copy of the source, and fail if a check misses one.
    Bugs {
        /// Plant only the bugs whose id or title contains this.
        name: Option<String>,
        /// Also run the other checks that the page of each bug names.
        #[arg(long)]
        also: bool,
        /// Plant only the bugs that a change since this commit concerns: a change of their page, of
        /// the file to which their diff applies, or of their check. Uncommitted files count.
        #[arg(long, value_name = "REV")]
        changed: Option<String>,
        /// Plant nothing: write the pictures in the pages again, from their saved data.
        #[arg(long, conflicts_with_all = ["also", "changed"])]
        redraw: bool,
    },
    /// Run the course's lab suite in the simulator.
    Labs {
        /// Run only the tests whose name contains this.
        name: Option<String>,
        /// The seeds: a range such as 1-25, or one number.
        #[arg(long, value_name = "FROM-TO", value_parser = range, default_value = "1-25")]
        seeds: RangeInclusive<u64>,
    },
    /// Check the traces of a real cluster, written by `biglock node --trace`.
    Trace {
        /// The trace files of all nodes.
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// Check the checkers, and list the checks for each rule of the lock and of the paper.
    Audit {
        /// Only compare loom with a brute-force search on N random programs.
        #[arg(long, value_name = "N", value_parser = programs)]
        programs: Option<u64>,
        /// The seed of these programs.
        #[arg(long, value_name = "S", requires = "programs")]
        seed: Option<u64>,
    },
}

/// Flags of earlier releases that are subcommands now.
#[derive(Debug, Args)]
struct Former {
    #[arg(long, hide = true)]
    bugs: bool,
    #[arg(long, hide = true)]
    also: bool,
    #[arg(long, hide = true)]
    ledger: bool,
    #[arg(long, hide = true, value_name = "FILE", num_args = 1..)]
    trace: Vec<PathBuf>,
    #[arg(long, hide = true, value_name = "N", value_parser = programs)]
    differential: Option<u64>,
    #[arg(long, hide = true, value_name = "S")]
    seed: Option<u64>,
    #[arg(long, hide = true, value_name = "FROM-TO", value_parser = range)]
    seeds: Option<RangeInclusive<u64>>,
}

/// Selects models and explorations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection {
    /// The default set.
    Default,
    /// All except the deep ones.
    All,
    /// All.
    Deep,
    /// The lessons of the course.
    Course,
    /// The explorations.
    Orders {
        /// Whether to include the deep ones.
        deep: bool,
    },
    /// The checks of the checkers.
    Checkers,
}

/// Options of a run of known bugs.
#[derive(Debug, PartialEq, Eq)]
pub struct BugFlags {
    /// Whether to run the other checks that their pages name, too.
    pub(super) also: bool,
    /// Selects the bugs that a change since this commit concerns.
    pub(super) changed: Option<String>,
}

/// What to do.
#[derive(Debug, PartialEq, Eq)]
pub enum Task {
    /// Run models and explorations.
    Search {
        /// Which ones.
        selection: Selection,
        /// Whether to print the results by rule, too.
        by_rule: bool,
    },
    /// Plant known bugs.
    Bugs {
        /// The options that apply besides the common ones.
        flags: BugFlags,
    },
    /// Write the pictures in the pages of known bugs again.
    Redraw,
    /// Run the lab suite with these seeds.
    Labs(RangeInclusive<u64>),
    /// Check traces.
    Trace(Vec<PathBuf>),
    /// Compare loom with the brute-force search on random programs.
    Compare {
        /// The number of programs.
        programs: u64,
        /// Their seed.
        seed: Option<u64>,
    },
    /// Check the checkers and list the rules.
    Audit,
}

impl Selection {
    /// Whether it includes the default set.
    pub(super) fn has_all_topics(self) -> bool {
        matches!(self, Selection::Default | Selection::All | Selection::Deep)
    }
}

impl Arguments {
    /// The task, and how to run and report it.
    ///
    /// # Errors
    /// If the arguments contradict each other.
    pub fn task(self) -> Result<(Task, Options), String> {
        let Former {
            bugs,
            also,
            ledger,
            trace,
            differential,
            seed,
            seeds,
        } = self.former;
        let deep = self.deep;
        let is_former = bugs || !trace.is_empty() || differential.is_some() || seeds.is_some();
        // `course` and `orders` were names of searches, so these two flags may precede them.
        let is_search = matches!(
            self.command,
            None | Some(Command::Course { .. } | Command::Orders { .. })
        );
        if self.command.is_some()
            && (is_former || also || seed.is_some() || self.all || self.name.is_some())
            || (deep || ledger) && !is_search
        {
            return Err(
                "put names and options after the subcommand, for example `cargo verify bugs K2 --exact`".into(),
            );
        }
        let one_of = [
            bugs,
            !trace.is_empty(),
            differential.is_some(),
            seeds.is_some(),
        ];
        if one_of.iter().filter(|given| **given).count() > 1 {
            return Err(
                "--bugs, --trace, --differential and --seeds exclude each other: use only one"
                    .into(),
            );
        }
        if also && !bugs {
            return Err("--also works only with known bugs: `cargo verify bugs --also`".into());
        }
        if seed.is_some() && differential.is_none() {
            return Err("--seed works only with `cargo verify audit --programs N`; for a range of seeds, use `cargo verify labs --seeds FROM-TO`".into());
        }
        if (self.all || deep || ledger) && one_of.contains(&true) {
            return Err(
                "--all, --deep and --ledger work only with models and explorations: remove them"
                    .into(),
            );
        }
        let (name, task) = match self.command {
            None => {
                let task = match (seeds, differential) {
                    (Some(seeds), _) => Task::Labs(seeds),
                    (_, Some(programs)) => Task::Compare { programs, seed },
                    _ if bugs => Task::bugs(also, None),
                    _ if !trace.is_empty() => Task::Trace(trace),
                    _ => Task::Search {
                        selection: match (deep, self.all) {
                            (true, _) => Selection::Deep,
                            (false, true) => Selection::All,
                            (false, false) => Selection::Default,
                        },
                        by_rule: ledger,
                    },
                };
                (self.name, task)
            }
            Some(Command::Course {
                name,
                // No lesson is deep.
                deep: _,
                ledger: by_rule,
            }) => {
                let selection = Selection::Course;
                let by_rule = by_rule || ledger;
                (name, Task::Search { selection, by_rule })
            }
            Some(Command::Orders {
                name,
                deep: all,
                ledger: by_rule,
            }) => {
                let selection = Selection::Orders { deep: deep || all };
                let by_rule = by_rule || ledger;
                (name, Task::Search { selection, by_rule })
            }
            Some(Command::Bugs {
                name, redraw: true, ..
            }) => (name, Task::Redraw),
            Some(Command::Bugs {
                name,
                also,
                changed,
                ..
            }) => (name, Task::bugs(also, changed)),
            Some(Command::Labs { name, seeds }) => (name, Task::Labs(seeds)),
            Some(Command::Trace { files }) => (None, Task::Trace(files)),
            Some(Command::Audit {
                programs: Some(programs),
                seed,
            }) => (None, Task::Compare { programs, seed }),
            Some(Command::Audit { .. }) => (None, Task::Audit),
        };
        let output = self.output;
        let options = Options {
            filter: name,
            exact: output.exact,
            list: output.list,
            show: output.show,
            draw: output.draw,
            json: output.json,
            report: output.report,
            bless: output.bless,
            jobs: output.jobs,
        };
        task.check(&options)?;
        self.search.check(&task, &options)?;
        Ok((task, options))
    }
}

impl Task {
    fn bugs(also: bool, changed: Option<String>) -> Task {
        let flags = BugFlags { also, changed };
        Task::Bugs { flags }
    }

    /// Rejects options that this task would ignore.
    fn check(&self, options: &Options) -> Result<(), String> {
        let Options {
            filter,
            exact,
            list,
            show,
            draw,
            json,
            report,
            bless,
            jobs,
        } = options;
        if *exact && filter.is_none() {
            return Err("--exact needs the whole name of a check".into());
        }
        let given = [
            ("--list", *list),
            ("--show", *show),
            ("--draw", draw.is_some()),
            ("--json", json.is_some()),
            ("--report", report.is_some()),
            ("--bless", *bless),
            ("--jobs", jobs.is_some()),
            ("a name", filter.is_some()),
            (
                "--ledger",
                matches!(self, Task::Search { by_rule: true, .. }),
            ),
        ];
        let (task, ignored): (&str, &[&str]) = match self {
            _ if *list => (
                "--list",
                &[
                    "--show", "--draw", "--json", "--report", "--bless", "--jobs", "--ledger",
                ],
            ),
            Task::Search { .. } if draw.is_some() => {
                ("--draw", &["--show", "--json", "--bless", "--ledger"])
            }
            Task::Search { .. } => return Ok(()),
            Task::Audit => ("the check of the checkers", &["--draw"]),
            Task::Bugs { flags } if flags.also => ("--also", &["--draw", "--bless"]),
            Task::Bugs { .. } => ("the search for known bugs", &["--draw"]),
            Task::Redraw => (
                "--redraw",
                &[
                    "--show", "--draw", "--json", "--report", "--bless", "--jobs",
                ],
            ),
            Task::Labs(_) => (
                "the lab suite",
                &["--show", "--draw", "--report", "--bless"],
            ),
            Task::Trace(_) => (
                "the check of traces",
                &[
                    "--list", "--show", "--draw", "--json", "--report", "--bless", "--jobs",
                    "a name",
                ],
            ),
            Task::Compare { .. } => (
                "the comparison of random programs",
                &[
                    "--list", "--show", "--draw", "--json", "--report", "--bless", "a name",
                ],
            ),
        };
        match given
            .iter()
            .find(|(name, given)| *given && ignored.contains(name))
        {
            Some((name, _)) => Err(format!("{task} does not support {name}: remove it")),
            None => Ok(()),
        }
    }
}

fn programs(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(0) => Err("the number of programs must be greater than 0, for example 10000".into()),
        Ok(programs) => Ok(programs),
        Err(_) => Err("expected a number of programs, for example 10000".into()),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn task(line: &str) -> Result<(Task, Options), String> {
        let words = ["cargo verify"].into_iter().chain(line.split_whitespace());
        Arguments::try_parse_from(words)
            .map_err(|e| e.to_string())?
            .task()
    }

    #[test]
    fn the_arguments_fit_together() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn every_former_flag_means_its_subcommand() {
        for (former, now) in [
            ("--bugs K2 --exact --show", "bugs K2 --exact --show"),
            ("--bugs --also", "bugs --also"),
            ("--seeds 1-3 kv", "labs kv --seeds 1-3"),
            ("--trace a b", "trace a b"),
            ("--differential 10 --seed 7", "audit --programs 10 --seed 7"),
            ("--json x course", "course --json x"),
            ("--deep course", "course"),
            ("course --deep", "course"),
            ("--ledger course", "course --ledger"),
            ("--deep orders", "orders --deep"),
            ("--deep --ledger orders", "orders --deep --ledger"),
        ] {
            let (old, new) = (task(former).unwrap(), task(now).unwrap());
            assert_eq!(old.0, new.0, "{former}");
            assert_eq!(format!("{:?}", old.1), format!("{:?}", new.1), "{former}");
        }
    }

    #[test]
    fn a_word_is_a_name_unless_it_is_a_subcommand() {
        let (search, options) = task("votes").unwrap();
        assert_eq!(
            search,
            Task::Search {
                selection: Selection::Default,
                by_rule: false
            }
        );
        assert_eq!(options.filter.as_deref(), Some("votes"));
        let (course, options) = task("course bank --show").unwrap();
        assert_eq!(
            course,
            Task::Search {
                selection: Selection::Course,
                by_rule: false
            }
        );
        assert_eq!(
            (options.filter.as_deref(), options.show),
            (Some("bank"), true)
        );
        assert_eq!(task("labs").unwrap().0, Task::Labs(1..=25));
    }

    #[test]
    fn changed_bugs_combine_with_a_name_and_a_list() {
        let (bugs, options) = task("bugs vote --changed HEAD~2 --list").unwrap();
        assert_eq!(bugs, Task::bugs(false, Some("HEAD~2".into())));
        assert!(options.list && options.filter.as_deref() == Some("vote"));
    }

    #[test]
    fn a_goal_to_draw_may_be_missing_and_then_the_goals_are_listed() {
        let goal = |line| task(line).unwrap().1.draw;
        assert_eq!(goal("votes --draw leader").as_deref(), Some("leader"));
        assert_eq!(goal("votes --draw").as_deref(), Some(""));
        assert_eq!(goal("course bank --draw --report x").as_deref(), Some(""));
        assert_eq!(goal("votes"), None);
    }

    #[test]
    fn the_replacement_of_a_retired_command_is_a_task() {
        let task = |line: &str| {
            let words: Vec<_> = line.split(' ').map(Into::into).collect();
            let replacement = crate::cli::retired::replacement(&words).unwrap().unwrap();
            Arguments::parse_from(replacement.words).task().unwrap().0
        };
        assert_eq!(
            task("verify schedules --runs 9 --json x"),
            Task::Labs(1..=9)
        );
        assert_eq!(task("verify --bugs --measure"), Task::bugs(true, None));
        let blessed = task("verify --bugs --measure --bless");
        assert_eq!(blessed, Task::bugs(false, None));
    }

    #[test]
    fn options_that_would_be_ignored_are_refused() {
        for line in [
            "--exact",
            "--list --show",
            "--list --ledger",
            "--also",
            "--seed 7",
            "--bugs --seeds 1-2",
            "--trace a --json x",
            "--differential 5 --report x",
            "--differential 0",
            "--seeds 3-1",
            "--deep --bugs",
            "--deep bugs",
            "--ledger labs",
            "votes bugs",
            "bugs --also --bless",
            "bugs --also --redraw",
            "bugs --redraw --show",
            "bugs --draw",
            "bugs --changed",
            "bugs --changed HEAD --redraw",
            "labs --changed HEAD",
            "labs --draw x",
            "votes --draw --json x",
            "votes --draw --list",
            "labs --bless",
            "--jobs 0",
            "--coverage --list",
            "--coverage course",
            "labs --full",
            "bugs --fail-fast",
        ] {
            assert!(task(line).is_err(), "{line}");
        }
    }
}
