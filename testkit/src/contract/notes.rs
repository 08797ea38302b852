//! Advice on changes that pass the check.

use super::version::Version;

/// A paragraph for each job that has gained steps. The check cannot see whether a patch guards them.
pub(super) fn added_steps(grain: &str, old: &Version, new: &Version) -> String {
    let mut notes = String::new();
    let Some((before, now)) = old.details.as_ref().zip(new.details.as_ref()) else { return notes };
    for job in old.methods.keys() {
        let known = before.steps_of(job);
        let mut added = now.steps_of(job);
        // A file of 0.1.4 omits the atomic steps, so they need not be new.
        added.retain(|name, step| !known.contains_key(name) && (step.parts.is_none() || before.atomic_steps.is_some()));
        if !added.is_empty() {
            let names = Vec::from_iter(added.into_keys()).join("`, `");
            notes += &format!(
                "\nNote: the job `{grain}::{job}` has gained `{names}`. A stored job runs an added step even if it has \
                 passed that point, and in a loop once for each earlier pass. That does not apply inside \
                 `if job.patched(\"NAME\")`, which this check cannot see. See \"Changing a job\" in docs/guide/jobs.md.\n"
            );
        }
    }
    notes
}
