//! The results of a node's checks of its storage backend, of the settings of its peers, and of moved states.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::{ArcSwap, ArcSwapOption};
use gristmill_core::ownership::Standing;
use gristmill_core::placement::moves::FailedArrivals;
use gristmill_messages::MemberId;

use crate::runtime::sync::lock;

/// The members whose settings differ from this node's, with the differences.
type OtherSettings = BTreeMap<MemberId, String>;

#[derive(Default)]
pub(crate) struct Checks {
    may_activate: AtomicBool,
    standing: Mutex<Standing>,
    has_checked_indexes: AtomicBool,
    has_no_orphans: AtomicBool,
    storage_warnings: ArcSwap<Vec<String>>,
    unhosted_kinds: Mutex<BTreeMap<String, u64>>,
    other_settings: ArcSwap<OtherSettings>,
    failed_arrivals: ArcSwapOption<FailedArrivals>,
}

impl Checks {
    pub(in crate::node) fn new(has_storage: bool) -> Self {
        Self { may_activate: AtomicBool::new(!has_storage), ..Self::default() }
    }

    /// Whether this node may activate grains. False until its cluster is known to own the storage backend.
    pub(crate) fn may_activate(&self) -> bool {
        self.may_activate.load(Ordering::Acquire)
    }

    pub(crate) fn confirm_ownership(&self) {
        self.may_activate.store(true, Ordering::Release);
    }

    /// What this member knows about the ownership of the storage backend.
    pub(crate) fn standing(&self) -> Standing {
        *lock(&self.standing)
    }

    pub(crate) fn set_standing(&self, standing: Standing) {
        *lock(&self.standing) = standing;
    }

    /// Whether this node has marked the indexes that it lacks as outdated. It must do so before loading any state.
    pub(crate) fn has_checked_indexes(&self) -> bool {
        self.has_checked_indexes.load(Ordering::Acquire)
    }

    pub(crate) fn confirm_indexes(&self) {
        self.has_checked_indexes.store(true, Ordering::Release);
    }

    /// Whether the schedule was last known to have no orphaned rows of version 0.1.1.
    pub(crate) fn has_no_orphans(&self) -> bool {
        self.has_no_orphans.load(Ordering::Acquire)
    }

    pub(crate) fn set_has_no_orphans(&self, is_clean: bool) {
        self.has_no_orphans.store(is_clean, Ordering::Release);
    }

    /// The warnings of the last [`check_configuration`](crate::GrainStorage::check_configuration).
    pub(crate) fn storage_warnings(&self) -> Vec<String> {
        self.storage_warnings.load().to_vec()
    }

    /// Returns the previous ones.
    pub(crate) fn replace_storage_warnings(&self, warnings: Arc<Vec<String>>) -> Arc<Vec<String>> {
        self.storage_warnings.swap(warnings)
    }

    /// The stored kinds that had lacked a host for too long at the last check, and since when.
    pub(crate) fn unhosted_kinds(&self) -> BTreeMap<String, u64> {
        lock(&self.unhosted_kinds).clone()
    }

    pub(crate) fn set_unhosted_kinds(&self, kinds: BTreeMap<String, u64>) {
        *lock(&self.unhosted_kinds) = kinds;
    }

    pub(crate) fn other_settings(&self) -> Arc<OtherSettings> {
        self.other_settings.load_full()
    }

    /// Returns the previous ones.
    pub(crate) fn replace_other_settings(&self, others: Arc<OtherSettings>) -> Arc<OtherSettings> {
        self.other_settings.swap(others)
    }

    pub(crate) fn failed_arrivals(&self) -> Option<Arc<FailedArrivals>> {
        self.failed_arrivals.load_full()
    }

    pub(crate) fn set_failed_arrivals(&self, failed: Option<FailedArrivals>) {
        self.failed_arrivals.store(failed.map(Arc::new));
    }
}
