//! Counts what becomes of the grains of a member that leaves gracefully.

use std::sync::{Mutex, OnceLock};

use fnv::FnvHashSet;
use gristmill_messages::ClusterIdentity;

use super::LossMetric;
use crate::runtime::sync::lock;

/// The numbers of grains by their outcome. A grain that is not `stored` may have several.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// A new owner has fetched their memory or their unsaved state.
    pub(crate) moved: usize,
    /// They have a stored state, and have ended with nothing to move or lose.
    pub(crate) stored: usize,
    /// They were stopped by force, or their parcel was not fetched in time.
    pub(crate) cut_off: usize,
    pub(crate) lost_unsaved_states: usize,
    /// Whether or not it was moving.
    pub(crate) lost_memory: usize,
    pub(crate) failed_hooks: usize,
}

/// It belongs to one node instance, and counts nothing before [`begin`](Self::begin).
#[derive(Debug, Default)]
pub(crate) struct Tally(OnceLock<Mutex<Counts>>);

/// The sets have the hashes of identities.
#[derive(Debug, Default)]
struct Counts {
    report: Report,
    cut_off: FnvHashSet<u64>,
    /// Those that are stored or have lost something. A wind-down may end a grain several times.
    counted: FnvHashSet<u64>,
}

impl Tally {
    pub(crate) fn begin(&self) {
        self.0.get_or_init(Mutex::default);
    }

    /// `None` if it has not begun.
    pub(crate) fn report(&self) -> Option<Report> {
        self.0.get().map(|counts| lock(counts).report)
    }

    pub(crate) fn count_moved(&self, grains: usize) {
        self.update(|counts| counts.report.moved += grains);
    }

    /// Has no effect if the grain was cut off or has lost something.
    pub(crate) fn count_stored(&self, grain: &ClusterIdentity) {
        self.update(|Counts { report, cut_off, counted }| {
            let hash = grain.stable_hash();
            report.stored += usize::from(!cut_off.contains(&hash) && counted.insert(hash));
        });
    }

    /// Counts each grain once, although it may be cut off, then abandoned, and then lose its parcel. Returns whether it
    /// has counted it now.
    pub(crate) fn count_cut_off(&self, grain: &ClusterIdentity) -> bool {
        let Some(mut counts) = self.0.get().map(lock) else { return false };
        let is_new = counts.cut_off.insert(grain.stable_hash());
        counts.report.cut_off += usize::from(is_new);
        is_new
    }

    pub(super) fn count_loss(&self, metric: LossMetric, grain: &ClusterIdentity) {
        self.update(|Counts { report, counted, .. }| {
            counted.insert(grain.stable_hash());
            match metric {
                LossMetric::UnsavedStates => report.lost_unsaved_states += 1,
                LossMetric::MovedStates | LossMetric::MemoryStates => report.lost_memory += 1,
                LossMetric::Deactivations => report.failed_hooks += 1,
                LossMetric::Messages | LossMetric::TopicMessages => {}
            }
        });
    }

    fn update(&self, change: impl FnOnce(&mut Counts)) {
        if let Some(counts) = self.0.get() {
            change(&mut lock(counts));
        }
    }
}
