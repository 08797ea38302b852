//! The state of this node's links to its peers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use arc_swap::ArcSwap;
use gristmill_core::membership::links::Links;
use gristmill_messages::MemberId;

use crate::runtime::sync::lock;
use crate::telemetry::statistics::BrokenLink;

#[derive(Default)]
pub(crate) struct LinkTable {
    machine: Mutex<Links>,
    broken: ArcSwap<BTreeMap<MemberId, BrokenLink>>,
}

impl LinkTable {
    pub(crate) fn machine(&self) -> MutexGuard<'_, Links> {
        lock(&self.machine)
    }

    /// What the last round of checks has found.
    pub(crate) fn broken(&self) -> Arc<BTreeMap<MemberId, BrokenLink>> {
        self.broken.load_full()
    }

    pub(crate) fn set_broken(&self, broken: BTreeMap<MemberId, BrokenLink>) {
        self.broken.store(Arc::new(broken));
    }
}
