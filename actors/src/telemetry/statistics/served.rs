//! The calls that this member's grains run, by kind and method.
//!
//! Each call is counted, with one atomic increment. Reading the clock costs more than the rest, so a busy method has
//! only a sample of its calls timed and attributed to their grains. Failures, and calls that outlast a tick of the
//! node's timer, are always in the sample.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use gristmill_core::topology::Topology;
use gristmill_messages::ClusterIdentity;
use smol_str::SmolStr;
use tokio::time::Instant;

use super::histogram::{AtomicCounts, CallCounts, Minute, WindowStarts};
use super::history::History;
use super::live::{LiveCounters, LiveCounts};
use super::top::{HotGrain, SlowCall, TopGrains};
use crate::call::outcome::Outcome;
use crate::call::reserved::is_reserved_name;
use crate::call::{ErrorCode, GrainError};
use crate::runtime::sharded::Sharded;
use crate::runtime::sync::lock;

/// The number of methods of a kind that are counted separately.
const METHODS: usize = 64;

const MAX_METHOD_BYTES: usize = 200;

/// The label for further methods, and for those that the grain lacks: their names may be untrusted input.
const OTHER: &str = "(other)";

/// The number of calls to a method that are all timed, in each window and shard.
const EXACT_CALLS: u64 = 512;

/// After these, one call in this many is timed.
const SAMPLING: u64 = 64;

/// A call that takes this long is worth waiting for a lock.
const SLOW_CALL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Served {
    /// Filled from the front.
    kinds: Box<[OnceLock<Box<KindCounters>>]>,
    ticks: AtomicU32,
    history: History,
}

/// The position of a kind's counters.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KindSlot(u16);

/// The start of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Begun {
    at: Instant,
    tick: u32,
}

#[derive(Debug)]
struct KindCounters {
    kind: Box<str>,
    /// A hash table with linear probing.
    methods: [OnceLock<Box<MethodCounters>>; METHODS],
    other: OnceLock<Box<MethodCounters>>,
    grains: Mutex<TopGrains>,
    live: LiveCounters,
}

#[derive(Debug, Default)]
struct MethodCounters {
    method: SmolStr,
    shards: Sharded<Shard>,
    windows: Mutex<WindowStarts>,
}

#[derive(Debug, Default)]
struct Shard {
    counts: AtomicCounts,
    /// The number of successful calls when the window began.
    window_start: AtomicU64,
}

/// The calls to a method that a member has run.
#[derive(Clone, PartialEq, prost::Message)]
#[allow(missing_docs)]
pub struct MethodCalls {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, tag = "2")]
    pub method: String,
    /// The latency is the run time of the method.
    #[prost(message, required, tag = "3")]
    pub calls: CallCounts,
}

impl Default for Served {
    fn default() -> Self {
        Self {
            kinds: (0..Topology::MAX_KINDS).map(|_| OnceLock::new()).collect(),
            ticks: AtomicU32::new(0),
            history: History::default(),
        }
    }
}

impl KindSlot {
    /// For a kind whose calls are not counted.
    pub(crate) const NONE: Self = Self(u16::MAX);

    pub(crate) const fn is_counted(self) -> bool {
        self.0 != Self::NONE.0
    }
}

impl Served {
    pub(crate) fn slot(&self, kind: &str) -> KindSlot {
        let new = || {
            Box::new(KindCounters {
                kind: kind.into(),
                methods: [const { OnceLock::new() }; METHODS],
                other: OnceLock::new(),
                grains: Mutex::default(),
                live: LiveCounters::default(),
            })
        };
        let index = self.kinds.iter().position(|slot| *slot.get_or_init(new).kind == *kind);
        index.and_then(|index| index.try_into().ok()).map_or(KindSlot::NONE, KindSlot)
    }

    #[inline]
    pub(crate) fn begin(&self, now: Instant) -> Begun {
        Begun { at: now, tick: self.ticks.load(Relaxed) }
    }

