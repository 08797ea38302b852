//! The wall clock. It is defined in the storage crate, whose backends need the same one.

use gristmill_core::work::recurrence::Calendar;
pub(crate) use gristmill_storage::internal::{milliseconds, since_1970, system_time, wall_clock};

/// A wall clock that may lag by up to [`Self::RESOLUTION`], for a caller that has just read the monotonic one.
#[cfg(feature = "serde")]
#[derive(Default)]
pub(crate) struct CoarseClock {
    valid_until: Option<tokio::time::Instant>,
    wall_clock: u64,
}

#[cfg(feature = "serde")]
impl CoarseClock {
    const RESOLUTION: std::time::Duration = std::time::Duration::from_millis(100);

    #[inline]
    pub(crate) fn read(&mut self, now: tokio::time::Instant) -> u64 {
        if self.valid_until.is_none_or(|end| end <= now) {
            *self = Self { valid_until: Some(now + Self::RESOLUTION), wall_clock: wall_clock() };
        }
        self.wall_clock
    }
}

/// Evaluates the calendar rules of recurring calls.
#[cfg(feature = "calendar")]
pub(crate) const CALENDAR: Calendar = super::calendar::first_time;
#[cfg(not(feature = "calendar"))]
pub(crate) const CALENDAR: Calendar = |_, _, _| Err(gristmill_core::work::recurrence::RecurrenceError::Unsupported);
