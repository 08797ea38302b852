//! Finds out whether a message that [may be late](gristmill_core::placement::demand::Hook::IfWork) leads to a method.

use std::sync::Arc;

use gristmill_core::topic::log::{Published, SubscriberState};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::subscription::DeferredMessage;
use gristmill_core::transaction::{Due, Entry};

use super::Driver;
use crate::call::{Envelope, Reserved};
use crate::runtime::clock::wall_clock;

impl Driver {
    /// `None` for a wake that is to be ignored, because this is not known yet. The sweeper repeats it. For a message of
    /// a topic, see [`is_awaited`](Self::is_awaited).
    pub(crate) async fn leads_to_work(self: &Arc<Self>, notification: &Envelope) -> Option<bool> {
        Some(match notification.reserved() {
            Some(Reserved::Job) => self.pipeline.has_record(),
            Some(Reserved::Ticket | Reserved::Permitted) => self.has_call_to_run().await,
            Some(Reserved::Wake) => self.has_due_call(notification.data.decode().unwrap_or_default()).await?,
            _ => false,
        })
    }

    /// Whether the grain is subscribed to the topic of a message, and has not handled that yet.
    pub(crate) fn is_awaited(&self, published: &Published, state: SubscriberState) -> bool {
        if published.live.is_some() {
            return self.subscriptions().is_subscribed(&published.topic.identity);
        }
        state.position.is_some_and(|position| position < published.entry.number)
    }

    /// A topic may defer a message after the subscription has ended. A child job may answer after a deletion.
    async fn has_call_to_run(self: &Arc<Self>) -> bool {
        if self.pipeline.lock().machine.next_call().is_some_and(|call| call.method == Reserved::Child.name()) {
            return self.pipeline.has_record();
        }
        let next = self.pipeline.lock().machine.next_call().map(DeferredMessage::of);
        let Some(Some(message)) = next else { return next.is_some() };
        matches!(self.position_in(&message.topic).await, Ok(Some(position)) if position < message.number)
    }

    /// A scheduled call to another grain gets no ticket, so its wake has to start the grain.
    async fn has_due_call(&self, wake: Due) -> Option<bool> {
        if wake.calls.is_empty() {
            return Some(false);
        }
        // If the sweeper's clock is ahead, the hook would replace a call that is not due yet.
        let now = wall_clock();
        let due = wake.calls.iter().filter(|call| call.time <= now);
        let ranges: Vec<_> =
            due.map(|call| keys::only(Table::Schedule.key(&self.backend.grain, &[&call.id]))).collect();
        if ranges.is_empty() {
            return None;
        }
        let rows = self.backend.storage.first_rows_of_each(ranges, 1).await.ok()?;
        Some(Entry::all(rows).any(|entry| entry.call.next <= now && entry.call.method != Reserved::Deferred.name()))
    }
}
