//! The losses of the members that have recently left or died. Merging is idempotent, and its order does not matter.

use std::cmp::Reverse;

use super::{LossMetric, MemberLoss};
use crate::telemetry::incidents::RETENTION;

/// The number of processes that are kept for each metric. Those with the most losses stay.
const MAX_PROCESSES: usize = 16;

/// A host name and a port.
const MAX_ADDRESS_BYTES: usize = 260;

/// One entry for each metric and process.
#[derive(Debug, Default)]
pub(crate) struct Departed(Vec<MemberLoss>);

impl Departed {
    pub(super) fn merge(&mut self, mut losses: Vec<MemberLoss>, now: u64) {
        losses.append(&mut self.0);
        losses.retain(|loss| loss.at.abs_diff(now) < RETENTION && loss.address.len() <= MAX_ADDRESS_BYTES);
        for metric in LossMetric::ALL {
            let mut of_metric: Vec<_> = losses.extract_if(.., |loss| loss.metric == metric.name()).collect();
            of_metric.sort_by_key(|loss| (loss.run, Reverse((loss.count, loss.at))));
            of_metric.dedup_by_key(|loss| loss.run);
            of_metric.sort_by_key(|loss| Reverse(loss.count));
            self.0.extend(of_metric.into_iter().take(MAX_PROCESSES));
        }
    }

    pub(super) fn total(&self, metric: LossMetric) -> u64 {
        self.0.iter().filter(|loss| loss.metric == metric.name()).map(|loss| loss.count).fold(0, u64::saturating_add)
    }

    pub(super) fn to_vec(&self) -> Vec<MemberLoss> {
        self.0.clone()
    }
}
