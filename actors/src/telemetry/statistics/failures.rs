use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::sync::Mutex;

use gristmill_messages::ClusterIdentity;

use crate::call::outcome::Outcome;
use crate::call::reserved::is_reserved_kind;
use crate::runtime::sync::lock;
use crate::telemetry::statistics::{push_bounded, time_of_day, truncated};

/// The maximum number of failures kept. Rejections have a separate list of the same size.
const MAX_ENTRIES: usize = 256;

/// The number of recent entries that are searched for a duplicate. Reports include more entries than this.
const DUPLICATE_SEARCH_LIMIT: usize = 16;

/// The maximum interval between failures that share an entry, in milliseconds.
const DUPLICATE_WINDOW: u64 = 60_000;

/// A call that ended with an error, or several such calls with the same grain, method and outcome.
#[derive(Clone, PartialEq, prost::Message)]
#[non_exhaustive]
pub struct Failure {
    /// The grain that was called.
    #[prost(message, required, tag = "1")]
    pub grain: ClusterIdentity,
    /// The method or message name. Empty for an activation or a commit.
    #[prost(string, tag = "2")]
    pub method: String,
    #[prost(enumeration = "Outcome", tag = "3")]
    outcome: i32,
    /// The most recent error message, truncated to 500 characters.
    #[prost(string, tag = "4")]
    pub text: String,
    /// A lower bound on the number of occurrences.
    #[prost(uint64, tag = "5")]
    pub times: u64,
    /// The time of the first occurrence, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "6")]
    pub since: u64,
    /// The time of the last occurrence, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "7")]
    pub at: u64,
}

/// The recent errors of this node's grains, and of its calls that got no reply from a grain.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    failures: Mutex<VecDeque<Failure>>,
    /// Kept separately, because rejections are routine and would evict the failures.
    rejections: Mutex<VecDeque<Failure>>,
    /// The first and the last failure of each kind that keeps failing. The list forgets the first.
    streaks: Mutex<BTreeMap<String, Streak>>,
}

/// The times of the first and the last of a series of failures.
#[derive(Debug)]
struct Streak {
    first: u64,
    last: u64,
}

impl Streak {
    const fn continues_at(&self, now: u64) -> bool {
        now < self.last + DUPLICATE_WINDOW
    }
}

impl Failures {
    /// Records a failure without blocking. It is dropped if the list is locked.
    #[cold]
    pub(crate) fn add(&self, grain: &ClusterIdentity, method: &str, outcome: Outcome, error: &dyn Display) {
        if is_reserved_kind(&grain.kind) || grain.validate().is_err() {
            return;
        }
        let at = time_of_day();
        let text = truncated(error);
        if outcome.is_failure() {
            self.extend_streak(&grain.kind, at);
        }

        let list = if outcome.is_failure() { &self.failures } else { &self.rejections };
        let Ok(mut list) = list.try_lock() else { return };
        let repeats = |it: &&mut Failure| {
            it.grain == *grain && it.method == method && it.outcome() == outcome && at < it.at + DUPLICATE_WINDOW
        };
        if let Some(known) = list.iter_mut().rev().take(DUPLICATE_SEARCH_LIMIT).find(repeats) {
            known.times += 1;
            known.at = at;
            known.text = text;
            return;
        }

        let failure = Failure {
            grain: grain.clone(),
            method: truncated(method),
            outcome: outcome.into(),
            text,
            times: 1,
            since: at,
            at,
        };
        push_bounded(&mut list, MAX_ENTRIES, failure);
    }

    /// The time since which each kind has had failures without a pause of a minute.
    pub(crate) fn failing_since(&self) -> BTreeMap<String, u64> {
        let streaks = lock(&self.streaks);
        let now = time_of_day();
        let current = streaks.iter().filter(|(_, streak)| streak.continues_at(now));
        current.map(|(kind, streak)| (kind.clone(), streak.first)).collect()
    }

    fn extend_streak(&self, kind: &str, at: u64) {
        let Ok(mut streaks) = self.streaks.try_lock() else { return };
        if let Some(streak) = streaks.get_mut(kind)
            && streak.continues_at(at)
        {
            streak.last = at;
            return;
        }
        streaks.retain(|_, streak| streak.continues_at(at));
        if streaks.len() < MAX_ENTRIES {
            streaks.insert(kind.into(), Streak { first: at, last: at });
        }
    }

    /// Returns up to `limit` failures and up to `limit` rejections, newest first.
    pub(crate) fn last(&self, limit: usize, wanted: impl Fn(&Failure) -> bool) -> Vec<Failure> {
        let mut last = Vec::new();
        for list in [&self.failures, &self.rejections] {
            last.extend(lock(list).iter().rev().filter(|it| wanted(it)).take(limit).cloned());
        }
        last.sort_by_key(|failure| Reverse(failure.at));
        last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_and_duplicates_do_not_evict_failures() {
        let failures = Failures::default();
        failures.add(&("account", "rare").into(), "pay", Outcome::Failed, &"ä".repeat(9_000));
        for number in 0..1_000 {
            failures.add(&("account", "often").into(), "pay", Outcome::Failed, &"no");
            failures.add(&("account", number.to_string()).into(), "pay", Outcome::Refused, &"no");
        }
        let kept = failures.last(9, |it| it.outcome().is_failure());
        assert!(kept.iter().map(|it| (it.times, it.text.chars().count())).eq([(1_000, 2), (1, 501)]));
        assert_eq!(failures.last(9_000, |_| true).len(), MAX_ENTRIES + 2);
    }

    #[test]
    fn streak_keeps_its_start_until_a_pause() {
        let failures = Failures::default();
        let now = time_of_day();
        (0..10).rev().for_each(|ago| failures.extend_streak("steady", now - ago * DUPLICATE_WINDOW / 2));
        [3, 0].into_iter().for_each(|ago| failures.extend_streak("paused", now - ago * DUPLICATE_WINDOW));
        failures.extend_streak("ended", now - DUPLICATE_WINDOW);
        let expected = [("paused".into(), now), ("steady".into(), now - 9 * DUPLICATE_WINDOW / 2)];
        assert_eq!(failures.failing_since(), expected.into());
    }
}
