//! The wall clock, from which stored times are taken.

use std::collections::HashMap;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use tokio::runtime::{Handle, Id};
use tokio::time::Instant;

use crate::sync::lock;

/// How far tests have moved the wall clock of their runtimes. Never set in other programs.
static JUMPS: OnceLock<Mutex<HashMap<Id, Duration>>> = OnceLock::new();

/// The wall clock. Where a test has paused the time of tokio, it stands still, too.
#[must_use]
pub fn since_1970() -> Duration {
    static ANCHOR: OnceLock<(Duration, std::time::Instant)> = OnceLock::new();
    let wall = || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let jumped = || lock(JUMPS.get()?).get(&Handle::try_current().ok()?.id()).copied();
    let (before, tokio, after) = (std::time::Instant::now(), Instant::now().into_std(), std::time::Instant::now());
    // Adding the difference between two clocks would step back whenever the thread is preempted between reading them.
    let since_1970 = if (before..=after).contains(&tokio) {
        wall()
    } else {
        let (wall, anchor) = *ANCHOR.get_or_init(|| (wall(), after));
        (wall + tokio.saturating_duration_since(anchor)).saturating_sub(anchor.saturating_duration_since(tokio))
    };
    since_1970 + jumped().unwrap_or_default()
}

/// Moves the wall clock of all nodes on the current runtime ahead.
pub fn jump_clock(by: Duration) {
    *lock(JUMPS.get_or_init(Mutex::default)).entry(Handle::current().id()).or_default() += by;
}

/// The wall clock, in milliseconds since 1970.
#[must_use]
pub fn wall_clock() -> u64 {
    milliseconds(since_1970())
}

/// At most a thousand years, so that sums fit the columns of a database.
#[must_use]
pub fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX).min(1_000 * 365 * 24 * 60 * 60 * 1_000)
}
