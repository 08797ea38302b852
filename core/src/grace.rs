//! Divides the grace period of a member that [leaves](crate::departure). This module is not a stable API.
//!
//! ```text
//! begin              last_steps         cut_off      park_flushes        end             abandon
//!   │  last host: jobs   │  grains drain   │  last flushes  │   fetches    │ aborted grains │
//! ```
//!
//! These times are fixed when the period begins. A stage that must leave time for later ones gets a share of what
//! remains when it is reached.
//!
//! | purpose | share |
//! | --- | --- |
//! | asking the other hosts whether they shut down too | up to an eighth, and at most 0.5 s |
//! | running steps of jobs, on the last host of their kind | all but a reserve of a quarter, which is at most 5 s |
//! | subscribers that catch up, on the last host of topics | up to a quarter of what remains |
//! | the rounds of a last host, and its wait for a successor | all but at most twice the last flush's share |
//! | a pending merge, and then ending the subscriptions | each up to a quarter of what remains, and at most 5 s |
//! | local grains | at least the last quarter of what remains |
//! | the last flush | the last eighth, and at most 2 s |
//!
//! These shares are tuning. The book states only those that a user needs to choose a grace period.

use core::time::Duration;

use crate::time::Timestamp;

/// How long a step of a departure may wait for a part of the node, or for a peer.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long aborted grains may take to end, if the process keeps running. One that blocks its thread takes longer.
pub const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a peer may take to say whether it shuts down too.
pub const SURVEY_TIMEOUT: Duration = Duration::from_millis(500);

/// The most that the last host of a kind withholds from the steps of its jobs, to drain its grains.
const MAX_DRAIN_RESERVE: Duration = Duration::from_secs(5);

/// The most that is withheld from the turns of grains, for their last flush or their move.
const MAX_FLUSH_RESERVE: Duration = Duration::from_secs(2);

/// The most that is withheld from the steps of jobs, to hand those jobs over.
const MAX_JOB_RESERVE: Duration = Duration::from_millis(500);

/// The longest interval between two checks of the rate of queued drains.
const MAX_RATE_INTERVAL: Duration = Duration::from_secs(1);

/// Later than any deadline.
pub const NEVER: Timestamp = Timestamp::new(Duration::MAX);

/// The fixed times of a grace period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deadlines {
    /// The last host of a kind stops waiting for the jobs of that kind.
    pub(crate) last_steps: Timestamp,
    /// The grains that have state to store or move are stopped.
    pub(crate) cut_off: Timestamp,
    /// The flushes that are still in flight move with their grains.
    pub(crate) park_flushes: Timestamp,
    /// The steps of all jobs are aborted.
    pub(crate) abort_steps: Timestamp,
    /// All grains are stopped.
    pub end: Timestamp,
    /// The remaining grains are given up, and so are the parcels that have no owner.
    pub abandon: Timestamp,
    /// How long each stage that passes messages on may take, even after the end.
    pub(crate) forwarding: Duration,
}

impl Deadlines {
    /// Grains are abandoned `abort_timeout` after the grace period.
    pub(crate) fn new(now: Timestamp, grace: Duration, abort_timeout: Duration) -> Self {
        let before_end = |reserve: Duration| now + (grace - reserve);
        let flush_reserve = (grace / 8).min(MAX_FLUSH_RESERVE);
        Self {
            last_steps: before_end((grace / 4).min(MAX_DRAIN_RESERVE)),
            cut_off: before_end(flush_reserve),
            park_flushes: before_end(flush_reserve / 2),
            abort_steps: before_end(job_reserve(grace)),
            end: now + grace,
            abandon: now + grace + abort_timeout,
            forwarding: grace.min(STOP_TIMEOUT),
        }
    }

    pub(crate) fn unlimited() -> Self {
        Self::new(NEVER, Duration::MAX, Duration::ZERO)
    }

    /// The earlier of each two times.
    pub(crate) fn earliest(self, other: Self) -> Self {
        Self {
            last_steps: self.last_steps.min(other.last_steps),
            cut_off: self.cut_off.min(other.cut_off),
            park_flushes: self.park_flushes.min(other.park_flushes),
            abort_steps: self.abort_steps.min(other.abort_steps),
            end: self.end.min(other.end),
            abandon: self.abandon.min(other.abandon),
            forwarding: self.forwarding.min(other.forwarding),
        }
    }

    /// Called when the member announces that it leaves. It overruns the end by less if it has used most of its time.
    pub(crate) fn limit_forwarding(&mut self, now: Timestamp) {
        self.forwarding = self.forwarding.min(self.end.since(now));
    }

    pub(crate) fn for_survey(self, now: Timestamp) -> Timestamp {
        now + (self.end.since(now) / 8).min(SURVEY_TIMEOUT)
    }

    pub(crate) fn for_last_steps(self, now: Timestamp) -> Timestamp {
        let remaining = self.last_steps.since(now);
        now + (remaining - job_reserve(remaining))
    }

    pub(crate) fn for_subscribers(self, now: Timestamp) -> Timestamp {
        now + self.end.since(now) / 4
    }

    /// The remaining grains get up to the length of the flush reserve, before they are cut off.
    pub(crate) fn for_wind_down(self, now: Timestamp) -> Timestamp {
        let remaining = self.cut_off.since(now);
        now + (remaining - self.end.since(self.cut_off).min(remaining / 4))
    }

    pub(crate) fn for_leaving(self, now: Timestamp) -> Timestamp {
        now + (self.cut_off.since(now) / 4).min(STOP_TIMEOUT)
    }
}

/// The share of one round of a wind-down. A grain that hangs must leave time for the later rounds.
#[must_use]
pub fn for_round(remaining: Duration) -> Duration {
    remaining / 2
}

/// When the queued drains should have ended, and the local grains begin theirs even if another grain hangs.
pub(crate) fn last_drains(now: Timestamp, remaining: Duration) -> Timestamp {
    now + (remaining - remaining / 4)
}

/// How often the rate of the queued drains is checked.
pub(crate) fn rate_interval(remaining: Duration) -> Duration {
    (remaining / 16).min(MAX_RATE_INTERVAL)
}

fn job_reserve(remaining: Duration) -> Duration {
    (remaining / 2).min(MAX_JOB_RESERVE)
}
