//! The call that starts a job.

use std::fmt;
use std::marker::PhantomData;

use gristmill_core::transaction::{StoredCall, StoredJob};

use super::request::Request;
use crate::call::metadata::{MetadataKey, MetadataValue};
use crate::grain::durable::outgoing::{Captured, OutgoingCall};
use crate::grain::struct_grain::queue_name::{QueueName, QueueText};

/// The start of a [`Job`](crate::durable::Job), which a turn can [send](crate::Turn::send),
/// [schedule](crate::Turn::after) and [cancel](crate::Turn::cancel). It cannot be awaited. Each one that is sent starts
/// a job of its own, even if an equal one is running. One that is scheduled replaces an equal or equally named one that
/// is not due yet. Only its own grain can cancel a job, and one that another grain has sent only once it has arrived.
///
/// `T` is the result of the job, which only a [parent](crate::durable::Job::child) receives. `Q` is the type of the
/// names of its grain's [queues](Self::queue).
#[must_use = "a job does not start unless it is passed to `turn.send`"]
pub struct JobCall<T = (), Q = NoQueues> {
    untyped: UntypedJob,
    types: PhantomData<fn() -> (T, Q)>,
}

#[derive(Debug)]
struct UntypedJob {
    request: Request<()>,
    name: Option<[u8; 16]>,
    queue: Option<QueueText>,
}

/// The type of the queue names of a grain that has no queues.
#[derive(Debug)]
pub enum NoQueues {}

impl<T, Q> JobCall<T, Q> {
    pub(crate) const fn new(request: Request<()>) -> Self {
        Self { untyped: UntypedJob { request, name: None, queue: None }, types: PhantomData }
    }

    /// Identifies the job by a name instead of by its arguments, for [`Turn::cancel_named`](crate::Turn::cancel_named).
    /// Several jobs may have the same name.
    pub fn named(mut self, name: &str) -> Self {
        self.untyped.name = Some(StoredCall::hash_of_name(name));
        self
    }

    /// Puts the job into a queue of its grain, instead of the default one. The grain's
    /// [`job_limit`](crate::durable::JobLimit) method has the type of the name.
    ///
    /// The queue does not identify the job: scheduling it replaces an equal job of another queue, which is logged.
    ///
    /// The turn that sends the job fails if the name has more than 1,024 bytes as text.
    pub fn queue(mut self, name: impl QueueName<Q>) -> Self {
        self.untyped.queue = Some(name.__text());
        self
    }

    /// Sets a value of the job's [metadata](MetadataKey), in place of an inherited one.
    pub fn with<V: MetadataValue>(mut self, key: MetadataKey<V>, value: V) -> Self {
        self.untyped.request = self.untyped.request.with(key, value);
        self
    }
}

impl<T, Q> OutgoingCall for JobCall<T, Q> {
    fn __capture(self) -> Captured {
        self.untyped.capture()
    }
}

impl<T, Q> fmt::Debug for JobCall<T, Q> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UntypedJob { request, name, queue } = &self.untyped;
        f.debug_struct("JobCall").field("request", request).field("name", name).field("queue", queue).finish()
    }
}

impl UntypedJob {
    fn capture(self) -> Captured {
        let Captured { call, hash, target } = self.request.__capture();
        let labelled = |call: StoredCall| {
            let label = self.name.unwrap_or_else(|| hash(&call)).to_vec().into();
            let queue = self.queue.map(QueueText::checked).transpose()?;
            Ok(StoredCall { job: Some(Box::new(StoredJob { label, queue, ..StoredJob::default() })), ..call })
        };
        Captured { call: call.and_then(labelled), hash: label_of, target }
    }
}

/// The id by which a job is replaced or cancelled.
fn label_of(call: &StoredCall) -> [u8; 16] {
    call.job.as_ref().and_then(|job| job.label.first_chunk().copied()).unwrap_or_default()
}
