//! Rate limiting for warnings, so that a burst of failures does not flood the log.

#[cfg(feature = "serde")]
mod distinct;

use std::sync::Mutex;
use std::time::Duration;

use gristmill_messages::logging;
use tokio::time::Instant;

#[cfg(feature = "serde")]
pub(crate) use self::distinct::Distinct;
use crate::runtime::sync::lock;

/// The number of occurrences that are reported in one [`PERIOD`].
const LIMIT: u64 = 10;

const PERIOD: Duration = Duration::from_secs(1);

/// A fixed-window rate limiter that counts what it suppresses.
#[derive(Debug, Default)]
pub(crate) struct Throttle(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
    /// None before the first occurrence.
    end: Option<Instant>,
    admitted: u64,
    suppressed: u64,
}

impl Throttle {
    /// Counts an occurrence, and returns whether it should be reported.
    pub(crate) fn admit(&self) -> bool {
        let mut window = lock(&self.0);
        let now = Instant::now();
        if window.end.is_none_or(|end| end <= now) {
            window.end = Some(now + PERIOD);
            window.admitted = 0;
        }

        let is_admitted = window.admitted < LIMIT;
        if is_admitted {
            window.admitted += 1;
        } else {
            window.suppressed += 1;
        }

        is_admitted
    }

    /// Logs how many warnings were suppressed, once per period, until it is dropped.
    pub(crate) async fn log_periodically(&self) {
        loop {
            tokio::time::sleep(PERIOD).await;
            self.log_suppressed();
        }
    }

    pub(crate) fn log_suppressed(&self) {
        let count = std::mem::take(&mut lock(&self.0).suppressed);
        if count > 0 {
            logging::warn!(count, "more warnings about failed calls were suppressed");
        }
    }
}
