//! The counts of each kind in each minute of the last hour, as the differences between snapshots of their totals.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use super::histogram::{CallCounts, Minute};
use super::push_bounded;
use crate::runtime::sync::lock;

pub(super) const MINUTE: u64 = 60_000;
const HISTORY_MINUTES: usize = 60;

#[derive(Debug, Default)]
pub(super) struct History(Mutex<Minutes>);

#[derive(Debug, Default)]
struct Minutes {
    /// The current minute, with the totals at its start.
    begun: Minute,
    ended: VecDeque<Minute>,
}

impl History {
    /// Takes a snapshot of the totals if a new minute has begun.
    pub(super) fn end_minute(&self, now: u64, totals: impl FnOnce() -> BTreeMap<String, CallCounts>) {
        let mut minutes = lock(&self.0);
        let at = now - now % MINUTE;
        if minutes.begun.at != at {
            let calls = totals();
            let ended = minutes.running(&calls);
            push_bounded(&mut minutes.ended, HISTORY_MINUTES, ended);
            minutes.begun = Minute { at, calls };
        }
    }

    /// Returns the minutes that began at `from` or later and had calls. The last one may be incomplete.
    pub(super) fn minutes_from(&self, from: u64, totals: impl FnOnce() -> BTreeMap<String, CallCounts>) -> Vec<Minute> {
        let minutes = lock(&self.0);
        let running = minutes.running(&totals());
        minutes.ended.iter().chain([&running]).filter(|it| it.at >= from && !it.calls.is_empty()).cloned().collect()
    }
}

impl Minutes {
    fn running(&self, totals: &BTreeMap<String, CallCounts>) -> Minute {
        let none = CallCounts::default();
        let calls =
            totals.iter().map(|(kind, all)| (kind.clone(), all.since(self.begun.calls.get(kind).unwrap_or(&none))));
        Minute { at: self.begun.at, calls: calls.filter(|(_, calls)| calls.total() > 0).collect() }
    }
}
