//! The values of stored rows, and the wake message. Fields are only ever added: version 0.1.1 reads these rows too.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, StableHasher};
use prost::Message;
use sha2::{Digest as _, Sha256};

use super::topic_backlog::TopicBacklog;

/// The maximum length of an idempotency key plus its method. A much longer one would not fit into a PostgreSQL index.
pub const MAX_KEY_BYTES: usize = 1_000;

/// The name of a job's [`Message`](crate::transaction::job::Message), and the method of the wake-up.
pub const JOB: &str = "+job";

/// The method of the scheduled call that a grain has while it has a [backlog](crate::transaction::job::Backlog).
pub const QUEUE: &str = "+queue";

/// The method of the calls between a child job and its parent, and the suffix of the child's own.
pub const CHILD: &str = "+child";

/// The method of the scheduled call that stores a [`Series`](crate::transaction::series::Series).
pub const SERIES: &str = "+every";

/// The kind of the grains that store topics.
pub const STORED_TOPIC_KIND: &str = "gristmill/topic";

/// The code of the answer that keeps a job's call from taking effect after the job's fallback.
pub(crate) const REVOKED: &str = "REVOKED";

/// The number of steps that a job may record.
pub const MAX_STEPS: u32 = 10_000;

/// A durable call as it is stored.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoredCall {
    /// The kind of the target.
    #[prost(string, tag = "1")]
    pub kind: String,
    /// The name of the target.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The method to call.
    #[prost(string, tag = "3")]
    pub method: String,
    /// The encoded message.
    #[prost(bytes = "bytes", tag = "4")]
    pub message: Bytes,
    /// 16 random bytes, the same in each attempt.
    #[prost(bytes = "bytes", tag = "5")]
    pub id: Bytes,
    /// When it was sent, by the sender's clock.
    #[prost(uint64, tag = "6")]
    pub sent: u64,
    /// The time for which it was scheduled; 0 if it was not.
    #[prost(uint64, tag = "7")]
    pub due: u64,
    /// The number of times its method has failed.
    #[prost(uint32, tag = "8")]
    pub failures: u32,
    /// The number of times a process crashed while running this call.
    #[prost(uint32, tag = "9")]
    pub deaths: u32,
    /// The fallback, which is sent if this call is rejected.
    #[prost(message, optional, boxed, tag = "10")]
    pub or: Option<Box<StoredCall>>,
    /// Why it became a dead letter.
    #[prost(string, tag = "11")]
    pub refusal: String,
    /// When it became a dead letter.
    #[prost(uint64, tag = "12")]
    pub refused: u64,
    /// In the schedule, the time of its `D` row.
    #[prost(uint64, tag = "13")]
    pub next: u64,
    /// The W3C `traceparent` of the sender; may be empty.
    #[prost(string, tag = "14")]
    pub traceparent: String,
    /// The metadata. It and the fields below are absent in rows that version 0.1.1 wrote or rewrote.
    #[prost(btree_map = "string, string", tag = "15")]
    pub metadata: BTreeMap<String, String>,
    /// The sending grain.
    #[prost(message, optional, tag = "16")]
    pub sender: Option<ClusterIdentity>,
    /// The error of the last attempt.
    #[prost(string, tag = "17")]
    pub last_error: String,
    /// The attempt marker: the id of the member that started running the call. Empty if there is none.
    #[prost(bytes = "bytes", tag = "18")]
    pub running_on: Bytes,
    /// The end of the backoff after a process crash.
    #[prost(uint64, tag = "19")]
    pub paused_until: u64,
    /// In the schedule, its order among calls with the same time.
    #[prost(message, optional, tag = "20")]
    pub sequence: Option<Sequence>,
    /// The rest of the trace context. None without a `traceparent`.
    #[prost(message, optional, boxed, tag = "21")]
    pub trace: Option<Box<StoredTrace>>,
    /// Set if the method is a job.
    #[prost(message, optional, boxed, tag = "22")]
    pub job: Option<Box<StoredJob>>,
    /// In the wake-up of a grain's jobs, the name of the job that `last_error` belongs to. Empty if the wake-up itself
    /// has failed. `None` without an error, in other calls, and in rows that version 0.1.2 wrote or rewrote.
    #[prost(string, optional, tag = "23")]
    pub failing_job: Option<String>,
    /// The number of jobs that have led to this call, for [the limit](crate::work::concurrency::has_room_for_job).
    #[prost(uint32, tag = "24")]
    pub job_depth: u32,
    /// In the scheduled call `resume` of a topic, while a subscriber is behind.
    #[prost(message, optional, boxed, tag = "28")]
    pub topic_backlog: Option<Box<TopicBacklog>>,
    /// The rows of the answers at whose refusals its last attempt has stopped. An operator's retry removes them.
    #[prost(bytes = "bytes", repeated, tag = "29")]
    pub refusals: Vec<Bytes>,
    /// In the schedule, set if a hook has replaced or cancelled the call while it was due. Version 0.1.3 drops it.
    #[prost(message, optional, boxed, tag = "30")]
    pub successor: Option<Box<Successor>>,
}

