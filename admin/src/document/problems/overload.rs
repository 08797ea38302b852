//! Members that have more work than their CPU or the storage backend completes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use gristmill::report::Level;
use gristmill::report::internal::{AdmissionQueue, Diagnostics, MethodCalls};

use super::problem::{About, Facts, Problem};
use super::symptom::Symptom;
use crate::document::storage::StorageState;

/// The number of methods that the problem names.
const MAX_METHODS: usize = 3;

const CALLS_FAIL: &str = "Some calls fail as overloaded, and have not run.";
const WORK_WAITS: &str = "Work waits for it.";
const WORK_HAS_WAITED: &str = "No work waits for it now, but some did in the last 15 s.";
const REMEDY: &str = "Reduce that work, or add capacity to whichever is busy: the database, or the CPU of the members.";

/// The work of one kind and method, on all overloaded members.
#[derive(Default)]
struct Load {
    in_flight: u64,
    waiting: u64,
}

pub(super) fn of_members(facts: &Facts<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, node) in facts.view.reports() {
        let Some(report) = node.report.diagnostics.as_ref().filter(|it| it.short_of_cpu_since.is_some()) else {
            continue;
        };
        let remedy = "Add members, or move blocking code to spawn_blocking.";
        let problem =
            Problem::new(Level::Error, "cpu_overloaded", About::Member(name), "is overloaded: it is short of CPU")
                .since(report.short_of_cpu_since)
                .effect(format!("{CALLS_FAIL} {}{remedy}", longest_running(report)))
                .explains([Symptom::of_cluster().waiting()]);
        problems.push(problem);
    }
    problems
}

/// A sentence with the methods that have recently run for the longest time in total, if any has run.
fn longest_running(report: &Diagnostics) -> String {
    let mut methods = Vec::from_iter(&report.methods);
    methods.sort_by_key(|method| Reverse(method.calls.time()));
    let describe = |MethodCalls { kind, method, calls }: &MethodCalls| {
        format!("{kind} {method}: {:.0} calls per second", report.rate(calls.total()))
    };
    let methods = Vec::from_iter(methods.into_iter().take(MAX_METHODS).map(describe));
    if methods.is_empty() { String::new() } else { format!("Most of its work is from {}. ", methods.join("; ")) }
}

pub(super) fn of_storage(facts: &Facts<'_>) -> Option<Problem> {
    facts.storage.filter(|storage| storage.state != StorageState::Down)?;
    let reports = facts.view.reports().filter_map(|(_, node)| node.report.diagnostics.as_ref()?.admission.as_ref());
    let overloaded = Vec::from_iter(reports.filter(|report| report.overloaded_since.is_some()));
    let since = overloaded.iter().filter_map(|report| report.overloaded_since).min()?;
    let queues = Vec::from_iter(overloaded.iter().flat_map(|report| &report.queues));

    let shedding = || queues.iter().filter(|queue| queue.is_shedding);
    let (level, effect) = if shedding().count() > 0 {
        (Level::Error, CALLS_FAIL)
    } else if overloaded.iter().any(|report| report.waiting > 0) {
        (Level::Warning, WORK_WAITS)
    } else {
        (Level::Warning, WORK_HAS_WAITED)
    };
    let problem = Problem::new(level, "overloaded", About::Storage, "is overloaded")
        .since(since)
        .effect(format!("{effect} Most of the work is from {}. {REMEDY}", busiest(&queues)))
        .explains([Symptom::of_cluster().waiting()])
        .explains(shedding().map(|queue| Symptom::of_kind(&queue.kind).failing()));
    Some(problem)
}

fn busiest(queues: &[&AdmissionQueue]) -> String {
    let mut loads = BTreeMap::<_, Load>::new();
    for queue in queues {
        let load = loads.entry((&queue.kind, &queue.method, queue.is_background)).or_default();
        load.in_flight += queue.in_flight;
        load.waiting += queue.waiting;
    }
    let mut loads = Vec::from_iter(loads);
    loads.sort_by_key(|(_, load)| Reverse(load.in_flight + load.waiting));

    let describe = |((kind, method, is_background), Load { in_flight, waiting })| {
        let class = if is_background { " in the background" } else { "" };
        let name = format!("{kind} {method}");
        format!("{}{class}: {in_flight} in flight, {waiting} waiting", name.trim_start())
    };
    Vec::from_iter(loads.into_iter().take(MAX_METHODS).map(describe)).join("; ")
}
