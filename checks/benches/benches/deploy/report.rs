//! What the clients have observed, and the table of results.

use std::fmt::Display;
use std::sync::Mutex;

use gristmill::RequestError;
use prost::Message;

use crate::node::now;

/// The maximum number of replies that a caller samples.
const MAX_SAMPLES: usize = 8_192;

/// The checks that have failed in this process.
static FAILED_CHECKS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// An answered call.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Answer {
    #[prost(uint64, tag = "1")]
    pub(crate) grain: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) activation: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) at: u64,
    /// In milliseconds, like all durations below.
    #[prost(double, tag = "4")]
    pub(crate) took: f64,
    /// The latency excluding the time in which the grain was draining.
    #[prost(double, tag = "5")]
    pub(crate) beyond_drain: f64,
}

/// A call whose connection closed before the reply, and that may have run.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Unanswered {
    #[prost(string, tag = "1")]
    pub(crate) what: String,
    #[prost(uint64, tag = "2")]
    pub(crate) at: u64,
    /// The protocol version of the client.
    #[prost(uint32, tag = "3")]
    pub(crate) protocol: u32,
}

/// The observations of a client's callers.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Report {
    /// In a long run, a uniform sample.
    #[prost(message, repeated, tag = "1")]
    pub(crate) answers: Vec<Answer>,
    #[prost(string, repeated, tag = "2")]
    pub(crate) failed: Vec<String>,
    #[prost(message, repeated, tag = "7")]
    pub(crate) unanswered: Vec<Unanswered>,
    /// Increments that were lost or duplicated.
    #[prost(uint64, tag = "3")]
    pub(crate) miscounted: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) published: u64,
    /// Published messages received, from all clients.
    #[prost(uint64, tag = "5")]
    pub(crate) heard: u64,
    /// Received messages that were duplicated or out of order.
    #[prost(uint64, tag = "6")]
    pub(crate) disordered: u64,
    #[prost(uint64, tag = "8")]
    pub(crate) answered: u64,
    /// The maximum [`Answer::beyond_drain`] of all calls.
    #[prost(double, tag = "9")]
    pub(crate) longest: f64,
    #[prost(uint64, tag = "10")]
    pub(crate) reminders: u64,
    /// Publications that were in flight when their topic was deactivated.
    #[prost(uint64, tag = "11")]
    pub(crate) unsure: u64,
    /// Calls that were repeated with their idempotency key and got the same answer.
    #[prost(uint64, tag = "12")]
    pub(crate) repeated: u64,
    #[prost(uint64, tag = "13")]
    pub(crate) written_behind: u64,
    #[prost(uint64, tag = "14")]
    pub(crate) series_runs: u64,
    /// The broken guarantees of write-behind, live topics and series.
    #[prost(string, repeated, tag = "15")]
    pub(crate) violations: Vec<String>,
    #[prost(uint64, tag = "16")]
    pub(crate) atomic_commits: u64,
    /// Atomic calls that reached a member without that feature.
    #[prost(uint64, tag = "17")]
    pub(crate) atomic_rejections: u64,
    #[prost(string, repeated, tag = "18")]
    pub(crate) atomic_failures: Vec<String>,
    /// Pairs of grains with a lost, repeated or partial atomic call.
    #[prost(uint64, tag = "19")]
    pub(crate) wrong_pairs: u64,
}

impl Report {
    pub(crate) fn fail(&mut self, protocol: u32, what: impl Display, began: u64, error: &RequestError) {
        let at = now();
        let what = format!("client of protocol {protocol}, {what}, after {} us: {error}", at - began);
        match error {
            RequestError::UnknownOutcome { detail } if detail.contains("the connection is gone") => {
                self.unanswered.push(Unanswered { what, at, protocol })
            }
            _ => self.failed.push(what),
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.answers.extend(other.answers);
        self.failed.extend(other.failed);
        self.unanswered.extend(other.unanswered);
        self.miscounted += other.miscounted;
        self.published += other.published;
        self.heard += other.heard;
        self.disordered += other.disordered;
        self.answered += other.answered;
        self.longest = self.longest.max(other.longest);
        self.reminders += other.reminders;
        self.unsure += other.unsure;
        self.repeated += other.repeated;
        self.written_behind += other.written_behind;
        self.series_runs += other.series_runs;
        self.violations.extend(other.violations);
        self.atomic_commits += other.atomic_commits;
        self.atomic_rejections += other.atomic_rejections;
        self.atomic_failures.extend(other.atomic_failures);
        self.wrong_pairs += other.wrong_pairs;
    }

    pub(crate) fn note(&mut self, answer: Answer) {
        self.answered += 1;
        self.longest = self.longest.max(answer.beyond_drain);
        if self.answers.len() < MAX_SAMPLES {
            self.answers.push(answer);
        } else if let Some(kept) = self.answers.get_mut((answer.at % self.answered) as usize) {
            // Reservoir sampling; the clock serves as a random number.
            *kept = answer;
        }
    }
}

pub(crate) fn row(case: &str, what: &str, found: impl Display, target: impl Display) {
    println!("| {case} | {what} | {found} | {target} |");
}

/// Prints a row. If it misses its target, [`assert_checks`] fails.
pub(crate) fn check<T: Display + PartialEq>(case: &str, what: &str, found: T, target: T) {
    row(case, what, &found, &target);
    if found != target {
        FAILED_CHECKS.lock().unwrap().push(format!("{what}: {found} instead of {target}"));
    }
}

/// Like [`check`], for failures that have a description.
pub(crate) fn check_none(case: &str, what: &str, failures: &[impl Display]) {
    row(case, what, failures.len(), 0);
    let first = failures.iter().take(10).map(|failure| format!("{what}: {failure}"));
    FAILED_CHECKS.lock().unwrap().extend(first);
}

/// Panics with all failed checks, because a CI service may show only the end of a log.
pub(crate) fn assert_checks(case: &str) {
    let failed = FAILED_CHECKS.lock().unwrap().join("\n");
    assert!(failed.is_empty(), "{case}:\n{failed}");
}
