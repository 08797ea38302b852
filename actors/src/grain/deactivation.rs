//! Reports the activations whose `on_deactivate` has not succeeded.

use std::fmt::Display;
use std::sync::atomic::Ordering;

use gristmill_messages::logging;

use super::{DeactivationReason, GrainContext};
use crate::telemetry::warn_throttled;

/// How far an activation has come with its `on_deactivate`, or a hosted actor with its `post_stop`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum HookProgress {
    /// The grain has no hook or has not started, or the hook has ended.
    #[default]
    NotDue,
    Due,
    Running,
}

impl GrainContext {
    /// The warning is not throttled, because an operator may have to repair the data of each grain.
    pub(super) fn report_failed_deactivation(&self, error: &dyn Display) {
        self.cluster.instance().telemetry.metrics.failed_deactivations.add_one();
        logging::warn!(identity = %self.identity, %error, "on_deactivate failed");
    }

    /// Called once, when the activation ends.
    pub(super) fn report_unfinished_hook(&self, progress: HookProgress, reason: DeactivationReason) {
        if progress == HookProgress::NotDue || self.known_driver().is_some_and(|driver| driver.has_deleted()) {
            return;
        }
        let Some(cause) = self.cause_of_end(reason) else { return };
        if progress == HookProgress::Running {
            self.report_failed_deactivation(&format_args!("it was cut off: {cause}"));
            return;
        }
        let node = self.cluster.instance();
        node.telemetry.metrics.failed_deactivations.add_one();
        // A panic has its own warning. This one is throttled, because an eviction skips the hooks of all grains.
        if reason != DeactivationReason::Panicked {
            warn_throttled!(node, identity = %self.identity, cause, "on_deactivate was skipped");
        }
    }

    /// `None` in an immediate shutdown, which is like a crash.
    fn cause_of_end(&self, reason: DeactivationReason) -> Option<&'static str> {
        let node = self.cluster.instance();
        let is_draining = node.is_draining.load(Ordering::SeqCst);
        Some(match reason {
            _ if node.fenced().is_some() => "the member was fenced",
            _ if node.storage_used_by().is_some() => "another cluster uses the storage backend",
            _ if node.is_stopping() && !is_draining => return None,
            DeactivationReason::Discarded => "the activation was discarded",
            DeactivationReason::Panicked => "the grain has panicked or failed",
            DeactivationReason::Stopped if self.known_driver().is_some() => "a failed commit has ended the activation",
            DeactivationReason::Stopped => "the actor was killed",
            _ if is_draining => "the grace period or the turn_timeout has expired",
            _ => "the deactivation_timeout or the turn_timeout has expired",
        })
    }
}
