//! Decides whether a job takes a path that a later version has added.
//!
//! A job has *passed* a point of its function if it has recorded a step that the replay has not reached yet. Results
//! return in the order of their records, so that also holds for the step of another branch. A patch applies unless the
//! job has passed it. Only that answer is recorded: the steps that cause the other one are there in every replay.
//!
//! The record has the form of a timeout. So no step begins before it is stored, it takes no part in races or refusals,
//! and a version without the patch does not diverge. The runner sends it before the other records that wait, because a
//! replay may poll their branches after this one.
//!
//! # Which records count
//! - The deadline of a wait counts, and so does a step that Tokio's `timeout` has dropped, once that is recorded.
//! - A step that has begun or failed without a record does not. Nor does one that is declared as removed, or a refusal
//!   that an operator's retry asks again.
//! - A record that this version neither reaches nor declares as removed may count for every later patch.
//! - A replay waits again for Tokio's timers, so other branches can overtake the one that waits. Until that has reached
//!   its records, those may count for a patch that is new to the others. `Job::sleep` does not have that effect.
//!
//! # Rollbacks
//! A recorded `true` is final: if a rollback comes before the added step is recorded, that step runs after the next
//! upgrade. A point that the job passes during the rollback answers `false` afterwards. The records of the added steps
//! are ordinary ones, so the older version does diverge on them.
//!
//! Source: `patched` of Temporal, which answers once for a whole workflow. Here, each pass of a loop has an answer.
//! See decision 81.

use alloc::format;

use super::message::Step;

/// Separates the names of patches from those of steps. It is stored, and never changes.
const PREFIX: &str = "+patch ";

impl Step {
    /// The record of a patch, without its number.
    pub(super) fn of_patch(name: &str) -> Self {
        Self { name: format!("{PREFIX}{name}"), ..Self::default() }
    }

    /// The name of the patch that it records, if any.
    #[must_use]
    pub fn patch_name(&self) -> Option<&str> {
        self.name.strip_prefix(PREFIX).filter(|_| self.is_timeout())
    }
}

/// The answer to one use of a patch.
#[derive(Debug, PartialEq, Eq)]
pub enum Patch {
    /// The job has passed this point without it.
    Skipped,
    /// It has applied in an earlier attempt.
    Recorded,
    /// It applies. This record has to be stored before another step begins.
    New(Step),
}
