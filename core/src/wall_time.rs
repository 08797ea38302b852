//! Arithmetic between points in wall-clock time and [`Duration`]s.
//!
//! A point is a `u64` of milliseconds since 1970, because rows and keys store it in that form. These functions round a
//! duration down to whole milliseconds. They saturate, so a time from a peer or a damaged row causes no panic.
//!
//! Creating a `Duration` takes a division. Code that runs in each turn therefore compares with the [`millis`] of a
//! constant, which the compiler evaluates.

use core::time::Duration;

/// The point that is `length` after `time`.
#[inline]
#[must_use]
pub const fn after(time: u64, length: Duration) -> u64 {
    time.saturating_add(millis(length))
}

/// The point that is `length` before `time`.
#[inline]
#[must_use]
pub const fn before(time: u64, length: Duration) -> u64 {
    time.saturating_sub(millis(length))
}

/// The time from `start` to `end`, or zero if `start` is later.
#[inline]
#[must_use]
pub const fn between(start: u64, end: u64) -> Duration {
    Duration::from_millis(end.saturating_sub(start))
}

/// The time between two points in either order, since a clock may be set back.
#[inline]
#[must_use]
pub const fn distance(one: u64, other: u64) -> Duration {
    Duration::from_millis(one.abs_diff(other))
}

/// Rounds a duration down to the resolution of a point.
#[inline]
#[must_use]
pub const fn truncate(length: Duration) -> Duration {
    Duration::from_millis(millis(length))
}

/// Like [`Duration::as_millis`], without 128-bit arithmetic.
#[inline]
#[must_use]
pub const fn millis(length: Duration) -> u64 {
    length.as_secs().saturating_mul(1_000).saturating_add(length.subsec_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fraction_of_a_millisecond_is_dropped() {
        let length = Duration::from_micros(1_002_999);
        assert_eq!([after(5_000, length), before(5_000, length)], [6_002, 3_998]);
        assert_eq!(truncate(length), Duration::from_millis(1_002));
    }

    #[test]
    fn extreme_times_saturate() {
        assert_eq!([after(1, Duration::MAX), before(1, Duration::MAX)], [u64::MAX, 0]);
        assert_eq!(between(u64::MAX, 0), Duration::ZERO);
        assert_eq!(millis(distance(u64::MAX, 1)), u64::MAX - 1);
    }
}
