//! Parses the command-line arguments of `cargo many`.

/// The text of `--help`.
pub const HELP: &str = "\
Runs each test whose name contains FILTER RUNS times, on all cores, until one fails.

  cargo many RUNS FILTER [OPTIONS OF CARGO TEST]

  cargo many 1000 re_election                    in any package
  cargo many 1000 re_election -p biglock-verify  in one package, which compiles faster
  cargo many 1000 elections --release            optimised

Run 7 of a test of the lab suite simulates the seed 7, unless BIGLOCK_SEED or BIGLOCK_SEEDS is set.
Exit status: 0 if all runs passed, 1 if one failed, 2 if nothing could run. Ctrl-C and Ctrl-\\ end
the runs, and print which tests were running.
";

/// What to run.
#[derive(Debug, PartialEq, Eq)]
pub struct Arguments {
    /// How often to run each test.
    pub runs: u64,
    /// Selects the tests whose names contain this string.
    pub filter: String,
    /// Options for `cargo test`.
    pub cargo: Vec<String>,
}

impl Arguments {
    /// Parses the command-line arguments of `cargo many`.
    ///
    /// # Errors
    /// If the number of runs or the test name filter is missing or invalid.
    pub fn parse(arguments: Vec<String>) -> Result<Arguments, String> {
        const USAGE: &str = "for example `cargo many 1000 re_election`";
        let mut arguments = arguments.into_iter();
        let runs = arguments.next().ok_or_else(|| {
            format!("the number of runs and the name of a test are missing, {USAGE}")
        })?;
        let runs = match runs.parse() {
            Ok(0) => return Err("with 0 runs, no test runs: write 1 or more".into()),
            Ok(runs) => runs,
            Err(_) => {
                return Err(format!(
                    "the number of runs comes first, and {runs:?} is not one: {USAGE}"
                ));
            }
        };
        let filter = arguments.next().ok_or_else(|| {
            format!(
                "the name of a test is missing, {USAGE}. `cargo test -- --list` lists all tests"
            )
        })?;
        if filter.starts_with('-') {
            return Err(format!(
                "the name of a test comes before {filter}: \
                 `cargo many {runs} re_election {filter} ...`"
            ));
        }
        let cargo: Vec<String> = arguments.collect();
        if let Some(other) = cargo.first().filter(|first| !first.starts_with('-')) {
            return Err(format!(
                "only one name is possible, and {other:?} is a second one: \
                 write a part that both have in common"
            ));
        }
        if cargo.iter().any(|option| option == "--") {
            return Err("options after `--` are not possible: the tests run one by one".into());
        }
        Ok(Arguments {
            runs,
            filter,
            cargo,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Arguments, String> {
        Arguments::parse(line.split_whitespace().map(String::from).collect())
    }

    #[test]
    fn invalid_arguments_are_rejected_with_a_hint() {
        for (line, part) in [
            ("", "are missing, for example `cargo many 1000"),
            ("re_election", "\"re_election\" is not one"),
            ("-5 re_election", "\"-5\" is not one"),
            ("99999999999999999999 re_election", "is not one"),
            ("0 re_election", "write 1 or more"),
            ("1000", "name of a test is missing"),
            ("1000 -p biglock", "comes before -p"),
            ("1000 one two", "\"two\" is a second one"),
            ("1000 one -- --nocapture", "after `--`"),
        ] {
            let why = parse(line).unwrap_err();
            assert!(why.contains(part), "{line}: {why}");
        }
    }
}
