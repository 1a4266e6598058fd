//! Computes means and quantiles, and the ratio between two series of alternating measurements.

/// The quantile `part` (from 0 to 1) of the samples, or `None` if there are no samples.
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

/// The 99th percentile, or `None` if there are fewer than 100 samples, too few to estimate it.
pub fn p99(samples: &[u64]) -> Option<f64> {
    quantile(samples, 0.99).filter(|_| samples.len() >= 100)
}

/// The percentage of the samples that exceed `limit`. `None` without samples.
pub fn percent_above(samples: &[u64], limit: u64) -> Option<f64> {
    let above = samples.iter().filter(|&&sample| sample > limit).count();
    (!samples.is_empty()).then(|| 100.0 * above as f64 / samples.len() as f64)
}

/// The mean. `None` without samples.
pub fn mean(samples: &[u64]) -> Option<f64> {
    (!samples.is_empty()).then(|| samples.iter().sum::<u64>() as f64 / samples.len() as f64)
}

/// [`Turns`] computes both a ratio of medians and a median of ratios. If they differ by more than
/// this factor, the machine was probably too busy for a reliable result.
const MAX_DISAGREEMENT: f64 = 1.25;

/// `Turns::disagree` needs at least this many sample pairs to detect a busy machine. With fewer
/// pairs, the ratio of medians and the median of ratios can differ by chance.
const MIN_TURNS: usize = 20;

/// Compares a series of measurements with a reference series, such as a lower bound.
///
/// The samples come in pairs, called *turns*. The two samples of a pair are taken back to back, so
/// that a slowdown of the machine affects both.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Turns {
    /// The number of sample pairs.
    pub count: usize,
    /// The median of the measurement.
    pub measured: f64,
    /// The median of the reference.
    pub reference: f64,
    /// The median of `measured / reference` over the individual pairs.
    pub median_ratio: f64,
}

impl Turns {
    /// Summarises `(measured, reference)` pairs. Returns `None` if there are no pairs.
    pub fn of(turns: impl IntoIterator<Item = (f64, f64)>) -> Option<Turns> {
        let turns: Vec<(f64, f64)> = turns.into_iter().collect();
        let median = |value: fn(&(f64, f64)) -> f64| {
            let mut values: Vec<f64> = turns.iter().map(value).collect();
            values.sort_by(f64::total_cmp);
            values.get(values.len() / 2).copied()
        };
        Some(Turns {
            count: turns.len(),
            measured: median(|(measured, _)| *measured)?,
            reference: median(|(_, reference)| *reference)?,
            median_ratio: median(|(measured, reference)| measured / reference)?,
        })
    }

    /// Pairs two lists of times by index and summarises them. Returns `None` if either is empty.
    pub fn of_times(measured: &[u64], reference: &[u64]) -> Option<Turns> {
        let turns = measured.iter().zip(reference);
        Turns::of(turns.map(|(&measured, &reference)| (measured as f64, reference as f64)))
    }

    /// The ratio of the two medians.
    pub fn ratio(&self) -> f64 {
        self.measured / self.reference
    }

    /// Whether the ratio of the medians and the median of the ratios differ so much that other load
    /// on the machine must have disturbed the measurement.
    pub fn disagree(&self) -> bool {
        let factor = self.ratio() / self.median_ratio;
        self.count >= MIN_TURNS && factor.max(factor.recip()) > MAX_DISAGREEMENT
    }
}
