//! Deadlines and timers.

use std::time::Duration;

use ractor::ActorRef;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// Thirty years: adding more to an [`Instant`] may overflow.
const FOREVER: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// Returns the instant `timeout` from now, without overflowing.
pub(crate) fn deadline_in(timeout: Duration) -> Instant {
    deadline_after(Instant::now(), timeout)
}

pub(crate) fn deadline_after(start: Instant, timeout: Duration) -> Instant {
    start + timeout.min(FOREVER)
}

/// Sends delayed messages to an actor. Setting the timer again or dropping it cancels the pending messages.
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

    /// Sends a message periodically. Unlike a plain ractor interval, it stops as soon as the actor's state is dropped.
    pub(crate) fn repeat<M: ractor::Message>(
        &mut self,
        actor: &ActorRef<M>,
        interval: Duration,
        message: impl Fn() -> M + Send + 'static,
    ) {
        self.replace(actor.send_interval(interval, message).abort_handle());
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
