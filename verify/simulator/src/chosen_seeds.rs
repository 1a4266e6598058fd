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

/// Parses a range such as `101-200`, or a count such as `100`, which means seeds 1 to 100.
fn parse(text: &str) -> Option<RangeInclusive<u64>> {
    let Some((first, last)) = text.split_once('-') else {
        return Some(1..=text.parse().ok()?);
    };
    let seeds = first.parse().ok()?..=last.parse().ok()?;
    (!seeds.is_empty()).then_some(seeds)
}
