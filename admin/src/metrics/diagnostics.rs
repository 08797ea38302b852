//! The metrics of methods, hot and stuck grains, streams, timers, the storage backend and backlogs. No label has the
//! name of a grain.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use gristmill::report::internal::{
    AdmissionReport, Diagnostics, LiveCounts, MemoryReport, MethodCalls, QueueGroup, StorageReport, TopicBacklog,
};
use gristmill::report::{CallCounts, NodeReport, Outcome};
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType::{Counter, Gauge, Histogram};

use super::encode::{histogram, single};
use crate::document::limit_name;

pub(super) fn encode(out: &mut DescriptorEncoder<'_>, report: &NodeReport, methods: &[MethodCalls]) -> fmt::Result {
    let Some(diagnostics) = report.diagnostics.as_deref().filter(|it| it.has_metrics) else { return Ok(()) };
    let age = |since: Option<u64>| since.map_or(0.0, |since| report.at.saturating_sub(since) as f64 / 1e3);
    served(out, methods)?;
    grains(out, diagnostics)?;
    streams_and_ticks(out, diagnostics)?;
    job_steps(out, diagnostics)?;

    let calls = &diagnostics.durable_calls;
    let largest = calls.summary.backlogs.iter().map(|backlog| backlog.count).max().unwrap_or_default();
    let help = "Waiting durable calls of the grain that has the most, in the slots of this member.";
    single(out, "durable_calls_largest_backlog", Gauge, help, largest as f64)?;
    let help = "Time since the durable calls in the slots of this member were last counted.";
    single(out, "durable_calls_count_age_seconds", Gauge, help, age(calls.at))?;
    topics(out, &calls.summary.topics)?;
    queues(out, &calls.summary.queues, age)?;
    let help = "Kinds that have stored grains, and have had no host for five minutes.";
    single(out, "unhosted_kinds", Gauge, help, diagnostics.unhosted_kinds.len() as f64)?;

    let help = "Time for which this member has been short of CPU, and has shed calls.";
    single(out, "cpu_overload_seconds", Gauge, help, age(diagnostics.short_of_cpu_since))?;
    let help = "Calls that have not run because this member was short of CPU.";
    single(out, "cpu_shed_calls", Counter, help, diagnostics.cpu_shed_calls as f64)?;
    memory(out, &diagnostics.memory.clone().unwrap_or_default())?;
    if let Some(report) = &diagnostics.storage {
        storage(out, report, age)?;
    }
    if let Some(report) = &diagnostics.admission {
        admission(out, report, age(report.overloaded_since))?;
    }
    Ok(())
}

fn memory(out: &mut DescriptorEncoder<'_>, report: &MemoryReport) -> fmt::Result {
    let help = "Memory budget for the estimate of this member's grains, as corrected by its resident memory.";
    single(out, "corrected_memory_budget_bytes", Gauge, help, report.corrected_budget as f64)?;
    let help = "1 if this member cannot free enough memory to meet its budget.";
    single(out, "memory_budget_exceeded", Gauge, help, f64::from(report.exceeded_since.is_some()))?;
    let help = "1 if this member keeps deactivating the same grains to meet its budget.";
    single(out, "memory_thrashing", Gauge, help, f64::from(report.thrashing_since.is_some()))
}

fn topics(out: &mut DescriptorEncoder<'_>, backlogs: &[TopicBacklog]) -> fmt::Result {
    let largest = backlogs.iter().map(|backlog| backlog.count).max().unwrap_or_default();
    let help = "Messages of a durable topic that wait for its slowest subscriber, in the slots of this member.";
    single(out, "topic_largest_backlog", Gauge, help, largest as f64)?;

    let longest = backlogs.iter().map(|backlog| backlog.waited).max().unwrap_or_default();
    let help = "Age of the oldest message that waits for a subscriber, in the slots of this member.";
    single(out, "topic_backlog_age_seconds", Gauge, help, longest as f64 / 1e3)
}

