use gristmill_storage::StorageError;

use crate::call::ErrorCode;
use crate::call::request_error::RequestError;

/// The reason why stored data could not be read or changed.
#[derive(Clone, PartialEq, Eq, prost::Oneof, thiserror::Error)]
pub enum InspectError {
    /// The request is invalid.
    #[prost(string, tag = "1")]
    #[error("{0}")]
    Invalid(String),
    /// The cluster, its backend or the grain cannot do this.
    #[prost(string, tag = "2")]
    #[error("{0}")]
    Unsupported(String),
    /// A member or the backend has failed. A command may have taken effect, and can safely be repeated.
    #[prost(string, tag = "3")]
    #[error("{0}")]
    Failed(String),
}

impl InspectError {
    pub(crate) fn older_version() -> Self {
        Self::Unsupported("the member runs an older version of Gristmill: finish the upgrade first".into())
    }
}

impl From<StorageError> for InspectError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::NoStorage => Self::Unsupported("no member has a storage backend".into()),
            StorageError::NoTurns | StorageError::NoList => Self::Unsupported(error.to_string()),
            StorageError::Unavailable(why) => Self::Failed(format!("the storage backend failed: {why}")),
            error => Self::Failed(error.to_string()),
        }
    }
}

impl From<RequestError> for InspectError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::UnknownKind { .. } => Self::Unsupported(error.to_string()),
            RequestError::Rejected(error) if error.code == ErrorCode::Unimplemented || error.is_final() => {
                Self::Unsupported(error.to_string())
            }
            RequestError::DeadlineExceeded { .. } => {
                Self::Failed("the grain did not respond, but may still do it. If it is stuck, deactivate it".into())
            }
            RequestError::Overloaded => {
                Self::Failed("the grain is busy with other calls. If it is stuck, deactivate it first".into())
            }
            error => Self::Failed(error.to_string()),
        }
    }
}
