//! The legacy API for reminders, which are persistent timers.

use std::time::Duration;

use gristmill_storage::internal::version;
use gristmill_storage::{Reminder, StorageError};

use super::GrainContext;
use crate::call::storage_error::after_activation;
use crate::runtime::boxed::BoxFuture;
use crate::runtime::clock::{milliseconds, since_1970};

/// The shortest period of a reminder. Members poll for due reminders at this interval.
const MIN_PERIOD: Duration = Duration::from_secs(1);

impl GrainContext {
    /// Sets a reminder that calls a method of this grain once, within about a second of when `after` has elapsed. The
    /// reminder is persistent: it fires even if the grain is inactive, and survives a restart of the whole cluster. It
    /// replaces any previous reminder for this method.
    ///
    /// Name the method as for a [`timer`](Self::timer). The call is retried until it returns `Ok` within 30 s, so it
    /// may run twice, even after a new reminder has replaced this one. To detect that, compare the `due` of the
    /// returned reminder with that of the call. In a reminder's method, set the next reminder last, because an error
    /// after that point is not retried.
    ///
    /// The method name is not validated, because `receive` may handle any name. See
    /// [`ClusterEvent::UnknownReminder`](crate::ClusterEvent::UnknownReminder).
    ///
    /// # Errors
    /// See [`StorageError`].
    #[deprecated(since = "0.1.3", note = "use `turn.after(delay).send(call)`, which commits with the turn")]
    pub async fn remind(&self, method: &str, after: Duration) -> Result<Reminder, StorageError> {
        let reminder = new_reminder(method, after, Duration::ZERO);
        self.replace_reminder(method, Some(reminder.clone())).await?;
        Ok(reminder)
    }

    /// Like [`remind`](Self::remind), but periodic, at most once a second. Periods that were missed during an outage
    /// result in a single call. An existing reminder with the same period keeps its schedule, so you can call this in
    /// `on_activate`.
    ///
    /// # Errors
    /// See [`StorageError`].
    #[deprecated(since = "0.1.3", note = "use `turn.every(period).send(call)`, which commits with the turn")]
    pub async fn remind_every(&self, method: &str, period: Duration) -> Result<(), StorageError> {
        let period = period.max(MIN_PERIOD);
        self.replace_reminder(method, Some(new_reminder(method, period, period))).await
    }

    /// Cancels the reminder for this method, if there is one. A call that is already in flight still arrives.
    ///
    /// # Errors
    /// See [`StorageError`].
    #[deprecated(since = "0.1.3", note = "use scheduled calls, and `turn.cancel` or `turn.cancel_named`")]
    pub async fn cancel_reminder(&self, method: &str) -> Result<(), StorageError> {
        self.replace_reminder(method, None).await
    }

    /// Lists the reminders of this grain, in no particular order.
    ///
    /// # Errors
    /// See [`StorageError`].
    #[deprecated(since = "0.1.3", note = "use scheduled calls, which `ClusterContext::durable_calls` lists")]
    pub async fn reminders(&self) -> Result<Vec<Reminder>, StorageError> {
        let storage = self.cluster.storage().ok_or(StorageError::NoStorage)?;
        self.stored(storage.reminders(&self.identity).await)
    }

    /// Records a storage failure, so that it does not count against the running durable call.
    fn stored<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        let result =
            if let Some(driver) = self.known_driver() { driver.pipeline.record_failure(result) } else { result };
        result.map_err(after_activation)
    }

    #[inline(never)]
    fn replace_reminder<'a>(
        &'a self,
        method: &'a str,
        new: Option<Reminder>,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            if new.is_some() {
                self.check_may_load()?;
                if self.prevent_creation() {
                    return Ok(());
                }
            }
            let storage = self.cluster.storage().ok_or(StorageError::NoStorage)?;
            loop {
                let old =
                    self.stored(storage.reminders(&self.identity).await)?.into_iter().find(|old| old.method == method);
                match (&old, &new) {
                    (None, None) => return Ok(()),
                    // A reminder that is due later than the new one was set by a wrong clock, so it is replaced.
                    (Some(old), Some(new)) if new.period > 0 && new.period == old.period && old.due <= new.due => {
                        return Ok(());
                    }
                    _ => {}
                }
                match storage.replace_reminder(&self.identity, method, old.map(|old| old.version), new.clone()).await {
                    // A periodic reminder fired in the meantime.
                    Err(StorageError::StaleWriter) => {}
                    replaced => return self.stored(replaced),
                }
            }
        })
    }
}

/// Creates a reminder with a new version that is due `after` from now.
pub(super) fn new_reminder(method: &str, after: Duration, period: Duration) -> Reminder {
    let due = milliseconds(since_1970().saturating_add(after));
    Reminder { method: method.into(), due, period: milliseconds(period), version: version() }
}
