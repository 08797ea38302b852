//! When failed work is retried, and when it is given up.
//!
//! The backoff is exponential with jitter, so that work which has failed together is not retried together. The jitter
//! is a hash of the work's id and its failures, and so needs neither a random generator nor a stored field.
//!
//! Source: Brooker, "Exponential Backoff And Jitter" (AWS Architecture Blog, 2015). Deviation: the jitter only
//! lengthens a backoff, by up to half, so that a step which gives up after a few failures does not do so sooner.
//! From the tenth failure on, the backoff is between two thirds of [`MAX_BACKOFF`] and all of it.

use core::time::Duration;

use gristmill_messages::StableHasher;

use crate::backoff::Backoff;
use crate::wall_time;

/// The backoff after the first failure, and the shortest one.
pub const MIN_BACKOFF: Duration = Duration::from_secs(1);

/// The longest backoff.
pub const MAX_BACKOFF: Duration = Duration::from_secs(10 * 60);

/// How long work with a fallback is tried.
pub const FALLBACK_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// A message of a topic may be old when it is first delivered, so it is retried at least this often.
const MIN_MESSAGE_RETRIES: u32 = 10;

/// The number of failures whose backoffs have no jitter. Programs may rely on 1 s, 2 s and 4 s.
const EXACT_BACKOFFS: u32 = 3;

/// The backoff of the work `id` after this many consecutive failures.
#[must_use]
pub fn backoff(id: &[u8], failures: u32) -> Duration {
    let shortest = shortest_backoff(failures);
    if failures <= EXACT_BACKOFFS { shortest } else { shortest + jitter(id, failures, shortest / 2) }
}

/// The lower bound of [`backoff`]. It doubles with each failure, and leaves room for the jitter.
#[must_use]
pub fn shortest_backoff(failures: u32) -> Duration {
    Backoff::new(MIN_BACKOFF, MAX_BACKOFF * 2 / 3).delay(failures.saturating_sub(1))
}

/// A lower bound for the sum of the backoffs after this many failures. It is exact for the first hour.
#[must_use]
pub fn total_backoff(id: &[u8], failures: u32) -> Duration {
    let summed = failures.min(24);
    let exact: Duration = (1..=summed).map(|failure| backoff(id, failure)).sum();
    exact + (failures - summed) * shortest_backoff(failures)
}

/// Whether work that has not succeeded since this time has run out of it.
#[must_use]
pub const fn has_expired(since: u64, now: u64) -> bool {
    now.saturating_sub(since) > wall_time::millis(FALLBACK_TIMEOUT)
}

/// Shortens a requested delay, so that the last attempt of work with a fallback begins as soon as it has expired.
pub(crate) fn before_fallback(delay: Duration, since: u64, now: u64) -> Duration {
    let expiry = wall_time::after(since, FALLBACK_TIMEOUT).saturating_add(1);
    // Work that has expired still waits for its open calls.
    delay.min(if now < expiry { wall_time::between(now, expiry) } else { MAX_BACKOFF })
}

/// Whether a failing message of a topic is given up, so that those behind it can follow. `earlier_failures` are the
/// consecutive ones of its handler before this one.
#[must_use]
pub const fn has_message_expired(published: u64, earlier_failures: u32, now: u64) -> bool {
    earlier_failures >= MIN_MESSAGE_RETRIES && has_expired(published, now)
}

/// A whole number of milliseconds up to `max`, which is independent for each id and attempt.
pub(crate) fn jitter(id: &[u8], attempt: u32, max: Duration) -> Duration {
    let hash = StableHasher::new().field(id).u64(attempt.into()).finish();
    Duration::from_millis(StableHasher::mix(hash) % wall_time::millis(max).saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backoffs(failures: u32) -> impl Iterator<Item = u128> {
        (0..1_000_u128).map(move |id| backoff(&id.to_be_bytes(), failures).as_millis())
    }

    #[test]
    fn backoff_is_between_a_second_and_ten_minutes() {
        assert!(backoffs(1).all(|backoff| backoff == 1_000));
        assert!(backoffs(4).all(|backoff| (8_000..=12_000).contains(&backoff)));
        assert!(backoffs(u32::MAX).all(|backoff| (400_000..=600_000).contains(&backoff)));
    }

    #[test]
    fn backoffs_are_spread_evenly() {
        for second in 8..12 {
            let count = backoffs(4).filter(|backoff| backoff / 1_000 == second).count();
            assert!((200..300).contains(&count), "{count} of 1,000 in second {second}");
        }
    }
}
