//! Begins the turn in which a grain handles a message of a stored topic.

use std::sync::Arc;

use bytes::Bytes;
use gristmill_core::topic::log::{Admission, Published, SubscriberKeys};
use gristmill_messages::{ClusterIdentity, Payload};
use gristmill_storage::{Order, StorageError};
use prost::Message as _;
use smol_str::SmolStr;

use super::Driver;
use crate::call::metadata::Values;
use crate::call::reserved::{EARLY, PASSED, UNSUBSCRIBED};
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
        Ok(keys.position_in(&self.read_rows(keys.range(), Order::Ascending, 2).await?))
    }

    /// Begins a turn. Returns the call to run in it, or else the answer with which to end it.
    pub(crate) fn begin_published(
        &self,
        published: Published,
        position: Option<u64>,
    ) -> Result<Envelope, Result<Reply, GrainError>> {
        let mut inner = self.lock();
        let trace = published.entry.trace.as_str().into();
        let turn = inner.turn.get_or_insert_default();
        let admission = published.admit(&self.grain, position, wall_clock(), &mut turn.transaction);
        let call = match admission.map_err(|limit| Err(GrainError::internal(limit)))? {
            Admission::Run(call) => call,
            Admission::Passed(number) => return Err(Ok(Reply::encoded(PASSED, number.encode_to_vec().into()))),
            Admission::Early => return Err(Ok(Reply::encoded(EARLY, Bytes::new()))),
            Admission::Unsubscribed => return Err(Ok(Reply::encoded(UNSUBSCRIBED, Bytes::new()))),
        };

        // Each subscriber begins a trace of its own. As in a durable call, the handler has no deadline.
        turn.id = call.id.first_chunk().copied().map(u128::from_be_bytes);
        turn.trace_link = Some(trace);
        Ok(Envelope {
            message: SmolStr::new(call.method),
            data: Payload::from(call.message),
            origin: Origin { metadata: Values::stored(call.metadata), ..Origin::default() },
            reply: ReplyTo::default(),
        })
    }
}
