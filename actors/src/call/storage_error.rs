//! Conversions of storage backend errors for a grain and its caller.

use gristmill_storage::StorageError;

use super::error::{ErrorCode, GrainError};
use super::running::Running;

/// The key of the detail that names a violated SQL constraint.
pub(crate) const CONSTRAINT: &str = "constraint";

const SHED_QUERY: &str = "too many queries of this method are waiting: retry later";

/// Converts the error of a read, which cannot have changed anything, for the running grain.
pub(crate) fn read_error(error: StorageError) -> StorageError {
    let error = changed_nothing(error);
    if Running::has_activated() { after_activation(error) } else { error }
}

/// Converts an unknown outcome to a definite failure, because a read changes nothing.
pub(crate) fn changed_nothing(error: StorageError) -> StorageError {
    if let StorageError::Failed(failure) = error { StorageError::Unavailable(failure) } else { error }
}

/// Converts an error for an active grain, whose call must not be retried because it may have had other effects.
pub(crate) fn after_activation(error: StorageError) -> StorageError {
    if let StorageError::Unavailable(failure) = error { StorageError::NotSaved(failure) } else { error }
}

/// The error of an operation that is given up, because the others of this member have shown an outage.
pub(crate) fn outage() -> StorageError {
    StorageError::Unavailable("the storage backend does not respond".into())
}

/// The error of a query that admission control has shed.
pub(crate) fn shed_query() -> StorageError {
    StorageError::Unavailable(SHED_QUERY.into())
}

/// Whether a method has returned that error. A retry would add to the load, so its call counts as shed if it has no
/// other effects.
#[cfg(feature = "serde")]
pub(crate) fn is_shed_query(error: &GrainError) -> bool {
    matches!(error.code, ErrorCode::Unavailable | ErrorCode::Aborted) && error.message.ends_with(SHED_QUERY)
}

impl From<StorageError> for GrainError {
    fn from(error: StorageError) -> Self {
        let code = match &error {
            StorageError::Constraint { name, .. } => {
                return Self::new(ErrorCode::FailedPrecondition, error.to_string()).with(CONSTRAINT, name);
            }
            StorageError::StateTooLarge { limit, .. } => {
                return Self::internal(&error).with("max_state_size", limit.to_string());
            }
            // Not `ErrorCode::Unavailable`, which would retry the call: the grain may have called others.
            StorageError::StaleWriter | StorageError::NotSaved(_) => ErrorCode::Aborted,
            StorageError::Unavailable(_) => ErrorCode::Unavailable,
            StorageError::Failed(_) => ErrorCode::Unknown,
            StorageError::NoAtomicCalls => ErrorCode::FailedPrecondition,
            _ => ErrorCode::Internal,
        };
        Self::new(code, error.to_string())
    }
}