/// The change of a hook that waits until a scheduled call has ended.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Successor {
    /// When the hook ran. A series still sends the runs up to this time.
    #[prost(uint64, tag = "1")]
    pub since: u64,
    /// The call that is scheduled next under the same id. None after a cancellation.
    #[prost(message, optional, tag = "2")]
    pub call: Option<StoredCall>,
}

/// The part of a [`StoredCall`] that only a job has.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoredJob {
    /// The id by which a turn cancels it: the [hash](StoredCall::hash) of the call or of its name.
    #[prost(bytes = "bytes", tag = "1")]
    pub label: Bytes,
    /// The number of steps that it had recorded when it became a dead letter. Their rows stay until that is discarded.
    #[prost(uint32, tag = "2")]
    pub steps: u32,
    /// The indexes of the records that a replay ignores, because an operator's retry runs their refused steps again.
    #[prost(uint32, repeated, tag = "3")]
    pub void_steps: Vec<u32>,
    /// The name of its queue. `None` for the default queue. Version 0.1.4 drops it.
    #[prost(string, optional, tag = "4")]
    pub queue: Option<String>,
    /// The records of a child that has failed, which travel with it instead of staying in rows. Version 0.1.5 drops
    /// them.
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub records: Vec<Bytes>,
}

/// The trace context of a [`StoredCall`], apart from its `traceparent`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoredTrace {
    /// The W3C `tracestate`; may be empty.
    #[prost(string, tag = "1")]
    pub tracestate: String,
    /// The call starts a trace of its own, with a link to the sender's span.
    #[prost(bool, tag = "2")]
    pub is_link: bool,
    /// The number of consecutive durable calls in the trace that led to this one.
    #[prost(uint32, tag = "3")]
    pub depth: u32,
}

/// The order in which a grain has scheduled calls. It is also the value of a `D` row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Sequence {
    /// The epoch of the activation.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// A counter within the activation.
    #[prost(uint64, tag = "2")]
    pub number: u64,
}

/// The answer to a call with an idempotency key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoredAnswer {
    /// When the call ran.
    #[prost(uint64, tag = "1")]
    pub answered: u64,
    /// The hash of the message, to detect a key that is reused for another one.
    #[prost(fixed64, tag = "2")]
    pub hash: u64,
    /// The name of the reply.
    #[prost(string, tag = "3")]
    pub reply: String,
    /// The encoded reply.
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
    /// The code of the error; empty if the call succeeded.
    #[prost(string, tag = "5")]
    pub error: String,
    /// The message of the error.
    #[prost(string, tag = "6")]
    pub problem: String,
    /// The details of the error.
    #[prost(btree_map = "string, string", tag = "7")]
    pub details: BTreeMap<String, String>,
    /// Present if the call came from an HTTP client. Version 0.1.2 ignores it.
    #[prost(message, optional, tag = "8")]
    pub original: Option<OriginalHashes>,
    /// In a refusal, like [`StoredCall::refusals`]. They are removed with it.
    #[prost(bytes = "bytes", repeated, tag = "9")]
    pub refusals: Vec<Bytes>,
}

/// The hashes of a message as a client outside the program has written it, before it was re-encoded.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct OriginalHashes {
    /// That of its whole text. It is the same in a retry, even if a default is random or the current time.
    #[prost(fixed64, tag = "1")]
    pub text: u64,
    /// That of the parts which the re-encoded message does not show.
    #[prost(fixed64, tag = "2")]
    pub hidden: u64,
}

impl StoredAnswer {
    /// Whether its grain has rejected the call, which therefore had no effect.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        !self.error.is_empty() && self.error != REVOKED
    }
}

