//! What the grains of a [local kind](crate::Kind::local) cannot do.
//!
//! Stored data belongs to an identity. The activations of a local grain share theirs, so each commit that changed such
//! data would make the others stale.
//!
//! | attempt | result |
//! | --- | --- |
//! | The kind has a stored state, an index, a collection, a job or a singleton. | `ConfigError` |
//! | A call to the grain has an idempotency key. | `FAILED_PRECONDITION` |
//! | The grain schedules a call, subscribes, or changes an SQL table. | `FAILED_PRECONDITION` |
//! | A host of the kind calls `subscribe_grain` for the grain. | `FAILED_PRECONDITION` |
//! | A turn sends the grain a durable call, a scheduled call or a fallback. | `FAILED_PRECONDITION` for that turn |
//! | Such a turn runs on a member that lacks the kind. | a final failure on arrival |
//! | A trait grain uses `State`, `Rows` or reminders. | `StorageError::Invalid` |
//!
//! Each member follows its own setting of whether a kind is local, also in a rolling upgrade. `deactivate` and the
//! admin's page of a grain refer to the activation on the member that is asked.

use gristmill_core::transaction::{Outgoing, StoredCall};
use gristmill_storage::StorageError;

use super::GrainContext;
use crate::call::{ErrorCode, GrainError};

pub(super) const RECEIVE_DURABLE_CALLS: &str = "receive durable or scheduled calls: call it directly";
pub(super) const USE_IDEMPOTENCY_KEYS: &str = "store the reply for an idempotency key: call it without one";
pub(crate) const SUBSCRIBE: &str = "subscribe: let it read the stream of the topic in a task";
const SCHEDULE_CALLS: &str = "schedule calls: use a timer";
const STORE_DATA: &str =
    "store a state, rows, subscriptions or reminders, or execute SQL: call a stored grain for that";

pub(crate) fn unsupported(kind: &str, action: &str) -> GrainError {
    GrainError::new(ErrorCode::FailedPrecondition, format!("a grain of the local kind `{kind}` cannot {action}"))
}

impl GrainContext {
    /// Fails in a local grain, as the error of a turn.
    pub(super) fn check_may_store(&self) -> Result<(), GrainError> {
        self.check_not_local(&self.identity.kind, STORE_DATA)
    }

    /// Fails in a local grain, as the error of a storage operation.
    pub(super) fn check_may_load(&self) -> Result<(), StorageError> {
        self.check_may_store().map_err(|error| StorageError::Invalid(error.message))
    }

    pub(super) fn check_outgoing(&self, outgoing: &Outgoing) -> Result<(), GrainError> {
        if !matches!(outgoing, Outgoing::Send(_)) {
            self.check_not_local(&self.identity.kind, SCHEDULE_CALLS)?;
        }
        match outgoing {
            Outgoing::Send(call) | Outgoing::Schedule(_, call) => self.check_target(call),
            _ => Ok(()),
        }
    }

    /// A member that lacks the target's kind cannot tell whether it is local. The target then rejects the call.
    pub(super) fn check_target(&self, call: &StoredCall) -> Result<(), GrainError> {
        self.check_not_local(&call.kind, RECEIVE_DURABLE_CALLS)
    }

    fn check_not_local(&self, kind: &str, action: &str) -> Result<(), GrainError> {
        if self.cluster.original_node().config.hosting.is_local(kind) { Err(unsupported(kind, action)) } else { Ok(()) }
    }
}
