use std::cmp::Reverse;
use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::Mutex;

use gristmill_messages::ClusterIdentity;

use crate::call::outcome::Outcome;
use crate::call::reserved::is_own;
use crate::runtime::sync::lock;
use crate::telemetry::statistics::{push_within, shortened, time_of_day};

/// Failures that are kept, and as many refusals.
const KEPT: usize = 256;

/// Among so many of the newest a failure is looked for, to count it as a repetition. Reports have more than these.
const REPEATS_AMONG: usize = 16;

/// After so many milliseconds it is no repetition.
const REPEATS_WITHIN: u64 = 60_000;

/// A call that has ended with an error, or several with the same grain, method and outcome.
#[derive(Clone, PartialEq, prost::Message)]
#[non_exhaustive]
pub struct Failure {
    /// The grain that was called.
    #[prost(message, required, tag = "1")]
    pub grain: ClusterIdentity,
    /// The method or the name of the message; empty for an activation or a commit.
    #[prost(string, tag = "2")]
    pub method: String,
    #[prost(enumeration = "Outcome", tag = "3")]
    outcome: i32,
    /// The last error, up to 500 characters.
    #[prost(string, tag = "4")]
    pub text: String,
    /// How often it has happened, at least.
    #[prost(uint64, tag = "5")]
    pub times: u64,
    /// When it happened first.
    #[prost(uint64, tag = "6")]
    pub since: u64,
    /// When it happened last.
    #[prost(uint64, tag = "7")]
    pub at: u64,
}

/// The last errors of this node's grains, and of its calls that no grain has answered.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    failures: Mutex<VecDeque<Failure>>,
    /// Apart, since they are everyday business and would push the others out.
    refusals: Mutex<VecDeque<Failure>>,
}

impl Failures {
    /// Never waits: of several at the same moment, one is kept.
    #[cold]
    pub(crate) fn add(&self, grain: &ClusterIdentity, method: &str, outcome: Outcome, error: &dyn Display) {
        if is_own(&grain.kind) || grain.validate().is_err() {
            return;
        }
        let (at, text) = (time_of_day(), shortened(error));
        let list = if outcome.is_failure() { &self.failures } else { &self.refusals };
        let Ok(mut list) = list.try_lock() else { return };
        let repeats = |it: &&mut Failure| {
            it.grain == *grain && it.method == method && it.outcome() == outcome && at < it.at + REPEATS_WITHIN
        };
        if let Some(known) = list.iter_mut().rev().take(REPEATS_AMONG).find(repeats) {
            (known.times, known.at, known.text) = (known.times + 1, at, text);
            return;
        }
        let (grain, method, outcome) = (grain.clone(), shortened(method), outcome.into());
        push_within(&mut list, KEPT, Failure { grain, method, outcome, text, times: 1, since: at, at });
    }

    /// Newest first: at most so many failures, and as many refusals.
    pub(crate) fn last(&self, most: usize, wanted: impl Fn(&Failure) -> bool) -> Vec<Failure> {
        let mut last = Vec::new();
        for list in [&self.failures, &self.refusals] {
            last.extend(lock(list).iter().rev().filter(|it| wanted(it)).take(most).cloned());
        }
        last.sort_by_key(|failure| Reverse(failure.at));
        last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_and_repetitions_push_no_failure_out() {
        let failures = Failures::default();
        failures.add(&("account", "rare").into(), "pay", Outcome::Failed, &"ä".repeat(9_000));
        for number in 0..1_000 {
            failures.add(&("account", "often").into(), "pay", Outcome::Failed, &"no");
            failures.add(&("account", number.to_string()).into(), "pay", Outcome::Refused, &"no");
        }
        let kept = failures.last(9, |it| it.outcome().is_failure());
        assert!(kept.iter().map(|it| (it.times, it.text.chars().count())).eq([(1_000, 2), (1, 501)]));
        assert_eq!(failures.last(9_000, |_| true).len(), KEPT + 2);
    }
}
