//! The step with which a job ends. Its record would be removed by the next commit, so it commits the end instead.
//!
//! `#[grain]` marks such a step. No code of the job follows it but destructors, which still run after that commit.

use std::fmt;
use std::mem::take;

use gristmill_core::transaction::job::{MAX_JOURNAL_BYTES, Request};

use super::attempt::{Attempt, encode};
use super::runner::count_step;
use crate::call::json::Value;
use crate::call::outcome::Outcome;
use crate::grain::struct_grain::shared::definition::Job;
use crate::grain::struct_grain::shared::run::{Busy, Run};
use crate::telemetry::observer::struct_grain as observer;

/// One call of a job's function.
pub struct JobBody<'a> {
    /// `None` if other code has called the function and continues after it, or a parent needs its result.
    run: Option<&'a Run>,
}

impl<'a> JobBody<'a> {
    /// Called at the beginning of the job with this name.
    #[must_use]
    pub fn enter<G>(job: &'a Job<G>, name: &str) -> Self {
        let is_outermost = job.method == name && take(&mut job.run.lock().may_end_in_step);
        Self { run: is_outermost.then_some(&job.run) }
    }

    /// Marks a step that is awaited at once.
    pub fn last_step<F>(self, step: F) -> F {
        if let Some(run) = self.run {
            run.lock().is_at_last_step = true;
        }
        step
    }
}

impl fmt::Debug for JobBody<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobBody").finish_non_exhaustive()
    }
}

impl Attempt<'_> {
    /// Whether the job would end without an error after recording this result. A halted attempt may be aborted, and
    /// version 0.1.5 then takes only its records.
    pub(super) fn may_end_with<T: Value>(&self, value: &T) -> bool {
        let fits = encode(value).is_ok_and(|(json, _)| self.run.lock().journal.size() + json.len() < MAX_JOURNAL_BYTES);
        fits && !self.run.is_halted() && self.run.divergence().is_none()
    }

    /// Commits the end of the job. It is reported first, because the supervisor may abort the attempt right after it.
    pub(super) async fn end_job(&self, busy: Busy<'_>) {
        let context = &self.scope.context;
        self.run.lock().has_ended = true;
        observer::job_ended(context.identity(), self.method, Some(&Request::Returned(())));
        // One for the step, and one for the end.
        count_step(context, Outcome::Ok);
        count_step(context, Outcome::Ok);
        if self.run.request(Request::Returned(()), None).await.is_none() {
            self.halt(Some(busy), None).await
        }
    }
}
