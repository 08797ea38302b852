use gristmill_messages::ClusterIdentity;

use crate::persistence::inspect::InspectError;

/// The reason that an [erasure](crate::monitoring::Erasure) is not complete. Except after `Invalid`, some grains may
/// have been deleted. Running it again is safe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ErasureError {
    /// The caller has passed no kind, a kind of the library, or an empty or invalid kind or first part.
    #[error("{0}")]
    Invalid(String),
    /// No member has a storage backend with transactions and queries, or a member is too old.
    #[error("{0}")]
    Unsupported(String),
    /// A member or the storage backend has failed for about a minute. Retrying may help.
    #[error("{0}")]
    Failed(String),
    /// A grain could not be deleted, for example because it is stuck or is a hosted actor.
    #[error("{grain} could not be deleted: {reason}")]
    NotDeleted {
        /// One of the grains that remain.
        grain: ClusterIdentity,
        /// The error of its deletion.
        reason: String,
    },
    /// Each search has found new data, most recently of this grain. Stop its callers before you retry.
    #[error("grains such as {0} keep being created: stop the calls to them first")]
    Recreated(ClusterIdentity),
}

#[doc(hidden)]
impl From<InspectError> for ErasureError {
    fn from(error: InspectError) -> Self {
        match error {
            InspectError::Invalid(why) => Self::Invalid(why),
            InspectError::Unsupported(why) => Self::Unsupported(why),
            InspectError::Failed(why) => Self::Failed(why),
        }
    }
}
