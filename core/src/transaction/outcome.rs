//! The results of turns and durable calls.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use core::fmt;
use core::time::Duration;

use gristmill_messages::{ClusterIdentity, Payload};

use super::snapshot::Snapshot;
use super::stored::format::{StoredAnswer, StoredCall};

/// The outcome of a method.
#[derive(Debug, Clone)]
pub enum TurnOutcome {
    /// It returned a reply.
    Returned {
        /// The name of the message.
        name: String,
        /// Its bytes.
        data: Payload,
    },
    /// It returned a permanent error.
    Rejected(Rejection),
    /// It returned another error, panicked or timed out.
    Failed(String),
    /// It returned an error after a failed storage read. This does not count as an attempt.
    Interrupted,
}

/// A permanent error, which the grain would return again on a retry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rejection {
    /// The error code, as on the wire.
    pub code: String,
    /// The human-readable message.
    pub message: String,
    /// The machine-readable details.
    pub details: BTreeMap<String, String>,
}

/// The result reported to a caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict<E> {
    /// The result of its own turn or save is final.
    Confirmed,
    /// Its read may run on this state, which is stored.
    Read(Snapshot),
    /// Its idempotency key has this answer.
    Duplicate(Box<StoredAnswer>),
    /// Its idempotency key was used for another message.
    KeyReused,
    /// The storage backend has failed with this error.
    Failed(E),
    /// Nothing of the call was stored, because the activation is stale or an earlier commit failed.
    Aborted,
}

/// A status change of a durable call, reported once it is committed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // the fields describe the call
pub enum CallEvent {
    /// The call failed, and is retried after `backoff`.
    Retried { target: ClusterIdentity, method: String, error: String, backoff: Duration },
    /// It was rejected or has expired, and its fallback is sent.
    FellBack { target: ClusterIdentity, method: String, error: String },
    /// It was rejected, and has no fallback.
    DeadLettered { target: ClusterIdentity, sender: Option<ClusterIdentity>, method: String, error: String },
    /// A turn has cancelled a call, given by its method or name, that was not scheduled.
    CancelMissed { grain: ClusterIdentity, call: String },
    /// A turn has ended a recurring call by scheduling a single call of this method in its place.
    SeriesReplaced { grain: ClusterIdentity, method: String },
    /// A turn has replaced a scheduled job of this method by one for another queue.
    JobReplaced { grain: ClusterIdentity, method: String },
}

impl CallEvent {
    pub(super) fn quarantined(call: StoredCall) -> Self {
        Self::DeadLettered { target: call.target(), sender: None, method: call.method, error: call.refusal }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}
