//! Begins the turn in which a grain handles a message of a typed topic.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use gristmill_core::topic::log::{Admission, Attempt, Published, SubscriberKeys, SubscriberState};
use gristmill_core::transaction::subscription::{DeferredMessage, deferred_key};
use gristmill_core::transaction::{Entry, StoredCall, keys};
use gristmill_messages::{ClusterIdentity, Payload};
use gristmill_storage::{Order, StorageError};
use prost::Message as _;
use smol_str::SmolStr;
use tokio::time::timeout;

use super::Driver;
use super::open_turn::OpenTurn;
use super::subscriptions::SubscriptionCache;
use crate::call::metadata::Values;
use crate::call::{Envelope, GrainError, Origin, Reply, ReplyTo, ReservedReply};
use crate::runtime::clock::wall_clock;

/// How long a subscription waits for its live topic. One that takes longer is failing over, and reads the stored list.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the grain waits for the read of a subscription. In an outage, its callers must not wait with it.
const READ_TIMEOUT: Duration = Duration::from_millis(50);

impl Driver {
    pub(crate) fn subscriptions(&self) -> Arc<SubscriptionCache> {
        Arc::clone(self.pipeline.lock().subscriptions.get_or_insert_default())
    }

    /// Makes the next message of a topic read the subscription again.
    #[cfg(feature = "serde")]
    pub(crate) fn forget_subscription(&self, topic: &ClusterIdentity) {
        if let Some(cache) = &self.pipeline.lock().subscriptions {
            cache.forget(&topic.identity);
        }
    }

    pub(super) async fn await_announcements(&self) {
        let announcements = self.pipeline.turn(|turn| turn.actions.as_mut().map(|it| take(&mut it.announcements)));
        let announcements = announcements.flatten().unwrap_or_default();
        drop(timeout(ANNOUNCEMENT_TIMEOUT, join_all(announcements)).await);
    }

    /// The number of the last message of a topic that the grain has handled. `None` if it is not subscribed.
    pub(crate) async fn position_in(self: &Arc<Self>, topic: &ClusterIdentity) -> Result<Option<u64>, StorageError> {
        let keys = SubscriberKeys::new(&self.backend.grain, topic);
        // Only the first message of a group commit needs a read.
        let pending = keys.pending_position(self.pipeline.lock().machine.pending_rows());
        if pending.is_some() {
            return Ok(pending);
        }
        self.recovery().check_backend()?;
        self.learn_version().await?;
        let rows = self.read_rows(keys.range(), Order::Ascending, SubscriberKeys::ROWS).await?;
        Ok(keys.position_in(&rows))
    }

    /// Reads what the grain needs to admit a message.
    pub(crate) async fn subscriber_state(
        self: &Arc<Self>,
        published: &Published,
    ) -> Result<SubscriberState, StorageError> {
        let topic = &published.topic;
        if published.live.is_some() {
            self.cache_subscription(topic).await;
            return Ok(SubscriberState::default());
        }
        let deferred = if published.attempt() == Attempt::Probe { self.deferred_number(topic).await? } else { None };
        // In an outage, the failed read keeps the handler from running in vain.
        let highest = self
            .subscriptions()
            .highest(&topic.identity)
            .filter(|_| !self.recovery().is_in_progress() && !self.backend.storage.monitor().is_down());
        let position = match highest.filter(|highest| published.is_new_after(*highest, wall_clock())) {
            Some(upper_bound) => Some(upper_bound),
            None => self.position_in(topic).await?,
        };
        let activated = self.pipeline.lock().machine.activated().unwrap_or_else(wall_clock);
        let suspect_until = activated.min(self.node().view.last_departure());
        Ok(SubscriberState { position, deferred, suspect_until })
    }