    /// Counts a call that has ended.
    #[inline]
    pub(crate) fn add(
        &self,
        slot: KindSlot,
        grain: &Arc<ClusterIdentity>,
        method: &SmolStr,
        begun: Begun,
        error: Option<&GrainError>,
    ) {
        let Some(kind) = self.kinds.get(usize::from(slot.0)).and_then(OnceLock::get) else { return };
        let Some(counters) = kind.method(method, error) else { return };
        let shard = counters.shards.local();
        let number = shard.counts.count(error.map_or(Outcome::Ok, Outcome::of));
        let is_exact = error.is_some()
            || number.wrapping_sub(shard.window_start.load(Relaxed)) < EXACT_CALLS
            || begun.tick != self.ticks.load(Relaxed);
        // Fibonacci hashing spreads the sample evenly, but does not follow a period of the callers.
        if is_exact || number.wrapping_mul(0x9e37_79b9_7f4a_7c15) < u64::MAX / SAMPLING {
            kind.sample(shard, grain, &counters.method, begun.at, if is_exact { 1 } else { SAMPLING });
        }
    }

    /// The counters of a kind's streams and ticks.
    pub(crate) fn live(&self, slot: KindSlot) -> Option<&LiveCounters> {
        Some(&self.kinds.get(usize::from(slot.0))?.get()?.live)
    }

    pub(super) fn tick(&self) {
        self.ticks.fetch_add(1, Relaxed);
    }

    /// Begins a window.
    pub(super) fn rotate(&self) {
        for kind in self.kinds() {
            lock(&kind.grains).rotate();
            kind.live.rotate();
            for method in kind.methods() {
                lock(&method.windows).rotate(method.totals());
                for shard in method.shards.iter() {
                    shard.window_start.store(shard.counts.of(Outcome::Ok), Relaxed);
                }
            }
        }
    }

    /// All calls since the process started.
    pub(crate) fn totals(&self) -> Vec<MethodCalls> {
        self.report(MethodCounters::totals)
    }

    /// The calls of the last two windows.
    pub(crate) fn recent(&self) -> Vec<MethodCalls> {
        self.report(|method| lock(&method.windows).recent(&method.totals()))
    }

    /// The busiest grains of each kind in the last two windows.
    pub(crate) fn hottest(&self) -> Vec<HotGrain> {
        self.kinds().flat_map(|kind| lock(&kind.grains).hottest()).collect()
    }

    /// The slowest recent calls of each kind.
    pub(crate) fn slowest(&self) -> Vec<SlowCall> {
        self.kinds().flat_map(|kind| lock(&kind.grains).slowest(Instant::now())).collect()
    }

    pub(crate) fn live_counts(&self) -> Vec<LiveCounts> {
        self.kinds().map(|kind| kind.live.report(&kind.kind)).collect()
    }

    pub(super) fn end_minute(&self, now: u64) {
        self.history.end_minute(now, || self.totals_by_kind());
    }

    /// The calls and job steps of each kind.
    pub(crate) fn minutes_from(&self, from: u64) -> Vec<Minute> {
        self.history.minutes_from(from, || self.totals_by_kind())
    }

    fn totals_by_kind(&self) -> BTreeMap<String, CallCounts> {
        let mut totals = BTreeMap::new();
        for kind in self.kinds() {
            let mut sum = kind.live.total_steps();
            for method in kind.methods() {
                sum += &method.totals();
            }
            totals.insert(kind.kind.to_string(), sum);
        }
        totals
    }

    fn kinds(&self) -> impl Iterator<Item = &KindCounters> {
        self.kinds.iter().map_while(OnceLock::get).map(|kind| &**kind)
    }

    fn report(&self, calls: impl Fn(&MethodCounters) -> CallCounts) -> Vec<MethodCalls> {
        let mut report = Vec::new();
        for kind in self.kinds() {
            for counters in kind.methods() {
                let calls = calls(counters);
                if calls.total() > 0 {
                    report.push(MethodCalls { kind: (*kind.kind).into(), method: (*counters.method).into(), calls });
                }
            }
        }
        report
    }
}

impl KindCounters {
    /// The first slot to probe. The hash function is weak, because speed matters more here.
    #[inline]
    fn first_slot(method: &str) -> usize {
        let last = method.as_bytes().last().map_or(0, |byte| usize::from(*byte));
        method.len().wrapping_mul(7).wrapping_add(last) % METHODS
    }

    /// Returns `None` for the library's own messages.
    #[inline]
    fn method(&self, method: &SmolStr, error: Option<&GrainError>) -> Option<&MethodCounters> {
        match self.methods.get(Self::first_slot(method)).and_then(OnceLock::get) {
            Some(first) if first.method == *method => Some(first),
            _ => self.probe(method, error),
        }
    }

