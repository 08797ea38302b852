//! Warns when data that another version of the program has written is lost. A warning quotes no data.
//!
//! Each warning appears at most once a minute for each kind and path. A row causes one when a change reads it. A
//! variant that is read as `serde(other)` causes none if its name has a digit, a space or more than 32 characters.

use std::fmt::Display;

use gristmill_messages::logging;

use crate::grain::durable::turn::Scope;

/// Reports unknown fields and variants of `subject`.
pub(crate) fn report_unknown(scope: &Scope, subject: impl Display, unknown: impl IntoIterator<Item = String>) {
    for part in unknown {
        let warning = format!(
            "{subject} loses {part}, which this version does not know. Unless it was removed on purpose, deploy it to \
             all members before any of them uses it"
        );
        warn(scope, &warning);
    }
}

/// Reports fields of `subject` that have different values under two names.
pub(crate) fn report_conflicts(scope: &Scope, subject: impl Display, conflicts: impl IntoIterator<Item = String>) {
    for conflict in conflicts {
        let warning = format!(
            "{subject} has one field under two names: {conflict}. Two versions have written it without seeing each \
             other's value. Rename fields with `serde(rename)`, and give an index on this field a new name"
        );
        warn(scope, &warning);
    }
}

fn warn(scope: &Scope, warning: &str) {
    let kind = &scope.driver.grain().kind;
    if scope.context.cluster.original_node().telemetry.losses.admit((kind, warning)) {
        logging::warn!(%kind, "{warning}");
    }
}
