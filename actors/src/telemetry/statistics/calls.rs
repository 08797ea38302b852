//! Lock-free call counters by kind. Each kind has a permanent slot, whose counters are sharded by thread.

use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::sync::OnceLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use fnv::FnvBuildHasher;
use gristmill_messages::ClusterIdentity;

use crate::call::outcome::Outcome;
use crate::call::reserved::is_reserved_kind;
use crate::runtime::sharded::Sharded;
use crate::telemetry::statistics::histogram::AtomicCounts;
use crate::telemetry::statistics::history::History;
use crate::telemetry::statistics::{CallCounts, Minute};

/// Twice the maximum number of kinds on a member. Further kinds are not counted.
const SLOTS: usize = 2_048;

/// The label for all kinds that no member hosts. Their names may be untrusted input, and must not fill the slots.
const UNKNOWN: &str = "(unknown)";

#[derive(Debug)]
pub(crate) struct Calls {
    /// A hash table with linear probing.
    slots: Box<[OnceLock<Box<KindCounters>>]>,
    history: History,
}

/// The counters of one kind.
#[derive(Debug)]
pub(crate) struct KindCounters {
    kind: Box<str>,
    shards: Sharded<AtomicCounts>,
}

impl Default for Calls {
    fn default() -> Self {
        Self { slots: (0..SLOTS).map(|_| OnceLock::new()).collect(), history: History::default() }
    }
}

impl Calls {
    /// Returns the counters of a grain's kind. `known` caches the slot index, and is initially `usize::MAX`.
    #[inline]
    pub(crate) fn counters(
        &self,
        known: &AtomicUsize,
        grain: &ClusterIdentity,
        is_hosted: impl Fn() -> bool,
    ) -> Option<&KindCounters> {
        match self.slots.get(known.load(Relaxed)) {
            Some(slot) => slot.get().map(|counters| &**counters),
            None => self.find(known, &grain.kind, &is_hosted),
        }
    }

    fn find(&self, known: &AtomicUsize, kind: &str, is_hosted: &dyn Fn() -> bool) -> Option<&KindCounters> {
        let first = FnvBuildHasher::default().hash_one(kind) as usize % SLOTS;
        for index in (first..SLOTS).chain(0..first) {
            let slot = self.slots.get(index)?;
            if slot.get().is_none() && !is_hosted() {
                return self.find(&AtomicUsize::default(), UNKNOWN, &|| true);
            }
            let slot = slot.get_or_init(|| Box::new(KindCounters { kind: kind.into(), shards: Default::default() }));
            if *slot.kind == *kind {
                known.store(index, Relaxed);
                return Some(slot);
            }
        }
        None
    }

    /// Returns the totals by kind, excluding reserved kinds.
    pub(crate) fn totals(&self) -> BTreeMap<String, CallCounts> {
        let slots = self.slots.iter().filter_map(OnceLock::get).filter(|slot| !is_reserved_kind(&slot.kind));
        slots.map(|slot| (slot.kind.to_string(), AtomicCounts::sum(slot.shards.iter()))).collect()
    }

    pub(super) fn end_minute(&self, now: u64) {
        self.history.end_minute(now, || self.totals());
    }

    pub(crate) fn minutes_from(&self, from: u64) -> Vec<Minute> {
        self.history.minutes_from(from, || self.totals())
    }
}

impl KindCounters {
    /// Counts a call. `time` is its latency, or `None` for a one-way message.
    #[inline]
    pub(crate) fn add(&self, outcome: Outcome, time: Option<Duration>) {
        let shard = self.shards.local();
        shard.count(outcome);
        if let Some(time) = time {
            shard.time(time, 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::statistics::history::MINUTE;

    fn call(calls: &Calls, kind: &str, milliseconds: u64) {
        let counters = calls
            .counters(&AtomicUsize::new(usize::MAX), &(kind, "any").into(), || kind.starts_with("hosted"))
            .unwrap();
        counters.add(Outcome::Ok, Some(Duration::from_millis(milliseconds)));
    }

    #[test]
    fn only_hosted_kinds_get_slots() {
        let calls = Calls::default();
        (0..5_000).for_each(|number| call(&calls, &format!("other {number}"), 1));
        (0..2_000).for_each(|number| call(&calls, &format!("hosted {}", number % 1_000), 1));
        let mut totals = calls.totals();
        assert_eq!(totals.remove(UNKNOWN).unwrap().total(), 5_000);
        assert_eq!(totals.values().map(CallCounts::total).collect::<Vec<_>>(), [2; 1_000]);
    }

    #[test]
    fn quantiles_lie_in_their_buckets() {
        let calls = Calls::default();
        [10, 10, 100, 60_000].into_iter().for_each(|time| call(&calls, "hosted", time));
        let counts = &calls.totals()["hosted"];
        let quantiles = [0.25, 0.75, 1.0].map(|share| counts.quantile(share).unwrap().as_micros());
        assert_eq!((quantiles, counts.time().as_millis()), ([7_500, 100_000, 10_000_000], 60_120));
        assert_eq!(counts.since(counts).quantile(0.5), None);
    }

    #[test]
    fn history_keeps_the_last_sixty_minutes() {
        let calls = Calls::default();
        for minute in 1..=100 {
            calls.end_minute(minute * MINUTE + 7);
            (0..minute).for_each(|_| call(&calls, "hosted", 1));
        }
        let kept = calls.minutes_from(0).into_iter().map(|it| (it.at / MINUTE, it.calls["hosted"].total()));
        assert!(kept.eq((40..=100).zip(40..)));
        assert_eq!(calls.minutes_from(99 * MINUTE).len(), 2);
    }
}
