//! Waits for a condition by polling it.
//!
//! Most tests need only [`eventually`]. A test that depends on the timeout or on the interval states them in a
//! [`Wait`]. The asynchronous functions use Tokio's clock: if it is paused, each interval advances it.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Only a failing test waits this long.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the condition holds. Panics after [`TIMEOUT`].
pub async fn eventually(what: &str, holds: impl AsyncFnMut() -> bool) {
    Wait::up_to(TIMEOUT).until(what, holds).await;
}

/// Repeats an attempt until it succeeds. Panics after [`TIMEOUT`].
pub async fn eventually_ok<T, E: Debug>(what: &str, attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    Wait::up_to(TIMEOUT).until_ok(what, attempt).await
}

/// Like [`eventually`], outside a runtime.
#[track_caller]
pub fn eventually_blocking(what: &str, holds: impl FnMut() -> bool) {
    Wait::up_to(TIMEOUT).every(Duration::from_millis(25)).until_blocking(what, holds);
}

/// [`Wait::poll`] with an interval in proportion to the timeout, which may be hours of paused time.
pub async fn poll<T>(timeout: Duration, read: impl AsyncFnMut() -> T, accept: impl Fn(&T) -> bool) -> T {
    Wait::up_to(timeout).every(timeout / 600).poll(read, accept).await
}

/// A timeout and a polling interval. The timeout does not interrupt an attempt.
#[derive(Debug, Clone, Copy)]
pub struct Wait {
    timeout: Duration,
    interval: Duration,
}

impl Wait {
    /// Polls every 10 ms.
    pub const fn up_to(timeout: Duration) -> Self {
        Self { timeout, interval: Duration::from_millis(10) }
    }

    pub const fn every(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// Waits until the condition holds, or panics.
    pub async fn until(self, what: &str, holds: impl AsyncFnMut() -> bool) {
        assert!(self.poll(holds, |holds| *holds).await, "timed out waiting until {what}");
    }

    /// Repeats an attempt until it succeeds, or panics with the last error.
    pub async fn until_ok<T, E: Debug>(self, what: &str, attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
        let result = self.poll(attempt, Result::is_ok).await;
        result.unwrap_or_else(|error| panic!("timed out waiting until {what}: {error:?}"))
    }

    /// Returns the first accepted value, or panics with the last one.
    pub async fn value<T: Debug>(self, read: impl AsyncFnMut() -> T, accept: impl Fn(&T) -> bool) -> T {
        let value = self.poll(read, &accept).await;
        assert!(accept(&value), "timed out; last value: {value:?}");
        value
    }

    /// Returns the first accepted value, or the last one for the caller to assert on.
    pub async fn poll<T>(self, mut read: impl AsyncFnMut() -> T, accept: impl Fn(&T) -> bool) -> T {
        let deadline = Instant::now() + self.timeout;
        loop {
            let value = read().await;
            if accept(&value) || Instant::now() >= deadline {
                return value;
            }
            sleep(self.interval).await;
        }
    }

    /// Waits until `read` returns this value, or panics with the last one.
    ///
    /// This is the method for a spawned task: the compiler cannot prove that the future of a borrowing `AsyncFnMut` is
    /// `Send`.
    pub async fn becomes<T: PartialEq + Debug, F: Future<Output = T>>(self, read: impl Fn() -> F, expected: T) {
        let deadline = Instant::now() + self.timeout;
        loop {
            let found = read().await;
            if found == expected {
                return;
            }
            assert!(Instant::now() < deadline, "{found:?} instead of {expected:?}");
            sleep(self.interval).await;
        }
    }

    /// Like [`until`](Self::until), outside a runtime.
    #[track_caller]
    pub fn until_blocking(self, what: &str, holds: impl FnMut() -> bool) {
        assert!(self.poll_blocking(holds, |holds| *holds).is_ok(), "timed out waiting until {what}");
    }

    /// Like [`value`](Self::value), outside a runtime.
    #[track_caller]
    pub fn value_blocking<T: Debug>(self, read: impl FnMut() -> T, accept: impl Fn(&T) -> bool) -> T {
        self.poll_blocking(read, accept).expect("timed out; last value")
    }

    fn poll_blocking<T>(self, mut read: impl FnMut() -> T, accept: impl Fn(&T) -> bool) -> Result<T, T> {
        let began = std::time::Instant::now();
        loop {
            let value = read();
            if accept(&value) {
                return Ok(value);
            }
            if began.elapsed() >= self.timeout {
                return Err(value);
            }
            std::thread::sleep(self.interval);
        }
    }
}
