//! The kinds of which each host has its own activations.
//!
//! Their grains have no owner, so they neither move nor take part in a handover. A shutdown drains them last, because
//! the last turns of other grains may call them.

use alloc::vec::Vec;
use core::time::Duration;

use crate::grace::last_drains;
use crate::member::KindName;
use crate::time::Timestamp;

#[derive(Debug, Default)]
pub(super) struct LocalKinds {
    kinds: Vec<KindName>,
    /// The number of slots that these kinds have.
    slots: usize,
    /// Set while the local grains still serve during a shutdown.
    drain_at: Option<Timestamp>,
}

impl LocalKinds {
    pub(super) fn insert(&mut self, kind: KindName) {
        self.kinds.push(kind);
    }

    pub(super) fn contains(&self, kind: &str) -> bool {
        self.kinds.iter().any(|local| local.as_str() == kind)
    }

    pub(super) fn slot_added(&mut self, kind: &str) {
        self.slots += usize::from(self.contains(kind));
    }

    pub(super) fn slot_removed(&mut self, kind: &str) {
        self.slots -= usize::from(self.contains(kind));
    }

    /// Begins a shutdown.
    pub(super) fn postpone_drain(&mut self, now: Timestamp, grace: Duration) {
        if !self.kinds.is_empty() {
            self.drain_at = Some(last_drains(now, grace));
        }
    }

    pub(super) fn shorten_postponement(&mut self, now: Timestamp, grace: Duration) {
        self.drain_at = self.drain_at.map(|at| at.min(last_drains(now, grace)));
    }

    /// Whether the grains of this kind still serve, although the node shuts down.
    pub(super) fn is_drain_postponed(&self, kind: &str) -> bool {
        self.drain_at.is_some() && self.contains(kind)
    }

    pub(super) fn is_drain_due(&self, now: Timestamp, all_slots: usize) -> bool {
        self.drain_at.is_some_and(|at| at <= now || all_slots == self.slots)
    }

    pub(super) const fn drain_at(&self) -> Option<Timestamp> {
        self.drain_at
    }

    pub(super) const fn end_postponement(&mut self) {
        self.drain_at = None;
    }
}
