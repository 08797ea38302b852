//! The settings of a kind.

use std::time::Duration;

/// What happens to an activation after a panic in `receive`. The caller is answered in either case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum OnPanic {
    /// The activation ends without `on_deactivate`, since its state may be broken. The next message starts a new one.
    #[default]
    Deactivate,
    /// The activation goes on with the state that the panic left.
    Keep,
}

/// The limits of a kind, shared by its activations.
#[derive(Debug, Clone)]
pub(crate) struct KindSettings {
    pub(crate) mailbox: usize,
    pub(crate) on_panic: OnPanic,
    pub(crate) idle_after: Option<Duration>,
    pub(crate) activation_timeout: Option<Duration>,
    pub(crate) turn_timeout: Option<Duration>,
    /// Whether activations are ractor actors.
    pub(crate) hosted: bool,
}

impl KindSettings {
    /// Whether a grain is idle for too long that got no message for so many sweeps.
    pub(crate) fn is_idle(&self, sweeps: u32, every: Duration) -> bool {
        // The first sweep may have come right after a message.
        self.idle_after.is_some_and(|idle| every.saturating_mul(sweeps.saturating_sub(1)) >= idle)
    }
}
