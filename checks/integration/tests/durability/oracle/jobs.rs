//! Checks the entries that jobs have stored, and the executions of their external step.

use std::collections::BTreeMap;

use super::{Check, Verdict};
use crate::history::History;
use crate::messages::{Effect, Entry};
use crate::service::Execution;
use crate::snapshot::Snapshot;
use crate::wallet::JOB_SLEEP_MILLIS;

/// The entries of a job that runs to its end.
const EFFECTS: [Effect; 4] = [Effect::JobStarted, Effect::JobUpdated, Effect::JobCalled, Effect::JobFinished];

/// All that one job has left behind.
#[derive(Debug, Default)]
struct Trace<'a> {
    grain: Option<&'a str>,
    /// In the order of [`EFFECTS`].
    entries: Vec<&'a Entry>,
    cancellation: Option<&'a Entry>,
    executions: Vec<&'a Execution>,
}

pub(super) fn check(history: &History, snapshot: &Snapshot, verdict: &mut Verdict) {
    let traces = traces(snapshot);
    for trace in traces.values() {
        if let Some(problem) = trace.problem_of_entries() {
            verdict.report(Check::Jobs, trace.grain.unwrap_or("?"), format!("{problem}: {trace:?}"));
        }
    }
    let mut owners = BTreeMap::new();
    for (operation, trace) in &traces {
        let grain = trace.grain.unwrap_or("?");
        if let Some(problem) = trace.problem_of_step(history) {
            verdict.report(Check::Steps, grain, format!("{problem}: {trace:?}"));
        }
        if let Some(execution) = trace.executions.first()
            && let Some(other) = owners.insert(&execution.key, operation)
        {
            verdict.report(Check::Steps, grain, format!("job {other} has the key of {execution:?}"));
        }
    }
}

/// By the operation that started the job.
fn traces(snapshot: &Snapshot) -> BTreeMap<u64, Trace<'_>> {
    let mut traces = BTreeMap::<_, Trace<'_>>::new();
    for effect in EFFECTS {
        for (grain, entry) in snapshot.entries(effect) {
            let trace = traces.entry(entry.operation).or_default();
            trace.grain.get_or_insert(grain);
            trace.entries.push(entry);
        }
    }
    for (_, entry) in snapshot.entries(Effect::JobCancelled) {
        traces.entry(entry.number).or_default().cancellation = Some(entry);
    }
    for execution in &snapshot.executions {
        traces.entry(execution.operation).or_default().executions.push(execution);
    }
    traces
}

impl Trace<'_> {
    fn problem_of_entries(&self) -> Option<&'static str> {
        let effects: Vec<_> = self.entries.iter().map(|entry| entry.effect()).collect();
        if !EFFECTS.starts_with(&effects) {
            return Some("an effect is missing or repeated");
        }
        if let [_, updated, _, finished] = self.entries[..]
            && finished.time < updated.time + JOB_SLEEP_MILLIS
        {
            return Some("the sleep ended early");
        }
        let Some(cancellation) = self.cancellation else {
            return (effects != EFFECTS).then_some("the job was never stored, or has not finished");
        };
        // A call that was in flight may still take effect.
        let mut own = self.entries.iter().filter(|entry| entry.effect() != Effect::JobCalled);
        own.any(|entry| entry.position > cancellation.position).then_some("an update follows the cancellation")
    }

    fn problem_of_step(&self, history: &History) -> Option<&'static str> {
        if self.executions.windows(2).any(|pair| pair[0].key != pair[1].key) {
            return Some("the key has changed");
        }
        let [_, updated, later @ ..] = &self.entries[..] else { return None };
        if !self.executions.iter().any(|execution| execution.result == Some(updated.number)) {
            return Some("no execution had the recorded result");
        }
        if later.iter().any(|entry| entry.number != updated.number) {
            return Some("the recorded result has changed");
        }
        // An evicted member may have stalled between the check of its lease and the step's first instruction.
        let mut executions = self.executions.iter().filter(|it| !history.evictions.contains_key(&it.member));
        executions.any(|execution| execution.began > updated.time).then_some("a recorded step ran again")
    }
}
