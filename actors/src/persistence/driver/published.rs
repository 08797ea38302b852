//! Begins the turn in which a grain handles a message of a stored topic.

use std::sync::Arc;

use bytes::Bytes;
use gristmill_core::topic::log::{Admission, Attempt, Published, SubscriberKeys, SubscriberState};
use gristmill_core::transaction::subscription::{DeferredMessage, deferred_key};
use gristmill_core::transaction::{Entry, StoredCall, keys};
use gristmill_messages::{ClusterIdentity, Payload};
use gristmill_storage::{Order, StorageError};
use prost::Message as _;
use smol_str::SmolStr;

use super::Driver;
use super::turns::OpenTurn;
use crate::call::metadata::Values;
use crate::call::reserved::{DEFER, EARLY, PASSED, UNSUBSCRIBED};
use crate::call::{Envelope, GrainError, Origin, Reply, ReplyTo};
use crate::runtime::clock::wall_clock;

impl Driver {
    /// The number of the last message of a topic that the grain has handled. `None` if it is not subscribed.
    pub(crate) async fn position_in(self: &Arc<Self>, topic: &ClusterIdentity) -> Result<Option<u64>, StorageError> {
        let keys = SubscriberKeys::new(&self.grain, topic);
        // Only the first message of a group commit needs a read.
        let pending = keys.pending_position(self.lock().machine.pending_rows());
        if pending.is_some() {
            return Ok(pending);
        }
        self.learn_version().await?;
        Ok(keys.position_in(&self.read_rows(keys.range(), Order::Ascending, SubscriberKeys::ROWS).await?))
    }

    /// Reads what the grain needs to admit a message.
    pub(crate) async fn subscriber_state(
        self: &Arc<Self>,
        published: &Published,
    ) -> Result<SubscriberState, StorageError> {
        let topic = &published.topic;
        let deferred = if published.attempt() == Attempt::Probe { self.deferred_number(topic).await? } else { None };
        let position = self.position_in(topic).await?;
        let activated = self.lock().machine.activated().unwrap_or_else(wall_clock);
        Ok(SubscriberState { position, deferred, activated })
    }

    async fn deferred_number(&self, topic: &ClusterIdentity) -> Result<Option<u64>, StorageError> {
        let rows = self.storage.first_rows(keys::only(deferred_key(&self.grain, topic)), 1).await?;
        Ok(Entry::all(rows).find_map(|entry| DeferredMessage::of(&entry.call)).map(|message| message.number))
    }

    /// Begins a turn. Returns the call to run in it, or else the answer with which to end it.
    pub(crate) fn begin_published(
        &self,
        published: Published,
        state: SubscriberState,
    ) -> Result<Envelope, Result<Reply, GrainError>> {
        let mut inner = self.lock();
        let trace = published.entry.trace.as_str().into();
        let turn = inner.turn.get_or_insert_default();
        let admission = published.admit(&self.grain, state, wall_clock(), &mut turn.transaction);
        let call = match admission.map_err(|limit| Err(GrainError::internal(limit)))? {
            Admission::Run(call) => call,
            Admission::Passed(number) => return Err(Ok(Reply::encoded(PASSED, number.encode_to_vec().into()))),
            Admission::Early => return Err(Ok(Reply::encoded(EARLY, Bytes::new()))),
            Admission::Defer => return Err(Ok(Reply::encoded(DEFER, Bytes::new()))),
            Admission::Unsubscribed => return Err(Ok(Reply::encoded(UNSUBSCRIBED, Bytes::new()))),
        };
        Ok(handler_envelope(call, trace, turn))
    }

    /// Continues the turn of a deferred message. Returns the call to run in it, unless the message is obsolete.
    pub(crate) fn begin_deferred(
        &self,
        message: &DeferredMessage,
        position: Result<Option<u64>, GrainError>,
    ) -> Result<Option<Envelope>, GrainError> {
        let mut inner = self.lock();
        let call = inner.machine.running_call().cloned().unwrap_or_default();
        let turn = inner.turn.get_or_insert_default();
        turn.is_interrupted = position.is_err();
        let is_next = message.admit(&self.grain, position?, &mut turn.transaction).map_err(GrainError::internal)?;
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
