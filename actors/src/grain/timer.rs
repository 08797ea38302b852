//! Timers, which stop with their activation.

use std::sync::Arc;
use std::time::Duration;

use gristmill_messages::Payload;
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::GrainContext;
use super::reminder::new_reminder;
use crate::call::trace::{Relation, Side};
use crate::call::{Envelope, Origin, ReplyTo, Unanswered};
use crate::telemetry::unhandled::ErrorSource;

impl GrainContext {
    /// Starts a timer that calls a method of this activation repeatedly, waiting `period` after each call returns. The
    /// method runs as a normal turn. The activation is never idle while it has a timer. The timer stops when the
    /// activation ends or the handle is [aborted](AbortHandle::abort). Each call to `timer` starts an additional timer.
    ///
    /// In a trait grain, name the method with its constant, such as `Self::FLUSH` for `flush`; it takes either no
    /// message or a [`Reminder`](crate::Reminder).
    ///
    /// In a struct grain, prefer `Turn::start_timer`. With this timer, the method has no required arguments, and the
    /// timer continues even if the change that started it is undone.
    pub fn timer(&self, method: &'static str, period: Duration) -> AbortHandle {
        let cluster = self.cluster.clone();
        let activation = self.activation;
        let identity = Arc::clone(&self.identity);
        self.spawn(async move {
            loop {
                sleep(period.max(Duration::from_millis(1))).await;
                let Some(handle) = cluster.activation_handle(activation) else { return };

                let (caller, answer) = oneshot::channel();
                let data = Payload::encode(&new_reminder(method, Duration::ZERO, period));
                let message = SmolStr::new_static(method);
                let reply = ReplyTo::local(caller);
                let span = cluster.span(Side::Producer, &identity, method, Relation::ChildOf(""));
                let mut origin = Origin::traced(span.as_ref().map_or("", |span| &span.context));
                origin.metadata.set_own();

                // If the mailbox is full, this tick is skipped.
                let _ = handle.deliver(Envelope { message, data, origin, reply });
                if let Ok(Err(unanswered)) = answer.await
                    && let Unanswered::Rejected(error) = *unanswered
                {
                    cluster.original_node().telemetry.own_call_failed(ErrorSource::Timer, &identity, method, &error);
                }
            }
        })
    }
}
