//! The arguments and variables. `lecture.rs` gets the same arguments first, so they are those of
//! Rust's harness, which has rejected any other.

use std::env;
use std::num::NonZero;

use crate::list::{TESTS, Test};

/// The executions after which a model gets a bound: about six seconds of one core.
const BUDGET: usize = 10_000;

pub(crate) const BUDGET_VARIABLE: &str = "BIGLOCK_EXECUTIONS";

const ELECTION: &str = "lecture_election";

/// The tests of the other program.
const LECTURE: [&str; 4] = [
    ELECTION,
    "lecture::mpsc::behaves_like_std",
    "lecture::record::tests::judges_histories",
    "lecture::unseen::gets_advice",
];

pub(crate) struct Options {
    pub(crate) tests: Vec<&'static Test>,
    /// Whether the lecture's election is selected, so that the other program has just tested it.
    pub(crate) has_election: bool,
    pub(crate) only_lists: bool,
    pub(crate) threads: usize,
    pub(crate) budget: usize,
}

impl Options {
    pub(crate) fn read() -> Result<Options, String> {
        let (mut wanted, mut skipped) = (Vec::new(), Vec::new());
        let (mut only_lists, mut is_exact) = (false, false);
        let mut threads = env::var("RUST_TEST_THREADS").ok();
        let arguments = Vec::from_iter(env::args().skip(1));
        let mut words = arguments.iter().flat_map(|word| word.splitn(2, '='));
        while let Some(word) = words.next() {
            match word {
                "--list" | "--help" | "-h" => only_lists = true,
                "--exact" => is_exact = true,
                "--skip" => skipped.extend(words.next()),
                "--test-threads" => threads = words.next().map(String::from),
                "--color" | "--format" | "--logfile" => drop(words.next()),
                _ if word.starts_with('-') => {}
                _ => wanted.push(word),
            }
        }
        let is_selected = |name: &str| {
            let matches = |word: &&str| name == *word || !is_exact && name.contains(word);
            (wanted.is_empty() || wanted.iter().any(matches)) && !skipped.iter().any(matches)
        };
        let tests = Vec::from_iter(TESTS.iter().filter(|test| is_selected(test.name)));
        if tests.is_empty() && !LECTURE.into_iter().any(is_selected) {
            return Err(
                "no test matches that name. `cargo verify-small --list` lists all tests".into(),
            );
        }
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Ok(Options {
            tests,
            has_election: is_selected(ELECTION),
            only_lists,
            threads: number("the number of threads", threads, cores)?.min(cores),
            budget: number(BUDGET_VARIABLE, env::var(BUDGET_VARIABLE).ok(), BUDGET)?,
        })
    }
}

fn number(name: &str, text: Option<String>, default: usize) -> Result<usize, String> {
    let Some(text) = text else { return Ok(default) };
    let advice = |_| format!("{name} is {text:?}. Use a positive number, such as {default}");
    text.parse().map(NonZero::get).map_err(advice)
}
