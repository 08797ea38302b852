//! The call that starts a job.

use gristmill_core::transaction::{StoredCall, StoredJob};

use super::request::Request;
use crate::call::metadata::{MetadataKey, MetadataValue};
use crate::grain::durable::outgoing::{Captured, OutgoingCall};

/// The start of a [`Job`](crate::durable::Job), which a turn can [send](crate::Turn::send),
/// [schedule](crate::Turn::after) and [cancel](crate::Turn::cancel). It cannot be awaited. Each one that is sent starts
/// a job of its own, even if an equal one is running. One that is scheduled replaces an equal or equally named one that
/// is not due yet. Only its own grain can cancel a job, and one that another grain has sent only once it has begun.
#[must_use = "a job does not start unless it is passed to `turn.send`"]
#[derive(Debug)]
pub struct JobCall {
    request: Request<()>,
    name: Option<[u8; 16]>,
}

impl JobCall {
    pub(crate) const fn new(request: Request<()>) -> Self {
        Self { request, name: None }
    }

    /// Identifies the job by a name instead of by its arguments, for [`Turn::cancel_named`](crate::Turn::cancel_named).
    /// Several jobs may have the same name.
    pub fn named(self, name: &str) -> Self {
        Self { name: Some(StoredCall::hash_of_name(name)), ..self }
    }

    /// Sets a value of the job's [metadata](MetadataKey), in place of an inherited one.
    pub fn with<V: MetadataValue>(self, key: MetadataKey<V>, value: V) -> Self {
        Self { request: self.request.with(key, value), ..self }
    }
}

impl OutgoingCall for JobCall {
    fn __capture(self) -> Captured {
        let Captured { call, hash } = self.request.__capture();
        let labelled = |call: StoredCall| {
            let label = self.name.unwrap_or_else(|| hash(&call)).to_vec().into();
            StoredCall { job: Some(Box::new(StoredJob { label, ..StoredJob::default() })), ..call }
        };
        Captured { call: call.map(labelled), hash: label_of }
    }
}

/// The id by which a job is replaced or cancelled.
fn label_of(call: &StoredCall) -> [u8; 16] {
    call.job.as_ref().and_then(|job| job.label.first_chunk().copied()).unwrap_or_default()
}
