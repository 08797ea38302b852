//! Timers, which end with the activation, and reminders, which are stored.

use std::sync::Arc;
use std::time::Duration;

use gristmill_messages::Payload;
use gristmill_storage::{Reminder, StorageError};
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::GrainContext;
use crate::call::storage_error::after_activation;
use crate::call::trace::{Relation, Side};
use crate::call::{Envelope, Origin, ReplyTo, Unanswered};
use crate::telemetry::warn_throttled;

/// The shortest period of a reminder. Members poll for due reminders at this interval.
const MIN_PERIOD: Duration = Duration::from_secs(1);

impl GrainContext {
    /// Calls a method of this activation again and again, each time a `period` after it has returned. The method takes
    /// its turn like any other call. The activation is never idle then; the timer ends with it, or when the handle is
    /// [aborted](AbortHandle::abort). Each call of `timer` starts another one.
    ///
    /// In a typed grain the method is a constant of the trait, such as `Self::FLUSH` for `flush`. It takes no message,
    /// or a [`Reminder`].
    pub fn timer(&self, method: &'static str, period: Duration) -> AbortHandle {
        let (cluster, activation, identity) = (self.cluster.clone(), self.activation, Arc::clone(&self.identity));
        self.spawn(async move {
            loop {
                sleep(period.max(Duration::from_millis(1))).await;
                let Some(handle) = cluster.activation_handle(activation) else { return };
                let (caller, answer) = oneshot::channel();
                let data = Payload::encode(&Reminder::new(method, Duration::ZERO, period));
                let (message, reply) = (SmolStr::new_static(method), ReplyTo::local(caller));
                let span = cluster.span(Side::Producer, &identity, method, Relation::ChildOf(""));
                let origin = Origin::traced(span.as_ref().map_or("", |span| &span.context));
                // If its mailbox is full, the grain misses this one.
                let _ = handle.deliver(Envelope { message, data, origin, reply });
                if let Ok(Err(unanswered)) = answer.await
                    && let Unanswered::Rejected(error) = *unanswered
                {
                    warn_throttled!(cluster.instance(), %identity, method, %error, "a timer's call has failed");
                }
            }
        })
    }

    /// Has a method of this grain called once, `after` this time or about a second later. The reminder is stored: it
    /// comes also when the grain is not active, and after a restart of the whole cluster. It takes the place of the
    /// former reminder with this method.
    ///
    /// The method is named as for a [`timer`](Self::timer). It is called again until it returns `Ok` within 30 s. So it
    /// may run twice, even after a new reminder has taken the place of this one: compare the `due` of what is returned
    /// here with that of the call. Ask for the next reminder as the last step, since an error after that is not made up
    /// for.
    ///
    /// The name is not checked, since `receive` may handle any. See [`ClusterEvent::UnknownReminder`](crate::ClusterEvent::UnknownReminder).
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn remind(&self, method: &str, after: Duration) -> Result<Reminder, StorageError> {
        let reminder = Reminder::new(method, after, Duration::ZERO);
        self.replace_reminder(method, Some(reminder.clone())).await?;
        Ok(reminder)
    }

    /// As [`remind`](Self::remind), again and again, at most once a second. What was missed in an outage is made up for
    /// with one call. A reminder that has the same period already goes on as it is, so this can stand in `on_activate`.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn remind_every(&self, method: &str, period: Duration) -> Result<(), StorageError> {
        let period = period.max(MIN_PERIOD);
        self.replace_reminder(method, Some(Reminder::new(method, period, period))).await
    }

    /// Ends the reminder with this method, if there is one. A call that is under way still comes.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn cancel_reminder(&self, method: &str) -> Result<(), StorageError> {
        self.replace_reminder(method, None).await
    }

    /// The reminders of this grain, in no order.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn reminders(&self) -> Result<Vec<Reminder>, StorageError> {
        let storage = self.cluster.storage().ok_or(StorageError::NoStorage)?;
        self.stored(storage.reminders(&self.identity).await)
    }

    /// A failure of the storage does not count against the durable call that is running.
    fn stored<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        let result = if let Some(driver) = self.known_driver() { driver.record_failure(result) } else { result };
        result.map_err(after_activation)
    }

    async fn replace_reminder(&self, method: &str, new: Option<Reminder>) -> Result<(), StorageError> {
        let storage = self.cluster.storage().ok_or(StorageError::NoStorage)?;
        loop {
            let old = self.reminders().await?.into_iter().find(|old| old.method == method);
            match (&old, &new) {
                (None, None) => return Ok(()),
                // One that is due later was set by a clock that was wrong.
                (Some(old), Some(new)) if new.period > 0 && new.period == old.period && old.due <= new.due => {
                    return Ok(());
                }
                _ => {}
            }
            match storage.replace_reminder(&self.identity, method, old.map(|old| old.version), new.clone()).await {
                // A periodic one was called meanwhile.
                Err(StorageError::StaleWriter) => {}
                replaced => return self.stored(replaced),
            }
        }
    }
}
