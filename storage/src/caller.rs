//! Tells a backend on whose behalf an operation runs, which decides how long it may wait.
//!
//! The methods of [`GrainStorage`](crate::GrainStorage) have no parameter for this, so it is a task-local value. It
//! passes through a user's backend that wraps one of this crate.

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
    /// When the call that waits for the operation times out.
    pub deadline: Option<Instant>,
    /// Set for an active grain, whose operation nothing would retry after a failure.
    pub is_last_attempt: bool,
    /// Set for background work, which yields to operations for which callers wait.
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
