//! How long a grain waits for the next one. Durations are rounded down to whole milliseconds, like those of timers.
//!
//! A part that waits in a mailbox may be in a cycle with a turn that awaits an earlier grain. A part that has begun
//! awaits no grain, so giving up would only repeat its work. At its limit, a grain therefore *probes* the next one for
//! its [`Stage`], and waits on if that makes progress.
//!
//! | wait | duration |
//! | --- | --- |
//! | for the next part to begin | 250 ms, which quadruple with each attempt, plus the time that commits take |
//! | the same, at most | three quarters of the time until the deadline |
//! | for a part that has begun | another 250 ms after each probe, up to 15/16 of the time until the deadline |
//! | for a commit | another 250 ms, once |
//! | for the answer to a probe or a cancellation | 50 to 250 ms |
//!
//! The caller waits as long for the activations before an attempt as a grain does for a part to begin, and 250 ms for
//! the copy of a refusal. A waiting grain notices within 125 ms that its caller has gone.
//!
//! A grain that is slow to begin its part thus delays the changes and reads of the earlier grains once in each attempt.
//! A slow part delays them for as long as it runs. If a later grain awaits a change of an earlier one, the limit ends
//! the cycle, but that change may reach its deadline first. The order of the grains follows from their names, so the
//! same program may meet a deadline with some names and miss it with others.

use core::time::Duration;

use crate::wall_time;

/// The wait limit of the first attempt, and the interval of probes.
const FIRST_WAIT_LIMIT: Duration = Duration::from_millis(250);

/// The next grain may wait for the commits of earlier calls, and then for that of this one.
const AWAITED_COMMITS: u32 = 4;

/// A cancellation gets this long even after the deadline, since the alternative is a fence, which needs the backend.
const MIN_PROBE_TIMEOUT: Duration = Duration::from_millis(50);

/// How far an attempt is at one grain. Transitions only go down this list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Stage {
    /// Its method has not begun, or the grain does not know it.
    Waiting = 0,
    /// Its method has begun.
    Running = 1,
    /// It waits for a later grain, within a limit of its own.
    Forwarded = 2,
    /// It waits for the backend: for the commit, a fence or a check of the version.
    Storing = 3,
}

/// The wait of a grain for the next one. The time that the backend takes does not count towards the [`wait_limit`],
/// because another attempt would only add to its load.
#[derive(Debug, Clone, Copy)]
pub struct WaitLimit {
    limit: Duration,
    /// The time from the start of the wait to the deadline.
    remaining: Duration,
    pub(super) waited: Duration,
    /// What the last probe has found.
    stage: Stage,
}

impl Stage {
    /// Whether the writes of the attempt have left this grain, which then cannot abort it by itself.
    #[must_use]
    pub fn has_passed_on(self) -> bool {
        self > Self::Running
    }
}

impl WaitLimit {
    /// The arguments are those of [`wait_limit`].
    #[must_use]
    pub fn new(attempt: u32, remaining: Duration) -> Self {
        let remaining = wall_time::truncate(remaining);
        Self { limit: wait_limit(attempt, remaining), remaining, waited: Duration::ZERO, stage: Stage::Waiting }
    }

    /// The timeout of the call to the next grain, which has to outlast a cancellation.
    #[must_use]
    pub fn hop_timeout(&self) -> Duration {
        self.remaining.max(self.end().saturating_add(2 * MIN_PROBE_TIMEOUT))
    }

    /// How long to wait before asking again, given the recent latency of commits. `None` if the limit is reached.
    #[must_use]
    pub fn next_step(&self, commit_latency: Duration) -> Option<Duration> {
        let max = if self.stage == Stage::Waiting { wait_limit(u32::MAX, self.remaining) } else { self.end() };
        let limit = self.limit.saturating_add(AWAITED_COMMITS * wall_time::truncate(commit_latency)).min(max);
        (self.waited < limit).then(|| (limit - self.waited).min(FIRST_WAIT_LIMIT / 2))
    }

    /// Records a step or a probe. The backend `has_stalled` if it had commits in flight, and has completed none.
    pub const fn waited(&mut self, time: Duration, has_stalled: bool) {
        let time = wall_time::truncate(time);
        self.waited = self.waited.saturating_add(time);
        if has_stalled {
            self.limit = self.limit.saturating_add(time);
        }
    }

    /// How long to wait for the answer to a probe or a cancellation.
    #[must_use]
    pub fn probe_timeout(&self) -> Duration {
        wall_time::truncate(self.remaining.saturating_sub(self.waited) / 3).clamp(MIN_PROBE_TIMEOUT, FIRST_WAIT_LIMIT)
    }

    /// Handles the result of a probe. Returns `false` if the attempt is to be cancelled.
    pub fn extend(&mut self, stage: Stage) -> bool {
        let makes_progress = match stage {
            Stage::Waiting => false,
            Stage::Running | Stage::Forwarded => true,
            Stage::Storing => self.stage != Stage::Storing,
        };
        self.stage = stage;
        self.limit = self.waited.saturating_add(FIRST_WAIT_LIMIT);
        makes_progress && self.waited < self.end()
    }

    /// The end of the wait for a part that has begun. The rest is for the cancellation.
    fn end(&self) -> Duration {
        self.remaining - wall_time::truncate(self.remaining / 16)
    }
}

/// How long a grain waits for the next one to begin its part. It quadruples with each attempt, counted from 1, so that
/// a call reaches the front of a long mailbox. A quarter of the `remaining` time is kept for a fence, so that the
/// caller learns the outcome.
#[must_use]
pub fn wait_limit(attempt: u32, remaining: Duration) -> Duration {
    let grown = Duration::from_millis(wall_time::millis(FIRST_WAIT_LIMIT) << (2 * attempt.saturating_sub(1).min(16)));
    grown.min(wall_time::truncate(remaining) - wall_time::truncate(remaining / 4))
}
