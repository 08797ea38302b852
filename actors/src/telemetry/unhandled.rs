//! Unhandled errors: those of the user's code that no caller receives.
//!
//! Each is logged, counted, listed among the errors of its grain, and a problem on the dashboard. Durable work is not
//! reported here, because its errors are stored with it.

use std::any::Any;
use std::fmt::Display;

use gristmill_messages::{ClusterIdentity, logging};

use super::Telemetry;
use crate::call::outcome::Outcome;
use crate::call::reserved::is_reserved_kind;
use crate::call::{ErrorCode, GrainError};
use crate::runtime::tasks::panic_message;

/// The work that has ended with an unhandled error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorSource {
    OneWay,
    Interceptor,
    LiveTopic,
    Timer,
    #[cfg(feature = "serde")]
    Presence,
    /// A tick or a presence call that panics or times out. Its cell reports it, because its task does not learn why.
    InterruptedOwnCall,
    Reminder,
    Task,
    Stream,
    Actor,
    Destructor,
    Index,
    Flush,
    #[cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains are movable"))]
    UnmovableState,
    #[cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains have jobs"))]
    JobLimit,
    /// The `on_activate` of a grain that is recreated after a rollback.
    Reload,
    SingletonActivation,
    SingletonRestarts,
}

impl ErrorSource {
    /// Log-based alerts may match these texts.
    pub(crate) const fn message(self) -> &'static str {
        match self {
            Self::OneWay => "a one-way message failed",
            Self::Interceptor => "an interceptor has denied a one-way message",
            Self::LiveTopic => "the handler of a topic failed",
            Self::Timer => "a timer call failed",
            #[cfg(feature = "serde")]
            Self::Presence => "a presence call failed",
            Self::InterruptedOwnCall => "a timer or presence call failed",
            Self::Reminder => "a reminder failed and will be retried",
            Self::Task => "a spawned task panicked",
            Self::Stream => "a stream panicked",
            Self::Actor => "a hosted actor failed",
            Self::Destructor => "a destructor panicked",
            Self::Index => "grain not indexed",
            Self::Flush => "write-behind changes cannot be stored, so only a change that repairs the state succeeds",
            Self::UnmovableState => "a movable state cannot move, so the next deployment or scale-out would reset it",
            Self::JobLimit => "job_limit has given no limit for a queue or a grain, so its jobs are paused",
            Self::Reload => "a grain could not be recreated after a rollback",
            Self::SingletonActivation => "a grain did not activate",
            Self::SingletonRestarts => "a singleton keeps restarting",
        }
    }

    /// Whether the error is already [recorded](Telemetry::failure), as that of a call or an activation.
    const fn is_recorded(self) -> bool {
        use ErrorSource::{
            Actor, Destructor, Flush, Index, JobLimit, Reload, SingletonRestarts, Stream, Task, UnmovableState,
        };
        !matches!(
            self,
            Task | Stream | Actor | Destructor | Index | Flush | Reload | SingletonRestarts | UnmovableState | JobLimit
        )
    }

    /// Whether the log must name every grain, because its data needs a repair.
    const fn needs_repair(self) -> bool {
        matches!(self, Self::Index | Self::Flush)
    }
}

impl Telemetry {
    /// Reports an error that no caller receives. `method` is empty for work outside any method.
    #[cold]
    pub(crate) fn unhandled(&self, source: ErrorSource, identity: &ClusterIdentity, method: &str, error: &dyn Display) {
        // The library's own one-way messages are hints, which members of other versions may not know.
        if source == ErrorSource::OneWay && is_reserved_kind(&identity.kind) {
            return;
        }
        let message = source.message();
        let text = format!("{message}: {error}");
        self.metrics.unhandled_errors.add_one();
        if !source.is_recorded() {
            self.failure(identity, method, Outcome::Failed, &text);
        }

        // A frequent error must not keep another one out of the log.
        let is_new = self.statistics.unhandled.add(identity, method, &text);
        if source.needs_repair() {
            logging::error!(%identity, "{text}");
        } else if self.warnings.admit() || is_new {
            logging::warn!(%identity, method, %error, "{message}");
        }
    }

    /// Reports a panic outside any method.
    pub(crate) fn unhandled_panic(&self, source: ErrorSource, identity: &ClusterIdentity, panic: &(dyn Any + Send)) {
        self.unhandled(source, identity, "", &panic_message(panic));
    }

    /// Reports the error of a tick or a presence call, unless [its cell has](ErrorSource::InterruptedOwnCall).
    pub(crate) fn own_call_failed(
        &self,
        source: ErrorSource,
        identity: &ClusterIdentity,
        method: &str,
        error: &GrainError,
    ) {
        if error.code != ErrorCode::Panicked {
            self.unhandled(source, identity, method, error);
        }
    }
}
