//! The context of a storage operation, which determines its timeouts and its connection.
//!
//! The methods of [`GrainStorage`](crate::GrainStorage) have no parameter for the context, so it is implicit: that of
//! the enclosing [`Caller::scope`], or else that of the running grain. It therefore also reaches a built-in backend
//! that is wrapped by a custom one, or that a grain calls directly.

#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) mod budget;

use std::sync::OnceLock;

use tokio::time::Instant;

tokio::task_local! {
    static CALLER: Caller;
}

static DEFAULT: OnceLock<fn() -> Caller> = OnceLock::new();

/// The context of a storage operation. The default value applies outside of grains.
#[derive(Debug, Clone, Default)]
pub struct Caller {
    /// The deadline of the call that is waiting for the operation.
    pub deadline: Option<Instant>,
    /// Set for an active grain, because nothing retries its operations after a failure.
    pub is_last_attempt: bool,
    /// Set for the roster and the storage ownership record of a member, which no other work may delay.
    pub is_control_plane: bool,
}

impl Caller {
    /// Sets the function that returns the context of the running grain, which only `gristmill` knows.
    pub fn set_default(of_running_grain: fn() -> Self) {
        DEFAULT.get_or_init(|| of_running_grain);
    }

    /// Runs an operation on behalf of this caller.
    pub fn scope<F: Future>(self, operation: F) -> impl Future<Output = F::Output> {
        CALLER.scope(self, operation)
    }

    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    pub(crate) fn current() -> Self {
        CALLER.try_with(Self::clone).ok().or_else(|| DEFAULT.get().map(|default| default())).unwrap_or_default()
    }
}
