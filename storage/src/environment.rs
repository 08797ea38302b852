//! The random numbers and the wall clock of a node, which a simulation replaces so that a seed replays exactly.
//!
//! Never take a secret or a nonce from here. `gristmill-transport`, which creates them, cannot depend on this crate.
#![expect(clippy::disallowed_methods, reason = "these are their replacements")]

use std::cell::RefCell;
use std::time::Duration;

use rand::distr::uniform::{SampleRange, SampleUniform};
use rand::distr::{Distribution, StandardUniform};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

thread_local! {
    /// It has no destructor, so the destructors of other thread-locals can still read it.
    static CURRENT: RefCell<Option<Environment>> = const { RefCell::new(None) };
}

/// The random number generator and the wall clock of a simulated process.
#[derive(Debug, Clone)]
pub struct Environment {
    generator: Xoshiro256PlusPlus,
    since_1970: Duration,
    at: Instant,
}

/// Ends a [scope](Environment::scope), also if it panics.
struct ScopeGuard<'a> {
    owner: &'a mut Environment,
    outer: Option<Environment>,
}

impl Environment {
    /// Creates an environment whose wall clock reads `since_1970` at `at`, and follows Tokio's clock from there.
    #[must_use]
    pub fn new(seed: u64, since_1970: Duration, at: Instant) -> Self {
        Self { generator: Xoshiro256PlusPlus::seed_from_u64(seed), since_1970, at }
    }

    /// Sets the wall clock, so that it reads `since_1970` at `at`.
    pub const fn set_clock(&mut self, since_1970: Duration, at: Instant) {
        self.since_1970 = since_1970;
        self.at = at;
    }

    /// Applies this environment to the current thread while `run` runs. Scopes may be nested.
    pub fn scope<R>(&mut self, run: impl FnOnce() -> R) -> R {
        let outer = CURRENT.replace(Some(self.clone()));
        let _guard = ScopeGuard { owner: self, outer };
        run()
    }

    fn time(&self) -> Duration {
        let now = Instant::now();
        let later = self.since_1970 + now.saturating_duration_since(self.at);
        later.saturating_sub(self.at.saturating_duration_since(now))
    }
}

impl Drop for ScopeGuard<'_> {
    fn drop(&mut self) {
        if let Some(advanced) = CURRENT.replace(self.outer.take()) {
            *self.owner = advanced;
        }
    }
}

/// Whether this thread is running a simulated process, which must not depend on its host or on other threads.
#[must_use]
pub fn is_simulated() -> bool {
    CURRENT.with_borrow(Option::is_some)
}

/// Returns a random value, which is predictable in a simulation.
#[must_use]
pub fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    CURRENT.with_borrow_mut(|current| match current {
        Some(environment) => environment.generator.random(),
        None => rand::random(),
    })
}

/// Like [`random`], within a range that must not be empty.
pub fn random_range<T: SampleUniform>(range: impl SampleRange<T>) -> T {
    CURRENT.with_borrow_mut(|current| match current {
        Some(environment) => environment.generator.random_range(range),
        None => rand::random_range(range),
    })
}

/// The time since the Unix epoch, if this thread is running a simulated process.
pub(crate) fn simulated_time() -> Option<Duration> {
    CURRENT.with_borrow(|current| current.as_ref().map(Environment::time))
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn seeded(seed: u64) -> Environment {
        Environment::new(seed, HOUR, Instant::now())
    }

    fn draw() -> [u64; 2] {
        [random(), random_range(0..u64::MAX)]
    }

    #[test]
    fn seed_determines_the_numbers_across_scopes() {
        let expected = seeded(1).scope(|| [draw(), draw()]);
        let mut same = seeded(1);
        assert_eq!([same.scope(draw), same.scope(draw)], expected);
        assert_ne!(seeded(2).scope(draw), expected[0]);
    }

    #[test]
    fn panic_restores_the_outer_environment() {
        let drawn = seeded(1).scope(|| {
            catch_unwind(AssertUnwindSafe(|| seeded(2).scope(|| panic!("on purpose")))).unwrap_err();
            draw()
        });
        assert_eq!(drawn, seeded(1).scope(draw));
        assert!(!is_simulated());
    }

    #[tokio::test(start_paused = true)]
    async fn wall_clock_follows_tokio_from_where_it_was_set() {
        let mut environment = seeded(1);
        tokio::time::advance(HOUR).await;
        assert_eq!(environment.scope(simulated_time), Some(HOUR * 2));

        environment.set_clock(HOUR * 10, Instant::now() + HOUR);
        assert_eq!(environment.scope(simulated_time), Some(HOUR * 9));
    }
}
