//! The context of a storage operation, which determines its timeouts and its priority.
//!
//! The methods of [`GrainStorage`](crate::GrainStorage) have no parameter for the context, so it is task-local. It
//! therefore also reaches a built-in backend that is wrapped by a custom one.

#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) mod budget;
pub(crate) mod priority;

use std::sync::Arc;

use tokio::time::Instant;

use self::priority::Priority;

tokio::task_local! {
    static CALLER: Caller;
}

/// The context of a storage operation. The default applies to an operation that the application calls directly.
#[derive(Debug, Clone, Default)]
pub struct Caller {
    /// The deadline of the call that is waiting for the operation.
    pub deadline: Option<Instant>,
    /// Set for an active grain, because nothing retries its operations after a failure.
    pub is_last_attempt: bool,
    /// Set for background work, which yields to operations that callers are waiting for.
    pub background: Option<Arc<Priority>>,
}

impl Caller {
    /// Runs an operation on behalf of this caller.
    pub fn scope<F: Future>(self, operation: F) -> impl Future<Output = F::Output> {
        CALLER.scope(self, operation)
    }

    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    pub(crate) fn current() -> Self {
        CALLER.try_with(Self::clone).unwrap_or_default()
    }
}