fn queues(out: &mut DescriptorEncoder<'_>, groups: &[QueueGroup], age: impl Fn(Option<u64>) -> f64) -> fmt::Result {
    let mut gauge = |name, help, value: &dyn Fn(&QueueGroup) -> f64| {
        let mut family = out.encode_descriptor(name, help, None, Gauge)?;
        for group in groups {
            let labels = [("kind", &*group.kind), ("limit", limit_name(group.binding()).unwrap_or("none"))];
            family.encode_family(&labels)?.encode_gauge(&value(group))?;
        }
        Ok(())
    };
    gauge("queued_jobs", "Queued jobs in the slots of this member.", &|group| group.length as f64)?;
    gauge("job_queues", "Queues with waiting or paused jobs in the slots of this member.", &|it| it.queues as f64)?;
    let help = "Age of the oldest queued job in the slots of this member.";
    gauge("oldest_queued_job_seconds", help, &|group| age(Some(group.since).filter(|since| *since > 0)))
}

fn served(out: &mut DescriptorEncoder<'_>, methods: &[MethodCalls]) -> fmt::Result {
    let mut counters = out.encode_descriptor("served_calls", "Calls that this member has run.", None, Counter)?;
    for MethodCalls { kind, method, calls } in methods {
        for (outcome, count) in outcomes(calls) {
            let labels = [("kind", &**kind), ("method", &**method), ("outcome", outcome)];
            counters.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&count, None)?;
        }
    }

    let help = "Run time of the calls that this member has run.";
    let mut times = out.encode_descriptor("served_call_duration_seconds", help, None, Histogram)?;
    for MethodCalls { kind, method, calls } in methods {
        // There may be hundreds of methods, so each has only a bucket for each power of ten.
        let is_exported = |bound: Duration| bound.as_micros() == 10_u128.pow(bound.as_micros().ilog10());
        histogram(times.encode_family(&[("kind", &**kind), ("method", &**method)])?, calls, is_exported)?;
    }
    Ok(())
}

fn job_steps(out: &mut DescriptorEncoder<'_>, diagnostics: &Diagnostics) -> fmt::Result {
    let help = "Steps that the jobs on this member have recorded, and the ends of their attempts.";
    let mut counters = out.encode_descriptor("job_steps", help, None, Counter)?;
    for LiveCounts { kind, total_steps, .. } in &diagnostics.live {
        for (outcome, count) in outcomes(total_steps) {
            let labels = [("kind", &**kind), ("outcome", outcome)];
            counters.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&count, None)?;
        }
    }
    Ok(())
}

