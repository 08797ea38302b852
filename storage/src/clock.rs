//! The wall clock used for stored timestamps.
#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "not reached in a simulation")]

use std::collections::HashMap;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use tokio::runtime::{Handle, Id};
use tokio::time::Instant;

use crate::environment::simulated_time;
use crate::sync::lock;

/// The offsets by which tests have advanced the wall clock, per runtime. Only tests set this.
static JUMPS: OnceLock<Mutex<HashMap<Id, Duration>>> = OnceLock::new();

/// Returns the time since the Unix epoch. If a test has paused Tokio's clock, this clock follows it.
#[must_use]
pub fn since_1970() -> Duration {
    if let Some(simulated) = simulated_time() {
        return simulated;
    }
    let jumped = || lock(JUMPS.get()?).get(&Handle::try_current().ok()?.id()).copied();
    let since_1970 = if has_test_util() { pausable_time() } else { host_time() };
    since_1970 + jumped().unwrap_or_default()
}

fn pausable_time() -> Duration {
    static ANCHOR: OnceLock<(Duration, std::time::Instant)> = OnceLock::new();
    let before = std::time::Instant::now();
    let tokio = Instant::now().into_std();
    let after = std::time::Instant::now();
    // Adding the difference between two clocks would step back whenever the thread is preempted between reading them.
    if (before..=after).contains(&tokio) {
        host_time()
    } else {
        let (wall, anchor) = *ANCHOR.get_or_init(|| (host_time(), after));
        (wall + tokio.saturating_duration_since(anchor)).saturating_sub(anchor.saturating_duration_since(tokio))
    }
}

/// Like [`since_1970`], but only a simulation replaces this clock: it ignores a paused runtime and its jumps.
#[must_use]
pub fn system_time() -> Duration {
    simulated_time().unwrap_or_else(host_time)
}

/// Advances the wall clock of all nodes on the current runtime.
pub fn jump_clock(by: Duration) {
    *lock(JUMPS.get_or_init(Mutex::default)).entry(Handle::current().id()).or_default() += by;
}

/// Returns the wall clock time in milliseconds since the Unix epoch.
#[must_use]
pub fn wall_clock() -> u64 {
    milliseconds(since_1970())
}

/// Converts a duration to milliseconds, capped at 1,000 years so that sums fit in a database column.
#[must_use]
pub fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX).min(1_000 * 365 * 24 * 60 * 60 * 1_000)
}

/// Whether any crate of the program enables Tokio's feature `test-util`. Only then does the glob import have a `pause`,
/// which shadows the outer one.
#[allow(dead_code, unused_imports, reason = "one of the two is unused, depending on the feature")]
#[must_use]
pub fn has_test_util() -> bool {
    const fn pause() {}
    let outer = std::any::Any::type_id(&pause);
    {
        use tokio::time::*;
        std::any::Any::type_id(&pause) != outer
    }
}

fn host_time() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}
