//! Makes one row of a cause and its consequences.
//!
//! The link between two problems is inferred from the grains and methods that they name, and may be wrong. So a
//! consequence is never dropped: it stays in the row of its cause, which takes its level if that is higher.
//!
//! Each rule gives its problem the symptoms that it consists of, and those that it explains:
//!
//! | cause | explains |
//! | --- | --- |
//! | `storage_down`, `no_hosts` | the errors, stuck methods and pending work that began with it; the witness warning |
//! | `stuck` | its grain's errors and waiting work; the same method stuck elsewhere |
//! | `failing_calls` | the errors of the same methods; the work that waits behind them |
//! | `unhandled_errors` | the errors of the same methods |
//! | `backlog`, `delayed_calls` | topic messages that wait for the same grains |
//! | `unhosted_kind` | the errors and the pending work of its kind |
//! | work for a kind that has no host or cannot activate | the kind's errors and other waiting work |
//!
//! A dead member stays a row of its own, as do a kind's errors if any recent one is unexplained. The document's
//! `problems` also lists each consequence by itself, except for a `topic_backlog` and the errors of `failing_calls`.

use super::problem::Problem;
use super::symptom::Symptom;

/// Work that an outage has interrupted may have begun this many milliseconds before it.
const OUTAGE_MARGIN: u64 = 10_000;

/// Moves each problem into an earlier one that explains it.
pub(super) fn merged(problems: Vec<Problem>) -> Vec<Problem> {
    let mut rows = Vec::<Problem>::new();
    for mut problem in problems {
        match cause_of(&problem, &mut rows) {
            Some(cause) => {
                cause.level = cause.level.max(problem.level);
                problem.is_consequence = true;
                cause.consequences.push(problem);
            }
            None => rows.push(problem),
        }
    }
    rows
}

/// A problem with any symptom that no row explains has a cause of its own.
fn cause_of<'a>(problem: &Problem, rows: &'a mut [Problem]) -> Option<&'a mut Problem> {
    let is_explained = |symptom| rows.iter().any(|row| explains(row, symptom, problem.since));
    if !problem.symptoms.iter().all(is_explained) {
        return None;
    }
    let first = problem.symptoms.first()?;
    rows.iter_mut().find(|row| explains(row, first, problem.since))
}

fn explains(cause: &Problem, symptom: &Symptom, since: Option<u64>) -> bool {
    let is_outage = cause.explained.iter().any(|it| it.covers(&Symptom::of_cluster()));
    if is_outage {
        return since.zip(cause.since).is_none_or(|(began, outage)| began + OUTAGE_MARGIN >= outage);
    }
    let indirect = cause.consequences.iter().flat_map(|it| &it.explained);
    cause.explained.iter().chain(indirect).any(|it| it.covers(symptom))
}
