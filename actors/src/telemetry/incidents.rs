//! Counters of what should never happen, which also know whether it has happened recently.

use std::sync::Mutex;

use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;

/// How long an increase is reported after its end, in milliseconds.
pub(super) const RETENTION: u64 = 5 * 60_000;

/// The growth of a counter since its last pause of five minutes.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Increase {
    /// How much the counter has grown.
    #[prost(uint64, tag = "1")]
    pub count: u64,
    /// When it began to grow.
    #[prost(uint64, tag = "2")]
    pub since: u64,
}

#[derive(Debug, Default)]
pub(crate) struct IncidentCounter(Mutex<Incidents>);

#[derive(Debug, Default)]
struct Incidents {
    total: u64,
    latest: Increase,
    recent_until: u64,
}

impl IncidentCounter {
    pub(crate) fn add_one(&self) {
        self.add(1);
    }

    pub(crate) fn add(&self, count: u64) {
        if count == 0 {
            return;
        }
        let now = wall_clock();
        let mut incidents = lock(&self.0);
        if incidents.recent_until <= now {
            incidents.latest = Increase { count: 0, since: now };
        }
        // A peer may have supplied the count.
        incidents.total = incidents.total.saturating_add(count);
        incidents.latest.count = incidents.latest.count.saturating_add(count);
        incidents.recent_until = now + RETENTION;
    }

    pub(crate) fn get(&self) -> u64 {
        lock(&self.0).total
    }

    pub(crate) fn recent(&self) -> Option<Increase> {
        let incidents = lock(&self.0);
        (wall_clock() < incidents.recent_until).then_some(incidents.latest)
    }
}
