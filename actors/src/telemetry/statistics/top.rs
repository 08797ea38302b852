//! The busiest and the slowest grains of a kind, in fixed memory.
//!
//! Source: Metwally, Agrawal and El Abbadi, "Efficient Computation of Frequent and Top-k Elements in Data Streams"
//! (ICDT 2005). Their Space-Saving algorithm finds every grain with more than one in [`TRACKED`] of the calls.

use std::cmp::Reverse;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use gristmill_messages::ClusterIdentity;
use tokio::time::Instant;

use crate::runtime::clock::{milliseconds, wall_clock};
use crate::runtime::hash::HashMap;

const TRACKED: usize = 32;

/// The number of grains in each list of a report.
const REPORTED: usize = 5;

/// No faster call is among the slowest.
const SLOW: Duration = Duration::from_millis(1);

/// How long a call stays among the slowest.
const SLOW_RETENTION: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct TopGrains {
    current: Vec<Tracked>,
    previous: Vec<Tracked>,
    /// The slowest first.
    slowest: Vec<Slow>,
}

#[derive(Debug)]
struct Tracked {
    /// Compared by address. A grain may thus appear once for each of its activations.
    grain: Arc<ClusterIdentity>,
    calls: u64,
    /// The part of `calls` that was taken over from the grain that this one replaced.
    inherited: u64,
}

#[derive(Debug)]
struct Slow {
    grain: Arc<ClusterIdentity>,
    method: String,
    time: Duration,
    at: Instant,
}

/// A grain that is called often.
#[derive(Clone, PartialEq, prost::Message)]
#[allow(missing_docs)]
pub struct HotGrain {
    #[prost(message, required, tag = "1")]
    pub grain: ClusterIdentity,
    /// Its calls since it is tracked, within the window of the report.
    #[prost(uint64, tag = "2")]
    pub calls: u64,
}

/// The slowest recent call of a grain.
#[derive(Clone, PartialEq, prost::Message)]
#[allow(missing_docs)]
pub struct SlowCall {
    #[prost(message, required, tag = "1")]
    pub grain: ClusterIdentity,
    #[prost(string, tag = "2")]
    pub method: String,
    #[prost(uint64, tag = "3")]
    pub microseconds: u64,
    /// When it ended.
    #[prost(uint64, tag = "4")]
    pub at: u64,
}

impl TopGrains {
    pub(super) fn add(&mut self, grain: &Arc<ClusterIdentity>, method: &str, time: Duration, calls: u64, now: Instant) {
        if let Some(known) = self.current.iter_mut().find(|it| Arc::ptr_eq(&it.grain, grain)) {
            known.calls += calls;
        } else if self.current.len() < TRACKED {
            self.current.push(Tracked { grain: Arc::clone(grain), calls, inherited: 0 });
        } else if let Some(least) = self.current.iter_mut().min_by_key(|it| it.calls) {
            *least = Tracked { grain: Arc::clone(grain), calls: least.calls + calls, inherited: least.calls };
        }
        if time >= SLOW {
            self.add_slow(grain, method, time, now);
        }
    }

    pub(super) fn rotate(&mut self) {
        self.previous = take(&mut self.current);
    }

    pub(super) fn hottest(&self) -> Vec<HotGrain> {
        let mut sums = HashMap::<&ClusterIdentity, u64>::default();
        for Tracked { grain, calls, inherited } in self.previous.iter().chain(&self.current) {
            *sums.entry(grain).or_default() += calls - inherited;
        }
        let mut sums = Vec::from_iter(sums);
        sums.sort_by_key(|(grain, calls)| (Reverse(*calls), &grain.identity));
        sums.into_iter().take(REPORTED).map(|(grain, calls)| HotGrain { grain: grain.clone(), calls }).collect()
    }

    pub(super) fn slowest(&self, now: Instant) -> Vec<SlowCall> {
        let report = |Slow { grain, method, time, at }: &Slow| SlowCall {
            grain: ClusterIdentity::clone(grain),
            method: method.clone(),
            microseconds: time.as_micros() as u64,
            at: wall_clock().saturating_sub(milliseconds(now - *at)),
        };
        self.slowest.iter().filter(|it| now - it.at < SLOW_RETENTION).map(report).collect()
    }

    fn add_slow(&mut self, grain: &Arc<ClusterIdentity>, method: &str, time: Duration, now: Instant) {
        self.slowest.retain(|it| now - it.at < SLOW_RETENTION && (it.time > time || it.grain != *grain));
        let rank = self.slowest.partition_point(|it| it.time > time);
        if rank < REPORTED && self.slowest.iter().all(|it| it.grain != *grain) {
            self.slowest.truncate(REPORTED - 1);
            self.slowest.insert(rank, Slow { grain: Arc::clone(grain), method: method.into(), time, at: now });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_fixed_and_even_load_has_no_hot_grain() {
        let mut top = TopGrains::default();
        let now = Instant::now();
        for number in 0..100_000 {
            let grain = Arc::new(ClusterIdentity::new("account", (number % 50_000).to_string()));
            top.add(&grain, "pay", SLOW * (number % 50_000), 1, now);
        }
        assert_eq!((top.current.len(), top.slowest.len(), top.hottest()[0].calls), (TRACKED, REPORTED, 1));
        let slowest = top.slowest(now).into_iter().map(|it| it.grain.identity);
        assert!(slowest.eq(["49999", "49998", "49997", "49996", "49995"]));
        assert_eq!(top.slowest(now + SLOW_RETENTION), []);
    }
}
