//! Keeps the latencies of an arbitrarily long run in bounded memory, by reservoir sampling.
//!
//! Percentiles come from the samples that are kept. Count, minimum, mean and maximum stay exact,
//! because each sample that is not kept is added to [`Totals`].

use serde::{Deserialize, Serialize};

/// The maximum number of samples that are kept.
pub const CAPACITY: usize = 1_000_000;

/// The count, the sum and the extremes of some samples.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Totals {
    pub(crate) count: usize,
    pub(crate) sum: f64,
    pub(crate) min: Option<u64>,
    pub(crate) max: Option<u64>,
}

impl Totals {
    /// Returns these totals with `sample` added.
    pub(crate) fn with(self, sample: u64) -> Totals {
        Totals {
            count: self.count + 1,
            sum: self.sum + sample as f64,
            min: Some(self.min.map_or(sample, |min| min.min(sample))),
            max: self.max.max(Some(sample)),
        }
    }
}

/// Records a sample, so that every sample seen so far is equally likely to be in `kept`. Once
/// `kept` is full, either the new sample or the sample that it evicts is added to `omitted`.
pub fn record(kept: &mut Vec<u64>, omitted: &mut Totals, mut sample: u64) {
    if kept.len() < CAPACITY {
        return kept.push(sample);
    }
    if let Some(replaced) = kept.get_mut(fastrand::usize(..=CAPACITY + omitted.count)) {
        std::mem::swap(replaced, &mut sample);
    }
    *omitted = omitted.with(sample);
}
