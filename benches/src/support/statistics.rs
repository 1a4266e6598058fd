//! Mean, median and other quantiles of samples.

/// The value below which `part` of the samples lie, 0 to 1. `None` without samples.
pub fn quantile(samples: &[u64], part: f64) -> Option<f64> {
    let mut sorted = samples.to_vec();
    sorted.sort_unstable();
    let last = sorted.len().checked_sub(1)?;
    Some(sorted[(last as f64 * part).round() as usize] as f64)
}

/// The median. `None` without samples.
pub fn median(samples: &[u64]) -> Option<f64> {
    quantile(samples, 0.5)
}

/// The mean. `None` without samples.
pub fn mean(samples: &[u64]) -> Option<f64> {
    (!samples.is_empty()).then(|| samples.iter().sum::<u64>() as f64 / samples.len() as f64)
}