    /// Reads the subscription unless it is known. A slow read continues, and the topic sends its message again.
    async fn cache_subscription(self: &Arc<Self>, topic: &ClusterIdentity) {
        let cache = self.subscriptions();
        let Some(update) = cache.begin_read(&topic.identity) else { return };
        let this = Arc::clone(self);
        let topic = topic.clone();
        let read = self.node().runtime.spawn(async move {
            this.pipeline.settled().await;
            let keys = SubscriberKeys::new(&this.backend.grain, &topic);
            let rows = this.backend.storage.first_rows(keys.range(), SubscriberKeys::ROWS).await;
            cache.finish(&topic.identity, update, rows.ok().map(|rows| keys.position_in(&rows).is_some()));
        });
        drop(timeout(READ_TIMEOUT, read).await);
    }

    async fn deferred_number(&self, topic: &ClusterIdentity) -> Result<Option<u64>, StorageError> {
        let rows = self.backend.storage.first_rows(keys::only(deferred_key(&self.backend.grain, topic)), 1).await?;
        Ok(Entry::all(rows).find_map(|entry| DeferredMessage::of(&entry.call)).map(|message| message.number))
    }

    /// Begins a turn. Returns the call to run in it, or else the answer with which to end it.
    pub(crate) fn begin_published(
        &self,
        published: Published,
        state: SubscriberState,
        is_active: bool,
    ) -> Result<Envelope, Result<Reply, GrainError>> {
        let cache = self.subscriptions();
        if let Some(position) = state.position {
            cache.raise_highest(&published.topic.identity, position.max(published.entry.number));
        }
        let mut inner = self.pipeline.lock();
        let trace = published.entry.trace.as_str().into();
        let turn = inner.turn.get_or_insert_default();
        if let Some(refused) = published.refused_turn(&self.backend.grain) {
            turn.transaction.refusals = cache.take_refusals(refused);
        }
        let admission = match published.live {
            // The read of the subscription may end at any moment, and no handler can run before the hook.
            Some(_) if !is_active && !cache.is_unsubscribed(&published.topic.identity) => Ok(Admission::Early),
            Some(_) => Ok(cache.admit(published, &self.backend.grain)),
            None => published.admit(&self.backend.grain, state, wall_clock(), &mut turn.transaction),
        };
        let call = match admission.map_err(|limit| Err(GrainError::internal(limit)))? {
            Admission::Run(call) => call,
            Admission::Passed(number) => {
                return Err(Ok(Reply::encoded(ReservedReply::Passed.name(), number.encode_to_vec().into())));
            }
            Admission::Early => return Err(Ok(Reply::encoded(ReservedReply::Early.name(), Bytes::new()))),
            Admission::Defer => return Err(Ok(Reply::encoded(ReservedReply::Defer.name(), Bytes::new()))),
            Admission::Unsubscribed => {
                return Err(Ok(Reply::encoded(ReservedReply::Unsubscribed.name(), Bytes::new())));
            }
        };
        Ok(handler_envelope(call, trace, turn))
    }

    /// Continues the turn of a deferred message. Returns the call to run in it, unless the message is obsolete.
    pub(crate) fn begin_deferred(
        &self,
        message: &DeferredMessage,
        position: Result<Option<u64>, GrainError>,
    ) -> Result<Option<Envelope>, GrainError> {
        // Its turn moves the position, even if the handler refuses.
        self.subscriptions().forget_highest(&message.topic.identity);
        let mut inner = self.pipeline.lock();
        let call = inner.machine.running_call().cloned().unwrap_or_default();
        let turn = inner.turn.get_or_insert_default();
        turn.is_interrupted = position.is_err();
        let is_next =
            message.admit(&self.backend.grain, position?, &mut turn.transaction).map_err(GrainError::internal)?;
        Ok(is_next.then(|| handler_envelope(message.handler_call(call), message.trace.as_str().into(), turn)))
    }
}

/// Each subscriber begins a trace of its own. As in a durable call, the handler has no deadline.
fn handler_envelope(call: StoredCall, trace: Box<str>, turn: &mut OpenTurn) -> Envelope {
    turn.id = call.id.first_chunk().copied().map(u128::from_be_bytes);
    turn.trace_link = Some(trace);
    Envelope {
        message: SmolStr::new(call.method),
        data: Payload::from(call.message),
        origin: Origin { metadata: Values::stored(call.metadata), ..Origin::default() },
        reply: ReplyTo::default(),
    }
}
