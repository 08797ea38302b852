//! The wall clock. It is defined in the storage crate, whose backends need the same one.

use gristmill_core::work::recurrence::Calendar;
pub(crate) use gristmill_storage::internal::{milliseconds, since_1970, wall_clock};

/// Evaluates the calendar rules of recurring calls.
#[cfg(feature = "calendar")]
pub(crate) const CALENDAR: Calendar = super::calendar::first_time;
#[cfg(not(feature = "calendar"))]
pub(crate) const CALENDAR: Calendar = |_, _, _| Err(gristmill_core::work::recurrence::RecurrenceError::Unsupported);
