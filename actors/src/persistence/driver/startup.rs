//! Whether a struct grain has postponed its hooks, and which messages end that.
//!
//! A late message of the library, such as that of a topic, also activates a grain that was deleted or deactivated.
//! Hooks that ran then could undo its end, so they wait for a message that leads to a method.

use std::sync::Arc;

use gristmill_core::topic::log::{Published, SubscriberState};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::recovery::Durability;
use gristmill_core::transaction::subscription::DeferredMessage;
use gristmill_core::transaction::{Due, Entry};

use super::Driver;
#[cfg(feature = "serde")]
use super::pipeline::Startup;
use crate::call::{Envelope, Reserved};
use crate::runtime::clock::wall_clock;

impl Driver {
    /// Whether the postponed hooks must run before a message. `None` for a wake that is to be ignored, because this is
    /// not known yet. The sweeper repeats it. For a message of a topic, see [`is_awaited`](Self::is_awaited).
    pub(crate) async fn needs_hooks(self: &Arc<Self>, message: &Envelope) -> Option<bool> {
        if let Some(job) = message.origin.metadata.calling_job()
            && self.readers.job_hooks().is_some_and(|jobs| !jobs.admits_call(job))
        {
            return Some(false);
        }
        let is_for_readers = || message.origin.metadata.is_implicit() || message.starts_without_creating();
        if self.readers.creation.is_prevented() && is_for_readers() {
            return Some(false);
        }
        let Some(reserved) = message.reserved() else { return Some(!message.is_reserved()) };
        Some(match reserved {
            Reserved::Keyed | Reserved::Atomic | Reserved::Start => true,
            Reserved::Job => self.pipeline.lock().machine.has_record(),
            Reserved::Ticket | Reserved::Permitted => self.has_call_to_run().await,
            Reserved::Wake => self.has_due_call(message.data.decode().unwrap_or_default()).await?,
            Reserved::WithMetadata
            | Reserved::Probe
            | Reserved::Pull
            | Reserved::Close
            | Reserved::Heartbeat
            | Reserved::Ping
            | Reserved::Relay
            | Reserved::ByIdentity
            | Reserved::IsActive
            | Reserved::Tick
            | Reserved::Queue
            | Reserved::Child
            | Reserved::Series
            | Reserved::Published
            | Reserved::Deferred
            | Reserved::Delete
            | Reserved::Change
            | Reserved::Flush => false,
        })
    }

    /// Whether the grain has no record, and no caller wants one. A memory grain does not load its record.
    pub(crate) fn must_not_create(&self) -> bool {
        self.readers.creation.is_unwanted()
            && matches!(self.durability, Some(Durability::Stored))
            && self.pipeline.is_settled()
            && !self.pipeline.has_record()
    }

    /// Returns `true` if the caller has to drop what it was about to store, because the activation
    /// [must not create](Self::must_not_create) its grain.
    ///
    /// From then on, the activation serves only its readers, from memory. Its start counts as postponed again, so that
    /// the cell can end it before any other caller's turn.
    #[cold]
    pub(crate) fn prevent_creation(&self) -> bool {
        let creation = &self.readers.creation;
        let is_prevented = creation.is_prevented() || self.must_not_create() && creation.prevent();
        if is_prevented {
            self.pipeline.postpone_start_again();
        }
        is_prevented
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

#[cfg(feature = "serde")]
impl Driver {
    /// Makes the grain start without a call in its mailbox.
    pub(crate) fn request_start(&self) {
        let mut inner = self.pipeline.lock();
        if inner.startup != Startup::Postponed {
            inner.startup = Startup::Required;
            return;
        }
        drop(inner);
        self.enqueue_hint(Envelope::start());
    }
}