    #[inline(never)]
    fn probe(&self, method: &SmolStr, error: Option<&GrainError>) -> Option<&MethodCounters> {
        if is_reserved_name(method) {
            return None;
        }
        let new = |method| Box::new(MethodCounters { method, ..MethodCounters::default() });
        let exists = error.is_none_or(|error| error.code != ErrorCode::Unimplemented);
        if exists && method.len() <= MAX_METHOD_BYTES {
            let (before, after) = self.methods.split_at(Self::first_slot(method));
            for slot in after.iter().chain(before) {
                let counters = slot.get_or_init(|| new(method.clone()));
                if counters.method == *method {
                    return Some(counters);
                }
            }
        }
        Some(self.other.get_or_init(|| new(OTHER.into())))
    }

    /// Records a call that stands for `calls`. A fast one is left out of the grains' ranking if that is locked.
    #[cold]
    fn sample(&self, shard: &Shard, grain: &Arc<ClusterIdentity>, method: &str, begun: Instant, calls: u64) {
        let now = Instant::now();
        let time = now.saturating_duration_since(begun);
        shard.counts.time(time, calls);
        let grains = if time >= SLOW_CALL { Some(lock(&self.grains)) } else { self.grains.try_lock().ok() };
        if let Some(mut grains) = grains {
            grains.add(grain, method, time, calls, now);
        }
    }

    fn methods(&self) -> impl Iterator<Item = &MethodCounters> {
        self.methods.iter().chain([&self.other]).filter_map(OnceLock::get).map(|method| &**method)
    }
}

impl MethodCounters {
    fn totals(&self) -> CallCounts {
        AtomicCounts::sum(self.shards.iter().map(|shard| &shard.counts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(served: &Served, grain: &Arc<ClusterIdentity>, method: &str, error: Option<&GrainError>) {
        served.add(served.slot(&grain.kind), grain, &method.into(), served.begin(Instant::now()), error);
    }

    fn account(name: impl ToString) -> Arc<ClusterIdentity> {
        Arc::new(ClusterIdentity::new("account", name.to_string()))
    }

    #[test]
    fn unknown_and_excess_methods_share_one_counter() {
        let served = Served::default();
        let alice = account("alice");
        let unknown = GrainError::new(ErrorCode::Unimplemented, "");
        (0..500).for_each(|number| call(&served, &alice, &format!("guess {number}"), Some(&unknown)));
        (0..200).for_each(|number| call(&served, &alice, &format!("method {}", number % 100), None));
        call(&served, &alice, "+job", None);
        let totals = served.totals();
        let (other, named): (Vec<_>, Vec<_>) = totals.iter().partition(|it| it.method == OTHER);
        assert_eq!((other[0].calls.failures(), other[0].calls.of(Outcome::Ok)), (500, 72));
        assert_eq!(named.iter().map(|it| it.calls.total()).collect::<Vec<_>>(), [2; METHODS]);
    }

    #[test]
    fn sample_finds_the_hot_grain_among_periodic_callers() {
        for period in [2, 16, 32] {
            let served = Served::default();
            let hot = account("hot");
            for number in 0..160_000 {
                call(&served, &if number % period == 1 { account(number) } else { Arc::clone(&hot) }, "pay", None);
            }
            let hottest = served.hottest().remove(0);
            let expected = 160_000 - 160_000 / period;
            assert!(hottest.grain == *hot && hottest.calls.abs_diff(expected) < 2_000, "{period}: {hottest:?}");
            let calls = served.recent().remove(0).calls;
            let timed: u64 = calls.buckets().map(|(_, calls)| calls).sum();
            assert!(calls.total() == 160_000 && timed.abs_diff(160_000) < 2_000, "{timed} were timed");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_call_of_a_busy_method_is_never_missed() {
        let served = Served::default();
        let alice = account("alice");
        (0..1_000).for_each(|_| call(&served, &alice, "pay", None));
        for seconds in 1..=8 {
            let begun = served.begin(Instant::now());
            tokio::time::advance(Duration::from_secs(seconds)).await;
            served.tick();
            served.add(served.slot("account"), &account(seconds), &"pay".into(), begun, None);
            assert_eq!(served.slowest()[0].microseconds, seconds * 1_000_000);
        }
    }

    #[test]
    fn recent_calls_expire_after_two_windows() {
        let served = Served::default();
        call(&served, &account("alice"), "pay", None);
        let sizes = [(); 2].map(|()| {
            served.rotate();
            (served.recent().len(), served.hottest().len(), served.totals().len())
        });
        assert_eq!(sizes, [(1, 1, 1), (0, 0, 1)]);
    }
}
