//! The limits of a queue or a grain, and their use.
//!
//! A rate gives each step a *nominal* time, one interval after that of the previous step. A step may be late by a
//! tolerance without delaying the next, because timers are coarse. The interval is longer by as much, so no period has
//! too many steps.
//!
//! Source: the generic cell rate algorithm (GCRA), without bursts.

use core::time::Duration;

use crate::transaction::job::schema::Binding;

/// A point in wall-clock time, in microseconds since 1970.
pub(super) type Micros = u64;

/// The tolerance of a rate is a hundredth of its period, and at most this.
const MAX_TOLERANCE: Duration = Duration::from_millis(10);

/// What a program allows the jobs of a queue, or of a whole grain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    /// The number of jobs with a permit.
    pub concurrency: usize,
    /// The number of open jobs.
    pub max_open: usize,
    /// No step begins before this time, in milliseconds since 1970.
    pub not_before: u64,
    /// A queue with a higher one is served first.
    pub priority: i32,
    /// The time between two steps.
    interval: Micros,
    tolerance: Micros,
}

/// A limit, and how much of it is used.
#[derive(Debug)]
pub(super) struct Meter {
    /// An error if nothing may begin, for a reason other than a limit of zero.
    pub(super) limit: Result<Limit, Binding>,
    /// The version of the snapshot that the limit is from.
    pub(super) version: Option<u64>,
    /// The jobs that have a permit.
    pub(super) permits: usize,
    /// The jobs that an earlier activation has claimed. They may be in a step.
    pub(super) foreign: usize,
    /// The number of open jobs in the last snapshot.
    pub(super) open: usize,
    /// The steps that may begin, and have not yet.
    pub(super) grants: usize,
    /// The nominal times of the last of them, and of the last step that has begun. Zero if there is none.
    last_grant: Micros,
    last_step: Micros,
    /// The time of the last step in the last snapshot, in milliseconds.
    stored_step: u64,
}

impl Limit {
    /// No limit.
    pub const NONE: Self =
        Self { concurrency: usize::MAX, max_open: usize::MAX, not_before: 0, priority: 0, interval: 0, tolerance: 0 };

    /// Lets at most `count` steps begin in any `period`, in addition to any earlier rate.
    #[must_use]
    pub fn with_rate(self, count: u32, period: Duration) -> Self {
        let tolerance = micros(MAX_TOLERANCE.min(period / 100));
        let interval = match count {
            0 => Micros::MAX,
            _ => micros(period).saturating_add(tolerance).div_ceil(count.into()),
        };
        let tolerance = if self.interval == 0 { tolerance } else { tolerance.min(self.tolerance) };
        if interval == 0 { self } else { Self { interval: interval.max(self.interval), tolerance, ..self } }
    }

    pub(super) const fn is_zero(&self) -> bool {
        self.concurrency == 0 || self.interval == Micros::MAX
    }
}

impl Meter {
    pub(super) const fn new() -> Self {
        Self {
            limit: Err(Binding::None),
            version: None,
            permits: 0,
            foreign: 0,
            open: 0,
            grants: 0,
            last_grant: 0,
            last_step: 0,
            stored_step: 0,
        }
    }

    /// Why nothing may begin until the limit changes.
    pub(super) const fn pause(&self) -> Option<Binding> {
        match &self.limit {
            Ok(limit) if limit.is_zero() => Some(Binding::Paused),
            Ok(_) => None,
            Err(binding) => Some(*binding),
        }
    }

    pub(super) fn limit(&self) -> Limit {
        self.limit.unwrap_or(Limit::NONE)
    }

    pub(super) fn is_full(&self) -> bool {
        self.permits + self.foreign >= self.limit().concurrency
    }

    /// Whether permits are scarce, and not only the rate.
    pub(super) fn is_half_full(&self) -> bool {
        self.permits + self.foreign >= self.limit().concurrency.div_ceil(2)
    }

    /// Whether a job that has its permit may begin. The limit may have fallen since the grant.
    pub(super) fn may_begin(&self, is_in_step: bool, now: Micros) -> bool {
        let has_room = is_in_step || self.permits + self.foreign <= self.limit().concurrency;
        self.pause().is_none() && has_room && self.next_after(self.last_step) <= now
    }

    /// The earliest time of the next grant.
    pub(super) fn next_grant(&self) -> Micros {
        self.next_after(if self.grants > 0 { self.last_step.max(self.last_grant) } else { self.last_step })
    }

    /// The limit on time that keeps a step from beginning now.
    pub(super) fn delay(&self, now: Micros) -> Option<Binding> {
        let is_early = now < self.limit().not_before.saturating_mul(1_000);
        (now < self.next_grant()).then_some(if is_early { Binding::NotBefore } else { Binding::Rate })
    }

    /// Call it before the grant is counted.
    pub(super) fn grant(&mut self, now: Micros) {
        self.last_grant = self.next_grant().max(now.saturating_sub(self.limit().tolerance));
    }

    /// Returns the time to store, if a rate applies.
    pub(super) fn begin(&mut self, now: Micros) -> Option<u64> {
        let limit = self.limit();
        if limit.interval == 0 {
            return None;
        }
        self.last_step = self.next_after(self.last_step).max(now.saturating_sub(limit.tolerance));
        Some(self.last_step / 1_000)
    }

    /// Takes note of what a stored snapshot shows of earlier activations.
    pub(super) fn observe(&mut self, open: usize, foreign: usize, stored_step: u64, now: Micros) {
        if foreign > 0 && self.foreign == 0 {
            self.last_step = now;
        }
        let stored = stored_step.saturating_mul(1_000);
        if stored_step != self.stored_step && stored > self.last_step {
            // The stored time is rounded down.
            self.last_step = stored.saturating_add(999);
        }
        // The clock may have been set back, or be behind that of another member.
        self.last_step = self.last_step.min(now);
        self.last_grant = self.last_grant.min(now);
        self.stored_step = stored_step;
        self.open = open;
        self.foreign = foreign;
    }

    /// The earliest time of the step after the next.
    pub(super) fn second_step(&self, now: Micros) -> Micros {
        if self.pause().is_some() {
            Micros::MAX
        } else {
            self.next_grant().max(now).saturating_add(self.limit().interval)
        }
    }

    /// From when the last step delays no other. `None` while the limit is unknown, or a pause hides it.
    pub(super) fn end_of_interval(&self) -> Option<Micros> {
        let limit = self.limit.ok().filter(|limit| !limit.is_zero())?;
        Some(self.last_step.saturating_add(limit.interval))
    }

    fn next_after(&self, last: Micros) -> Micros {
        let limit = self.limit();
        let paced = if last == 0 { 0 } else { last.saturating_add(limit.interval) };
        paced.max(limit.not_before.saturating_mul(1_000))
    }
}

pub(super) fn micros(time: Duration) -> Micros {
    Micros::try_from(time.as_micros()).unwrap_or(Micros::MAX)
}
