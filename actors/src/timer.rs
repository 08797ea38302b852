//! Deadlines and timers.

use std::collections::HashMap;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use ractor::ActorRef;
use tokio::runtime::{Handle, Id};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::sync::lock;

/// How far tests have moved the wall clock of their runtimes. Never set in other programs.
static JUMPS: OnceLock<Mutex<HashMap<Id, Duration>>> = OnceLock::new();

/// Thirty years: adding more to an [`Instant`] may overflow.
const FOREVER: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// The time after `timeout`, however long that is.
pub(crate) fn deadline_in(timeout: Duration) -> Instant {
    deadline_after(Instant::now(), timeout)
}

pub(crate) fn deadline_after(start: Instant, timeout: Duration) -> Instant {
    start + timeout.min(FOREVER)
}

/// The wall clock. Where a test has paused the time of tokio, it stands still, too.
pub(crate) fn since_1970() -> Duration {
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

/// Sends messages to an actor later. Setting it again, or dropping it, cancels the former ones.
#[derive(Debug, Default)]
pub(crate) struct Timer(Option<AbortHandle>);

impl Timer {
    /// Sends the message once.
    pub(crate) fn set<M: ractor::Message>(
        &mut self,
        actor: &ActorRef<M>,
        after: Duration,
        message: impl FnOnce() -> M + Send + 'static,
    ) {
        self.replace(actor.send_after(after, message).abort_handle());
    }

    /// Sends a message after each interval. Unlike an interval of ractor's, it ends at once with the actor.
    pub(crate) fn repeat<M: ractor::Message>(
        &mut self,
        actor: &ActorRef<M>,
        every: Duration,
        message: impl Fn() -> M + Send + 'static,
    ) {
        self.replace(actor.send_interval(every, message).abort_handle());
    }

    fn replace(&mut self, timer: AbortHandle) {
        if let Some(before) = self.0.replace(timer) {
            before.abort();
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(timer) = &self.0 {
            timer.abort();
        }
    }
}
