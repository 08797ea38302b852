//! The settings of a kind.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::grain::message_types::MessageTypes;

pub(crate) const DEFAULT_WRITE_BEHIND_DELAY: Duration = Duration::from_secs(5);

/// The policy for an activation after a panic in `receive`. The caller receives an error in either case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum OnPanic {
    /// Ends the activation without `on_deactivate`, because its state may be inconsistent. The next message starts a
    /// new activation.
    #[default]
    Deactivate,
    /// Keeps the activation, with its state as the panic left it.
    Keep,
}

/// The limits of a kind, shared by its activations.
#[derive(Debug, Clone)]
pub(crate) struct KindSettings {
    pub(crate) mailbox: usize,
    pub(crate) message_types: MessageTypes,
    pub(crate) on_panic: OnPanic,
    pub(crate) idle_after: Option<Duration>,
    /// `None` unless the user has chosen.
    pub(crate) idle_ignores_ractor_messages: Option<bool>,
    /// Set by the warning that suggests this choice.
    pub(crate) has_warned_of_ractor_messages: Arc<AtomicBool>,
    pub(crate) activation_timeout: Option<Duration>,
    pub(crate) turn_timeout: Option<Duration>,
    pub(crate) write_behind_delay: Duration,
    pub(crate) deactivation_timeout: Option<Duration>,
    /// False for the library's kinds, and for a struct kind without the hook. Any other kind may have one.
    pub(crate) has_on_deactivate: bool,
    pub(crate) step_timeout: Option<Duration>,
    pub(crate) max_concurrent_jobs: Option<NonZeroUsize>,
    pub(crate) max_concurrent_durable_calls: Option<NonZeroUsize>,
    pub(crate) holds_diverged_jobs: bool,
    pub(crate) creates_on_read: bool,
    /// Activations are hosted ractor actors.
    pub(crate) hosted: bool,
    /// Each host has its own activations.
    pub(crate) is_local: bool,
}

impl KindSettings {
    /// Returns `true` if a grain that received no message for this many sweeps has reached its idle timeout.
    pub(crate) fn is_idle(&self, sweeps: u32, every: Duration) -> bool {
        // The first sweep may have come right after a message.
        self.idle_after.is_some_and(|idle| every.saturating_mul(sweeps.saturating_sub(1)) >= idle)
    }
}
