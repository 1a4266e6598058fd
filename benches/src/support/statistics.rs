//! Computes means and quantiles, and the ratio between two series of alternating measurements.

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

/// The value that 99 % of the samples do not exceed. `None` of fewer than 100 samples, which
/// cannot show one case in a hundred.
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

/// The factor by which the two ratios of [`Turns`] may differ.
const MAX_DISAGREEMENT: f64 = 1.25;

/// The ratios of fewer turns than this differ by chance.
const MIN_TURNS: usize = 20;

/// The medians of a measurement and of its reference, such as a lower bound. A turn is one sample
/// of each, taken one after the other, so that a slowdown of the machine affects both.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Turns {
    /// The number of turns.
    pub count: usize,
    /// The median of the measurement.
    pub measured: f64,
    /// The median of the reference.
    pub reference: f64,
    /// The median of the ratios within each turn.
    pub median_ratio: f64,
}

impl Turns {
    /// Of pairs of a sample and its reference. `None` without any.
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

    /// The same of two lists of times.
    pub fn of_times(measured: &[u64], reference: &[u64]) -> Option<Turns> {
        let turns = measured.iter().zip(reference);
        Turns::of(turns.map(|(&measured, &reference)| (measured as f64, reference as f64)))
    }

    /// The ratio of the two medians.
    pub fn ratio(&self) -> f64 {
        self.measured / self.reference
    }

    /// Whether the two ratios differ so much that other work must have disturbed the turns.
    pub fn disagree(&self) -> bool {
        let factor = self.ratio() / self.median_ratio;
        self.count >= MIN_TURNS && factor.max(factor.recip()) > MAX_DISAGREEMENT
    }
}
