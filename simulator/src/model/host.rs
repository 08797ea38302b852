//! A simulated host and its clock.

use std::time::Duration;

use gristmill_core::{Address, Timestamp};
use gristmill_messages::MemberId;
use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::history::ProcessId;

/// A simulated machine, by number. It has one address, and at most one process at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Host(pub usize);

impl std::fmt::Display for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "n{}", self.0)
    }
}

#[derive(Debug)]
pub(crate) struct HostState {
    pub(crate) address: Address,
    pub(crate) process: Option<ProcessId>,
    pub(crate) crashed: bool,
    pub(crate) stalled_until: Timestamp,
    pub(crate) clock: Clock,
    /// The previous process on this host and the members it was cut off from. The next process rejoins them instead of
    /// forming a new cluster.
    pub(crate) cut_off: Option<(MemberId, Vec<MemberId>)>,
    /// The most recent process on this host failed to join.
    pub(crate) has_failed_to_join: bool,
}

/// A host's clock, with its own offset and rate.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    since: Timestamp,
    shown: Timestamp,
    thousandths: u32,
}

impl Clock {
    pub(crate) fn new(rng: &mut Xoshiro256PlusPlus) -> Self {
        let offset = Duration::from_secs(10) + Duration::from_micros(rng.random_range(0..1_000_000_000));
        Self { since: Timestamp::ZERO, shown: Timestamp::new(offset), thousandths: 1000 }
    }

    pub(crate) fn at(&self, now: Timestamp) -> Timestamp {
        self.shown + now.since(self.since) * self.thousandths / 1000
    }

    /// The true time that passes while this clock advances by `shown`.
    pub(crate) fn real(&self, shown: Duration) -> Duration {
        // Rounded up: a timer never fires early.
        if self.thousandths == 1000 { shown } else { shown * 1000 / self.thousandths + Duration::from_nanos(1) }
    }

    pub(crate) fn set_rate(&mut self, now: Timestamp, thousandths: u32) {
        *self = Self { since: now, shown: self.at(now), thousandths: thousandths.max(1) };
    }
}
