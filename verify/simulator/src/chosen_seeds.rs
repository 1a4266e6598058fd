//! Reads the seeds to simulate from the environment variables `BIGLOCK_SEED` and `BIGLOCK_SEEDS`.

use std::env;
use std::ops::RangeInclusive;

/// The seeds that `BIGLOCK_SEED` or `BIGLOCK_SEEDS` asks for, or else the `default` ones.
pub(crate) fn chosen_seeds(default: RangeInclusive<u64>) -> RangeInclusive<u64> {
    if let Ok(text) = env::var("BIGLOCK_SEED") {
        let seed = text.parse();
        let seed = seed.unwrap_or_else(|_| panic!("BIGLOCK_SEED must be a number, not {text:?}"));
        return seed..=seed;
    }
    env::var("BIGLOCK_SEEDS").map_or(default, |text| {
        parse(&text).unwrap_or_else(|| {
            panic!("BIGLOCK_SEEDS must be a number or a range such as 101-200, not {text:?}")
        })
    })
}

/// Whether the environment overrides the default seeds.
#[cfg(feature = "lab")]
pub(crate) fn are_seeds_chosen() -> bool {
    env::var("BIGLOCK_SEED").is_ok() || env::var("BIGLOCK_SEEDS").is_ok()
}

/// Parses a range such as `101-200`, or a count such as `100`, which means seeds 1 to 100.
fn parse(text: &str) -> Option<RangeInclusive<u64>> {
    let Some((first, last)) = text.split_once('-') else {
        return Some(1..=text.parse().ok()?);
    };
    let seeds = first.parse().ok()?..=last.parse().ok()?;
    (!seeds.is_empty()).then_some(seeds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_parse_as_a_range_or_a_count() {
        assert_eq!(parse("100"), Some(1..=100));
        assert_eq!(parse("101-200"), Some(101..=200));
        for wrong in ["", "-", "1-", "-3", "a", "9-8"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
