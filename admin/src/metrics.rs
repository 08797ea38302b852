//! The metrics of the local node, read on each scrape. `docs/admin.md` lists them.

mod diagnostics;
mod encode;

use std::collections::HashSet;
use std::fmt;

use axum::http::header::{ACCEPT, CONTENT_TYPE, VARY};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use gristmill::report::internal::{MethodCalls, method_totals};
use gristmill::report::{NodeReport, Outcome, Wanted};
use gristmill::{MetricKind, MetricsSnapshot};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType::{Counter, Gauge, Histogram};
use prometheus_client::registry::Registry;

use self::encode::{histogram, single};
use crate::error::ApiError;
use crate::state::SharedState;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Debug, Default)]
struct Scrape {
    cluster: String,
    is_ready: bool,
    /// `None` while the node is not running.
    report: Option<NodeReport>,
    snapshot: Option<MetricsSnapshot>,
    methods: Vec<MethodCalls>,
}

pub(crate) async fn scrape(state: SharedState, headers: HeaderMap) -> Result<impl IntoResponse, ApiError> {
    let mut scrape =
        Scrape { cluster: state.cluster.clone(), is_ready: state.health.ready().is_ok(), ..Scrape::default() };
    if let Ok(context) = state.context() {
        scrape.report = Some(context.report(Wanted::default().diagnostics()).await);
        scrape.snapshot = context.metrics().ok();
        scrape.methods = method_totals(&context);
    }

    let mut registry = Registry::with_prefix("gristmill");
    registry.register_collector(Box::new(scrape));
    let mut body = String::new();
    text::encode(&mut body, &registry).map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error))?;

    let (content_type, body) =
        if prefers_openmetrics(&headers) { (OPENMETRICS, body) } else { (PROMETHEUS_TEXT, prometheus_text(&body)) };
    Ok(([(CONTENT_TYPE, content_type), (VARY, "accept")], body))
}

/// Returns true if the client explicitly accepts OpenMetrics, with at least the weight of plain text.
fn prefers_openmetrics(headers: &HeaderMap) -> bool {
    let weight = |media_type: &str| {
        let ranges = headers.get_all(ACCEPT).iter().filter_map(|it| it.to_str().ok()).flat_map(|it| it.split(','));
        let weights = ranges.filter_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            if !parts.next()?.eq_ignore_ascii_case(media_type) {
                return None;
            }
            Some(parts.find_map(|it| it.strip_prefix(['q', 'Q'])?.strip_prefix('=')?.parse().ok()).unwrap_or(1.0))
        });
        weights.fold(0.0, f32::max)
    };
    let openmetrics = weight("application/openmetrics-text");
    openmetrics > 0.0 && openmetrics >= weight("text/plain")
}

/// Converts OpenMetrics to the Prometheus text format. Only one difference matters here: OpenMetrics omits a counter's
/// `_total` suffix in `HELP` and `TYPE`.
fn prometheus_text(openmetrics: &str) -> String {
    let counters: HashSet<_> =
        openmetrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter")).collect();
    let convert = |line: &str| match line.split(' ').nth(2) {
        Some(name) if line.starts_with('#') && counters.contains(name) => {
            line.replacen(name, &format!("{name}_total"), 1)
        }
        _ => line.into(),
    };
    openmetrics.split_inclusive('\n').map(convert).collect()
}

impl Collector for Scrape {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut out;
        single(out, "ready", Gauge, "1 if this node has joined and is ready to serve.", self.is_ready.into())?;
        let Some(report) = &self.report else { return Ok(()) };

        let labels = [("name", &*self.cluster), ("version", &*report.version)];
        let help = "Always 1. The labels give the cluster name and the application version.";
        out.encode_descriptor("info", help, None, Gauge)?.encode_family(&labels)?.encode_gauge(&1_u64)?;

        node_condition(out, report)?;
        by_kind(out, report)?;
        diagnostics::encode(out, report, &self.methods)?;
        if let Some(snapshot) = &self.snapshot {
            node_metrics(out, snapshot)?;
        }
        Ok(())
    }
}

fn node_condition(out: &mut DescriptorEncoder<'_>, report: &NodeReport) -> fmt::Result {
    single(out, "drained", Gauge, "1 if this member is drained.", report.is_drained.into())?;
    let help = "Current warnings about settings, certificates, links, moved grains or the database.";
    single(out, "warnings", Gauge, help, report.warnings.len() as f64)?;
    single(out, "pauses", Counter, "Times this node stalled for 100 ms or more.", report.pauses.count as f64)?;
    single(out, "paused_seconds", Counter, "Total duration of this node's stalls.", report.pauses.total as f64 / 1e3)
}

fn node_metrics(out: &mut DescriptorEncoder<'_>, snapshot: &MetricsSnapshot) -> fmt::Result {
    for metric in snapshot.iter() {
        let name =
            if metric.name.ends_with(metric.unit) { metric.name } else { &format!("{}_{}", metric.name, metric.unit) };
        let metric_type = if metric.kind == MetricKind::Counter { Counter } else { Gauge };
        single(out, name, metric_type, metric.help, metric.value)?;
    }
    Ok(())
}

fn by_kind(out: &mut DescriptorEncoder<'_>, report: &NodeReport) -> fmt::Result {
    let mut grains = out.encode_descriptor("grains", "Active grains on this member.", None, Gauge)?;
    for (kind, count) in &report.grains {
        grains.encode_family(&[("kind", &**kind)])?.encode_gauge(count)?;
    }

    let mut calls = out.encode_descriptor("calls", "Completed calls made by this node.", None, Counter)?;
    for (kind, counts) in &report.calls {
        for outcome in Outcome::ALL {
            let labels = [("kind", &**kind), ("outcome", outcome.name())];
            calls.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&counts.of(*outcome), None)?;
        }
    }

    let help = "Latency of the calls made by this node, including retries.";
    let mut times = out.encode_descriptor("call_duration_seconds", help, None, Histogram)?;
    for (kind, counts) in &report.calls {
        histogram(times.encode_family(&[("kind", &**kind)])?, counts, |_| true)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overload_has_the_series_that_the_alerts_use() {
        let mut report = NodeReport::default();
        report.at = 90_000;
        let diagnostics = report.diagnostics.get_or_insert_default();
        diagnostics.has_metrics = true;
        diagnostics.short_of_cpu_since = Some(80_000);
        diagnostics.cpu_shed_calls = 3;
        let admission = diagnostics.admission.get_or_insert_default();
        admission.overloaded_since = Some(20_000);
        admission.shed_calls = 5;

        let mut registry = Registry::default();
        let scrape = Scrape { report: Some(report), ..Scrape::default() };
        registry.register_collector(Box::new(scrape));
        let mut body = String::new();
        text::encode(&mut body, &registry).unwrap();
        let value = |name| body.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
        assert_eq!(["cpu_overload_seconds", "cpu_shed_calls_total"].map(value), [10.0, 3.0].map(Some));
        assert_eq!(["storage_overload_seconds", "storage_shed_calls_total"].map(value), [70.0, 5.0].map(Some));
    }
}
