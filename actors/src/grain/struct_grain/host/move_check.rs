//! Reports a movable state that could not move, long before a move would lose it.
//!
//! A check encodes the state, so a change only marks it for a later sweep. Debug builds check a small state at once,
//! because a test may end before any sweep. No change fails, since released programs may have such states.
//!
//! A finding is an unhandled error. A debug build also prints its first one to standard error.

use std::io::{Write as _, stderr};
use std::sync::Once;
use std::sync::atomic::Ordering::Relaxed;

use super::moving::contained;
use crate::call::request_error::BLOB_ADVICE;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::codec::{AnyCodec, AnyState};
use crate::grain::struct_grain::shared::state::Current;
use crate::telemetry::unhandled::ErrorSource;

/// With the default timing, a state is checked at most once a minute.
const SWEEPS_BETWEEN_CHECKS: u8 = 11;

/// Checking each change of a larger state would slow a test down.
const SMALL_STATE_LEN: usize = 16 * 1024;

impl Activation {
    #[inline]
    pub(super) fn note_change(&self, state: &AnyState) {
        let Some(codec) = self.definition.movable else { return };
        if cfg!(debug_assertions) && !self.move_check.is_large.load(Relaxed) {
            self.check_state(codec, state);
        } else {
            self.move_check.is_due.store(true, Relaxed);
        }
    }

    /// Called at each sweep, outside the grain's task.
    pub(super) fn check_movable_state(&self) {
        let Some(codec) = self.definition.movable else { return };
        let check = &self.move_check;
        if let Some(remaining) = check.sweeps_to_skip.load(Relaxed).checked_sub(1) {
            check.sweeps_to_skip.store(remaining, Relaxed);
        } else if check.is_due.swap(false, Relaxed) {
            check.sweeps_to_skip.store(SWEEPS_BETWEEN_CHECKS, Relaxed);
            let snapshot = self.driver.pipeline.latest_snapshot();
            if let Ok(current) = Current::of(snapshot.as_ref()) {
                self.check_state(codec, &*current.state);
            }
        }
    }

    #[cold]
    fn check_state(&self, codec: &dyn AnyCodec, state: &AnyState) {
        let limit = self.context.max_parcel_len();
        let problem = match contained(|| codec.checked_json(state)).map(|json| json.len()) {
            Ok(len) => {
                self.move_check.is_large.store(len > SMALL_STATE_LEN, Relaxed);
                (len > limit).then(|| format!("it has {len} bytes, and at most {limit} can move{BLOB_ADVICE}"))
            }
            Err(problem) => Some(problem),
        };
        let was_reported = self.move_check.has_failed.swap(problem.is_some(), Relaxed);
        if let Some(problem) = problem.filter(|_| !was_reported) {
            self.report_unmovable(&problem);
        }
    }

    fn report_unmovable(&self, problem: &str) {
        static PRINTED: Once = Once::new();

        let source = ErrorSource::UnmovableState;
        let identity = self.context.identity();
        self.driver.telemetry().unhandled(source, identity, "", &problem);
        // Most tests have no log, and the test harness hides what `eprintln!` writes in one that passes.
        if cfg!(debug_assertions) {
            let text = format!("{identity}: {}: {problem}", source.message());
            PRINTED.call_once(|| drop(writeln!(stderr(), "gristmill: {}", text.replace(char::is_control, " "))));
        }
    }
}