impl OriginalHashes {
    /// The hash is cryptographic, because the text may contain a secret.
    #[must_use]
    pub fn new(text: &[u8], hidden: &[u8]) -> Self {
        let hash = |bytes| Sha256::digest(bytes).first_chunk().copied().map_or(0, u64::from_le_bytes);
        Self { text: hash(text), hidden: hash(hidden) }
    }
}

/// A wake-up message. It concerns the grain's schedule if calls are listed, and otherwise its inbox.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Due {
    /// Some of the grain's `D` rows that are due.
    #[prost(message, repeated, tag = "1")]
    pub calls: Vec<DueCall>,
    /// The sequence number of a row in the inbox, or 0. Version 0.1.1 ignores this field and the next.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The value of that row, if the inbox had no other when it was appended. Otherwise empty.
    #[prost(bytes = "bytes", tag = "3")]
    pub call: Bytes,
}

/// A `D` row in a [`Due`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DueCall {
    /// Its time.
    #[prost(uint64, tag = "1")]
    pub time: u64,
    /// The id in its key.
    #[prost(bytes = "bytes", tag = "2")]
    pub id: Bytes,
}

impl StoredCall {
    /// A call that has not been sent yet. `id` is random.
    #[must_use]
    pub fn new(target: &ClusterIdentity, method: &str, message: Bytes, id: u128) -> Self {
        Self {
            kind: target.kind.clone(),
            name: target.identity.clone(),
            method: method.into(),
            message,
            id: Bytes::copy_from_slice(&id.to_be_bytes()),
            ..Self::default()
        }
    }

    /// The grain that is called.
    #[must_use]
    pub fn target(&self) -> ClusterIdentity {
        ClusterIdentity::new(&*self.kind, &*self.name)
    }

    /// Whether its turn runs a method of the application. Any other call is neither limited nor blamed for a crash.
    #[must_use]
    pub fn runs_user_code(&self) -> bool {
        self.job.is_none() && !is_for_jobs(&self.method) && !self.is_series() && self.kind != STORED_TOPIC_KIND
    }

    /// The name of its job's queue, unless that is the default one.
    #[must_use]
    pub fn queue(&self) -> Option<&str> {
        self.job.as_ref()?.queue.as_deref()
    }

    /// The id by which its job is cancelled.
    #[must_use]
    pub fn label(&self) -> &[u8] {
        self.job.as_ref().map_or(&[], |job| &job.label)
    }

    /// Whether it stores a recurring call.
    #[must_use]
    pub fn is_series(&self) -> bool {
        self.method == SERIES
    }

    pub(crate) fn is_for(&self, grain: &ClusterIdentity) -> bool {
        self.kind == grain.kind && self.name == grain.identity
    }

    /// Whether both have the same target, method, message, queue and fallback.
    pub(crate) fn is_equal(&self, other: &Self) -> bool {
        let fallback = |call: &Self| call.or.as_deref().map(Self::hash);
        self.hash() == other.hash() && self.queue() == other.queue() && fallback(self) == fallback(other)
    }

    /// Records the error of an attempt of this call. In a wake-up, it replaces that of a job.
    pub(crate) fn set_own_error(&mut self, error: &str) {
        self.last_error = error.into();
        self.failing_job = (self.method == JOB).then(String::new);
    }

    /// The time from which the call could have run.
    #[must_use]
    pub fn waits_since(&self) -> u64 {
        self.sent.max(self.due)
    }

    /// Its id in the schedule: the same for the same target, method and message.
    #[must_use]
    pub fn hash(&self) -> [u8; 16] {
        hash_128(&[self.kind.as_bytes(), self.name.as_bytes(), self.method.as_bytes(), &self.message])
    }

    /// The id in the schedule of a call that the user has named.
    #[must_use]
    pub fn hash_of_name(name: &str) -> [u8; 16] {
        hash_128(&[name.as_bytes()])
    }
}

/// Whether the jobs of a grain handle the calls with this method, and not the program.
#[must_use]
pub fn is_for_jobs(method: &str) -> bool {
    [JOB, QUEUE, CHILD].contains(&method)
}

pub(crate) fn hash_128(fields: &[&[u8]]) -> [u8; 16] {
    let half = |salt| {
        let hasher = fields.iter().fold(StableHasher::new().u64(salt), |hasher, field| hasher.field(field));
        u128::from(StableHasher::mix(hasher.finish()))
    };
    (half(1) << 64 | half(2)).to_be_bytes()
}

pub(crate) fn encoded(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}
