//! Bounds the crashes that a poison message causes, without blaming the work that ran beside it.
//!
//! Work that crashes its process cannot record that itself. A *suspect* therefore stores its member's id before it
//! runs: a call in its attempt marker, and a job in its claim. If a later activation finds the id of a member that is
//! gone, it counts a crash (a *death*).
//!
//! A crash counts against all work that was running. To single out the culprit, such work is retried at different
//! times, and in ever smaller groups. The attempt whose crash would reject it runs without any other that has crashed.
//!
//! The groups shrink from the fourth crash on, and the backoff grows to 64 s. Each subscriber and each run of a series
//! has its own count. The first few crashes of a call or a message may precede its marker, and are then not counted. A
//! deactivation, a graceful shutdown or a failure of the backend is no crash, unless the end of the attempt cannot be
//! recorded either.
//!
//! `transaction/job/crashes.rs` also bounds the crashes of a whole queue of jobs.

use core::num::NonZeroUsize;
use core::time::Duration;

use super::retry;
use crate::wall_time;

/// The number of recorded crashes after which work is rejected.
pub const MAX_DEATHS: u32 = 8;

/// Work that is overdue by this time may have run before.
pub const SUSPECT_AGE: Duration = Duration::from_secs(1);

/// An attempt that has run for this long gives up its permit if other work waits for it. A job then counts as
/// recovered, whereas a call keeps its crashes.
pub const MAX_ISOLATION: Duration = Duration::from_secs(60 * 60);

/// What follows a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterCrash {
    /// The work runs again at once, because a single crash is rarely its fault.
    Retry,
    /// It runs again after this backoff.
    Pause(Duration),
    /// It is a poison message.
    Reject,
}

/// Decides about the work `id`, whose `deaths` include the latest crash.
#[must_use]
pub fn after_crash(id: &[u8], deaths: u32) -> AfterCrash {
    match deaths {
        0 | 1 => AfterCrash::Retry,
        MAX_DEATHS.. => AfterCrash::Reject,
        _ => {
            let longest = longest_pause(deaths);
            AfterCrash::Pause(longest - retry::jitter(id, deaths, longest / 2))
        }
    }
}

/// The upper bound of [`AfterCrash::Pause`].
#[must_use]
pub fn longest_pause(deaths: u32) -> Duration {
    retry::shortest_backoff(deaths)
}

/// Whether work that a new activation finds may have crashed a process. That needs a member that has gone since the
/// work became due, so a backlog alone causes no attempt markers. See [`Environment::last_departure`].
///
/// [`Environment::last_departure`]: crate::transaction::Environment::last_departure
#[must_use]
pub const fn is_suspect(due: u64, now: u64, last_departure: u64) -> bool {
    is_overdue(due, now) && (due <= last_departure || due > now)
}

/// Whether work that was due at this time may have run before. The clock that has set it may be ahead.
#[must_use]
pub const fn is_overdue(due: u64, now: u64) -> bool {
    now.abs_diff(due) > wall_time::millis(SUSPECT_AGE)
}

/// How many attempts with recorded crashes may run on a member while this one does. `None` if it has no crash.
#[must_use]
pub const fn isolation(deaths: u32) -> Option<NonZeroUsize> {
    match deaths {
        0 => None,
        // The recovery from a few unrelated crashes is not slowed down.
        1..=3 => Some(NonZeroUsize::MAX),
        _ => NonZeroUsize::new(4_usize.pow((MAX_DEATHS - 1).saturating_sub(deaths))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_work_is_suspect_only_after_a_departure() {
        let now = wall_time::after(1_000, 2 * SUSPECT_AGE);
        assert_eq!([999, 1_000].map(|departure| is_suspect(1_000, now, departure)), [false, true]);
        assert!(!is_suspect(now - 1, now, now));
    }

    #[test]
    fn only_an_attempt_that_ran_alone_is_rejected() {
        assert_eq!([4, 5, 6, 7].map(isolation), [64, 16, 4, 1].map(NonZeroUsize::new));
        assert_eq!(after_crash(b"id", 1), AfterCrash::Retry);
        let pauses = Duration::from_secs(32)..=Duration::from_secs(64);
        assert!(matches!(after_crash(b"id", 7), AfterCrash::Pause(pause) if pauses.contains(&pause)));
        assert_eq!(after_crash(b"id", 8), AfterCrash::Reject);
    }
}
