//! The steps at which the dry run of a job has stopped.

use gristmill_core::transaction::job::Step;

pub(crate) struct UnrecordedStep {
    pub(crate) step: Step,
    /// Its work returns something other than `()`.
    pub(crate) has_result: bool,
}
