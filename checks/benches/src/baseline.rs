//! The choice of a baseline among pool sizes, and the ratios to it.
//!
//! One pool is the baseline of all rounds. The best pool of each round would be the best of several noisy samples,
//! which is better than any pool really is.

/// Which of two values is the better one.
#[derive(Debug, Clone, Copy)]
pub enum Better {
    /// As for a throughput.
    Higher,
    /// As for a latency.
    Lower,
}

/// The values of one pool, for each round.
#[derive(Debug)]
pub struct Baseline(Vec<f64>);

impl Baseline {
    /// Chooses the pool with the best median.
    pub fn best(pools: impl IntoIterator<Item = Vec<f64>>, better: Better) -> Self {
        let pools = pools.into_iter().map(Self);
        let by_median = |one: &Self, other: &Self| one.median().total_cmp(&other.median());
        let best = match better {
            Better::Higher => pools.max_by(by_median),
            Better::Lower => pools.min_by(by_median),
        };
        best.unwrap()
    }

    /// Returns the median of the rounds.
    pub fn median(&self) -> f64 {
        median(self.0.clone())
    }

    /// Divides each value by that of the baseline in the same round.
    pub fn ratios(&self, rounds: &[f64]) -> Vec<f64> {
        rounds.iter().zip(&self.0).map(|(own, baseline)| own / baseline).collect()
    }
}

/// Returns the upper median.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
