//! `docs/semantics/jobs.md`. `docs/internals/workloads.md` lists the rules J1 to J14.

mod faults;
mod lifecycle;
mod steps;

pub(super) use self::lifecycle::{Approving, EXPECTED_COUNTS, IDLE_WITHIN};
use crate::feature::{Rule, Verdict};
use crate::history::History;
use crate::history::jobs::StoredJob;

/// Makes a [`Rule`] of each `fn(&History, &StoredJob) -> Verdict`.
macro_rules! job_rules {
    ($($module:ident::$function:ident,)*) => {
        &[$(Rule { name: stringify!($function), check: |history| check_each(history, $module::$function) }),*]
    };
}

pub(super) const RULES: &[Rule] = job_rules![
    steps::recorded_step_never_begins_again,
    steps::step_has_one_result,
    steps::step_has_its_own_key,
    steps::update_is_committed_once,
    steps::call_of_job_is_committed_once,
    steps::wait_does_not_end_early,
    steps::planned_move_repeats_no_step,
    steps::retry_repeats_a_refused_call,
    steps::patch_applies_to_a_new_job,
    steps::wake_is_stored_before_its_reply,
    lifecycle::job_begins_after_its_commit,
    lifecycle::job_inherits_metadata,
    lifecycle::cancelled_job_records_nothing,
    lifecycle::job_ends_without_a_caller,
    lifecycle::ended_job_leaves_no_rows,
    lifecycle::job_has_one_outcome,
    lifecycle::fallback_of_job_has_a_cause,
    lifecycle::last_call_excludes_the_fallback,
    lifecycle::waiting_job_lets_its_grain_deactivate,
];

fn check_each(history: &History, rule: fn(&History, &StoredJob) -> Verdict) -> Verdict {
    history.jobs.iter().try_for_each(|job| rule(history, job).map_err(|message| format!("{:?}: {message}", job.number)))
}
