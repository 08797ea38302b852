//! How long the grains of each kind may drain.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::member::KindName;

/// The timeouts that a kind has set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KindTimeouts {
    /// For a whole deactivation.
    pub drain: Option<Duration>,
    /// For one turn.
    pub turn: Option<Duration>,
}

#[derive(Debug)]
pub(super) struct DrainTimeouts {
    default: Duration,
    by_kind: BTreeMap<KindName, Duration>,
}

impl DrainTimeouts {
    pub(super) const fn new(default: Duration) -> Self {
        Self { default, by_kind: BTreeMap::new() }
    }

    pub(super) fn set(&mut self, kind: KindName, timeouts: KindTimeouts) {
        let long_turn = timeouts.turn.filter(|turn| *turn > self.default);
        // The turn is followed by its commit, the mailbox and `on_deactivate`.
        let derived = long_turn.unwrap_or_default().saturating_add(self.default);
        self.by_kind.insert(kind, timeouts.drain.unwrap_or(derived));
    }

    pub(super) fn of(&self, kind: &str) -> Duration {
        self.by_kind.get(kind).copied().unwrap_or(self.default)
    }
}
