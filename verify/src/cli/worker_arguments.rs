//! The arguments of a child process, and ranges of seeds.

use std::ops::RangeInclusive;

/// Arguments that only this program passes to itself.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Arguments {
    /// Run programs for the comparison of this name.
    #[arg(long = "worker", hide = true, value_name = "CHECK")]
    pub(super) programs: Option<String>,
    /// Run the search of this name.
    #[arg(long = "child", hide = true, value_name = "MODEL")]
    pub(super) search: Option<String>,
    /// Draw the first execution that reaches this goal.
    #[arg(long, hide = true, value_name = "GOAL", requires = "search")]
    pub(super) reaching: Option<String>,
    /// Run the simulated test of that name, with these seeds.
    #[arg(long, hide = true, value_parser = range, requires = "search")]
    pub(super) child_seeds: Option<RangeInclusive<u64>>,
    /// How many threads the search may use.
    #[arg(long, hide = true, value_name = "N", default_value_t = 1)]
    pub(super) threads: usize,
}

/// Parses `1-25` or `7`.
pub fn range(text: &str) -> Result<RangeInclusive<u64>, String> {
    let (from, to) = text.split_once('-').unwrap_or((text, text));
    match (from.parse(), to.parse()) {
        (Ok(from), Ok(to)) if from <= to => Ok(from..=to),
        (Ok(_), Ok(_)) => {
            Err("the first seed must not be greater than the last, for example 1-25".into())
        }
        _ => Err("expected a range of seeds, for example 1-25".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_a_range_or_one_alone() {
        assert_eq!(range("1-25"), Ok(1..=25));
        assert_eq!(range("7"), Ok(7..=7));
        for wrong in ["", "-", "1-", "-3", "a", "9-8"] {
            range(wrong).unwrap_err();
        }
    }
}