fn outcomes(calls: &CallCounts) -> [(&'static str, u64); 3] {
    [("ok", calls.of(Outcome::Ok)), ("refused", calls.of(Outcome::Refused)), ("failed", calls.failures())]
}

fn grains(out: &mut DescriptorEncoder<'_>, diagnostics: &Diagnostics) -> fmt::Result {
    let mut kinds = BTreeMap::<&str, u64>::new();
    for hot in &diagnostics.hottest {
        let calls = kinds.entry(&hot.grain.kind).or_default();
        *calls = hot.calls.max(*calls);
    }
    let help = "Calls per second to the busiest grain of a kind on this member.";
    let mut hottest = out.encode_descriptor("hottest_grain_calls_per_second", help, None, Gauge)?;
    for (kind, calls) in kinds {
        hottest.encode_family(&[("kind", kind)])?.encode_gauge(&diagnostics.rate(calls))?;
    }

    let mut longest_call = 0.0;
    let mut longest_step = 0.0;
    for running in &diagnostics.running {
        let longest = if running.step.is_some() { &mut longest_step } else { &mut longest_call };
        *longest = f64::max(*longest, running.milliseconds as f64 / 1e3);
    }
    single(out, "longest_running_call_seconds", Gauge, "Age of the oldest call that is running.", longest_call)?;
    single(out, "longest_running_step_seconds", Gauge, "Age of the oldest job step that is running.", longest_step)
}

fn streams_and_ticks(out: &mut DescriptorEncoder<'_>, diagnostics: &Diagnostics) -> fmt::Result {
    let mut open =
        out.encode_descriptor("open_streams", "Streams that the grains of this member serve.", None, Gauge)?;
    for LiveCounts { kind, streams, .. } in &diagnostics.live {
        open.encode_family(&[("kind", &**kind)])?.encode_gauge(&(*streams as f64))?;
    }

    let mut ticks =
        out.encode_descriptor("timer_ticks", "Ticks of timers that were due on this member.", None, Counter)?;
    for LiveCounts { kind, total_ticks, .. } in &diagnostics.live {
        for (outcome, count) in [("run", total_ticks.run), ("missed", total_ticks.missed)] {
            let labels = [("kind", &**kind), ("outcome", outcome)];
            ticks.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&count, None)?;
        }
    }

    let help = "Methods with a timer that has kept missing ticks in the last minute.";
    let mut lagging = out.encode_descriptor("lagging_timer_methods", help, None, Gauge)?;
    for LiveCounts { kind, .. } in &diagnostics.live {
        let methods = diagnostics.lagging_timers.iter().filter(|timer| timer.grain.kind.as_str() == kind).count();
        lagging.encode_family(&[("kind", &**kind)])?.encode_gauge(&(methods as f64))?;
    }
    Ok(())
}

fn storage(out: &mut DescriptorEncoder<'_>, report: &StorageReport, age: impl Fn(Option<u64>) -> f64) -> fmt::Result {
    let types = [("read", &report.reads), ("write", &report.writes)];
    let mut counters =
        out.encode_descriptor("storage_operations", "Operations of the storage backend.", None, Counter)?;
    for (name, operations) in types {
        for outcome in [Outcome::Ok, Outcome::Failed, Outcome::Cancelled] {
            let labels = [("type", name), ("outcome", outcome.name())];
            let count = operations.totals.of(outcome);
            counters.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&count, None)?;
        }
    }

    let help = "Latency of the storage backend, including the wait for a connection.";
    let mut times = out.encode_descriptor("storage_operation_duration_seconds", help, None, Histogram)?;
    for (name, operations) in types {
        histogram(times.encode_family(&[("type", name)])?, &operations.totals, |_| true)?;
    }

    let help = "Time for which all storage operations of a type have failed or hung.";
    let mut outages = out.encode_descriptor("storage_outage_seconds", help, None, Gauge)?;
    for (name, operations) in types {
        outages.encode_family(&[("type", name)])?.encode_gauge(&age(operations.down_since))?;
    }

    if report.connection_limit == 0 {
        return Ok(());
    }
    let in_use = report.connections_in_use as f64;
    let limit = report.connection_limit as f64;
    single(out, "storage_connections_in_use", Gauge, "Database connections that are in use.", in_use)?;
    single(out, "storage_connections_limit", Gauge, "The most database connections that this node opens.", limit)
}

fn admission(out: &mut DescriptorEncoder<'_>, report: &AdmissionReport, overloaded_for: f64) -> fmt::Result {
    let help = "Time for which this member has had more work than the storage backend completes.";
    single(out, "storage_overload_seconds", Gauge, help, overloaded_for)?;
    let help = "Calls that have not run because they got no permit for the storage backend.";
    single(out, "storage_shed_calls", Counter, help, report.shed_calls as f64)?;
    single(out, "storage_permits_limit", Gauge, "Current window of the admission controller.", report.window as f64)?;
    single(out, "storage_permits_in_use", Gauge, "Work that is using the storage backend.", report.in_flight as f64)?;
    single(out, "storage_permits_awaited", Gauge, "Work that waits for the storage backend.", report.waiting as f64)
}
