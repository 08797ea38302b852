//! The rows that a member may have in flight, and their division between calls and background work.

use core::time::Duration;

use super::baseline::Baseline;
use super::estimate::Throughput;
use super::work::{Class, Deadline, LONG_TIMEOUT, Micros, TARGET_MICROS};

/// The latency at which the window stops growing, unless twice the baseline is more. It is a tenth of the default
/// timeout of a call.
pub const TARGET: Duration = Duration::from_micros(TARGET_MICROS);

/// The lowest target of background work, and the most by which a higher one exceeds the baseline.
const BACKGROUND_TARGET: Micros = 50_000;
const MAX_BACKGROUND_QUEUEING: Micros = 200_000;

/// No baseline raises a target beyond half of the default timeout.
const MAX_TARGET: Micros = 2_500_000;

/// The rows of an idle member, and the permits of an idle queue.
pub(super) const FLOOR: u32 = 16;

/// The rows by which the first permits of calls may exceed the window. It bounds a flood of many methods.
const RESERVE: u32 = 8 * FLOOR;

/// The time over which the rows of calls are compared with those of background work.
const SHARE_PERIOD: Micros = 1_000_000;

/// The window doubles with each round trip. A call whose timeout is shorter than this many cannot wait for that.
const RAMP_UP_ROUND_TRIPS: Micros = 40;

/// A call may have to wait, and to load its grain before it commits. So its target is this fraction of its timeout.
const TARGETS_PER_TIMEOUT: Micros = 4;

#[derive(Debug, Default)]
pub(super) struct Window {
    /// The size of the backend's pool, or 0. That many queries form no queue.
    pub(super) connections: u32,
    pub(super) baseline: Baseline,
    /// Both count the rows of all classes, each over its own allowed latency.
    for_calls: Throughput,
    for_background: Throughput,
    /// The throughput of all other classes, minus that of background work. It can be negative.
    lead_of_calls: Throughput,
    calls: Held,
    activations: Held,
    background: Held,
}

/// The commits that a class has in flight.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Held {
    /// The number of queues that have any.
    pub(super) queues: u32,
    pub(super) rows: u32,
}

impl Window {
    #[inline]
    pub(super) fn size(&self, now: Micros) -> f32 {
        let period = self.allowed_latency(Class::Call, LONG_TIMEOUT);
        floor_for(period) + self.for_calls.returned_in(now, period)
    }

    /// Whether the floor is more than half of its size.
    pub(super) fn is_near_floor(&self, now: Micros) -> bool {
        self.size(now) < 2.0 * floor_for(self.allowed_latency(Class::Call, LONG_TIMEOUT))
    }

    #[inline]
    pub(super) fn has_room(&self, now: Micros, class: Class) -> bool {
        let held = self.held_rows();
        let is_within_share = || {
            let period = self.background_target();
            self.background.rows < self.share_of_background()
                || held < floor_for(period) + self.for_background.returned_in(now, period)
        };
        held < self.size(now) && (class != Class::Background || is_within_share())
    }

    #[inline]
    pub(super) fn has_reserve(&self, now: Micros) -> bool {
        self.held_rows() < self.size(now) + RESERVE as f32
    }

    #[inline]
    const fn held_rows(&self) -> f32 {
        (self.calls.rows + self.activations.rows + self.background.rows) as f32
    }

    /// The rows that background work may hold above its target, if the window has room. It may hold as many as calls
    /// only while it writes fewer rows than they do. Otherwise both would keep lengthening the backend's queue.
    fn share_of_background(&self) -> u32 {
        if self.lead_of_calls.is_positive() { self.calls.rows.max(FLOOR) } else { FLOOR }
    }

    /// Background work often reads before it commits, so twice the baseline would leave it no room to grow. But the
    /// queue that it causes delays calls, and can raise the next measurement of the baseline. So that has a bound.
    #[inline]
    pub(super) fn background_target(&self) -> Micros {
        let baseline = self.baseline.measured;
        (baseline + (2 * baseline).min(MAX_BACKGROUND_QUEUEING)).clamp(BACKGROUND_TARGET, MAX_TARGET)
    }

    /// The latency of commits at which permits stop growing. While a higher baseline is suspected, that of calls may
    /// be up to half of their timeout. An overload is still measured by the target. So a wrong suspicion ends when a
    /// round shows that calls exceed the capacity.
    #[inline]
    pub(super) fn allowed_latency(&self, class: Class, timeout: u32) -> Micros {
        let target = raised(target_of(timeout), self.baseline.measured);
        let suspected = if class == Class::Background { 0 } else { self.baseline.suspected };
        target.max((2 * suspected).min(Micros::from(timeout / 2)))
    }

    #[inline]
    pub(super) const fn held_by(&mut self, class: Class) -> &mut Held {
        match class {
            Class::Call => &mut self.calls,
            Class::Activation | Class::BackgroundActivation => &mut self.activations,
            Class::Background => &mut self.background,
        }
    }

    /// Whether a burst of such calls would time out while the window grows.
    pub(super) fn grows_too_slowly_for(&self, deadline: Deadline) -> bool {
        deadline.timeout() < RAMP_UP_ROUND_TRIPS * self.baseline.highest()
    }

    /// Keeps the window as it is, instead of recording the return of a permit.
    pub(super) const fn hold(&mut self, now: Micros) {
        self.for_calls.hold(now);
        self.for_background.hold(now);
    }

    /// Records a successful commit.
    #[inline]
    pub(super) fn record_commit(&mut self, now: Micros, class: Class, latency: Micros, rows: u16) {
        let is_background = class == Class::Background;
        self.baseline.record(now, latency, if is_background { 0 } else { rows });
        self.lead_of_calls.record(now, SHARE_PERIOD, if is_background { -f32::from(rows) } else { rows.into() });
    }

    /// Records the rows that the return of a permit has earned.
    #[inline]
    pub(super) fn record_earned(&mut self, now: Micros, latency: Micros, rows: f32) {
        self.for_calls.record(now, self.allowed_latency(Class::Call, LONG_TIMEOUT), rows);
        let target = self.background_target();
        self.for_background.record(now, target, rows * (target as f32 / latency as f32).min(1.0));
    }
}

/// A target is at least twice the baseline, because fewer permits would make no commit much faster.
#[inline]
pub(super) fn raised(target: Micros, baseline: Micros) -> Micros {
    (2 * baseline).clamp(target, MAX_TARGET)
}

/// The floor grows with the target, so that it stands for the same throughput at any latency.
#[inline]
pub(super) fn floor_for(target: Micros) -> f32 {
    FLOOR as f32 * target as f32 / TARGET_MICROS as f32
}

#[inline]
pub(super) const fn target_of_class(class: Class) -> Micros {
    if matches!(class, Class::Background) { BACKGROUND_TARGET } else { TARGET_MICROS }
}

/// A call with a short timeout needs a shorter target.
#[inline]
pub(super) fn target_of(timeout: u32) -> Micros {
    (Micros::from(timeout) / TARGETS_PER_TIMEOUT).clamp(1, TARGET_MICROS)
}

/// In microseconds.
#[inline]
pub(super) fn timeout_of(deadline: Option<Deadline>) -> u32 {
    deadline.map_or(LONG_TIMEOUT, |deadline| deadline.timeout().min(LONG_TIMEOUT.into()) as u32)
}
