//! Records the errors of a cell's grain, and reports those that no caller receives.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::user_code::{Handled, Interruption};
use super::{AnyGrain, Cell};
use crate::call::outcome::Outcome;
use crate::call::{Envelope, ErrorCode, Running};
use crate::runtime::sync::lock;
use crate::runtime::tasks::panic_message;
use crate::telemetry::activity::Source;
use crate::telemetry::unhandled::ErrorSource;
use crate::telemetry::warn_throttled;

impl Cell {
    /// Ends the span of a turn, and records its error.
    #[cold]
    pub(super) fn record(&self, call: &Envelope, source: Source, running: &mut Running, handled: &Handled) {
        if let (Ok(Err(error)), Some(driver)) = (handled, self.context.known_driver()) {
            // Any other failure may be that of an effect with which the method has handled a refusal.
            driver.note_refusals(&running.keyed_calls, |it| error.is_final() || it.is_quoted_in(&error.message));
        }
        let span = running.span.take();
        let failed = |outcome, error: &dyn Display| {
            self.context.record_error(&call.message, span.as_deref(), outcome, error);
            if let Some(source) = self.unhandled_source(call, source, handled) {
                self.context.report_unhandled(source, &call.message, error);
            }
        };
        match handled {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => failed(Outcome::of(error), error),
            Err(Interruption::Panicked) => {
                failed(Outcome::Failed, &format_args!("the grain panicked: {}", running.panic));
            }
            Err(interruption) => {
                let node = self.context.cluster.original_node();
                let identity = &self.context.identity;
                warn_throttled!(node, %identity, message = %call.message, "a grain {interruption}");
                failed(Outcome::Failed, &format_args!("the grain {interruption}"));
            }
        }
    }

    /// Drops the grain, and reports a panic of its destructor.
    #[inline]
    pub(super) fn drop_grain(&self, grain: &mut Option<Box<dyn AnyGrain>>) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| drop(grain.take()))) {
            self.context.report_unhandled(ErrorSource::Destructor, "", &panic_message(&*panic));
        }
    }

    /// Returns `None` if the error of the running turn reaches a caller, or is stored.
    fn unhandled_source(&self, call: &Envelope, source: Source, handled: &Handled) -> Option<ErrorSource> {
        let has_code = |code| matches!(handled, Ok(Err(error)) if error.code == code);
        let is_one_way = lock(&self.work).as_ref().is_some_and(|work| work.is_one_way);
        let is_own_call = call.origin.deadline.is_none() && call.origin.metadata.is_own() && !call.is_reserved();
        let is_interrupted = match *handled {
            Ok(_) => has_code(ErrorCode::Panicked),
            Err(Interruption::Panicked) => true,
            Err(timeout) => !self.outlives(timeout),
        };
        match source {
            Source::Direct if is_one_way => Some(ErrorSource::OneWay),
            Source::Direct | Source::Timer if is_own_call && is_interrupted => Some(ErrorSource::InterruptedOwnCall),
            // The topic retries this code.
            Source::LiveTopic if !has_code(ErrorCode::Unavailable) => Some(ErrorSource::LiveTopic),
            _ => None,
        }
    }
}
