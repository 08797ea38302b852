//! The counters of this node alone, read at each scrape. `docs/admin.md` lists them.

use std::collections::HashSet;
use std::fmt;

use axum::http::header::{ACCEPT, CONTENT_TYPE, VARY};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use gristmill::report::{NodeReport, Outcome, Wanted};
use gristmill::{MetricKind, MetricsSnapshot};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType::{self, Counter, Gauge, Histogram};
use prometheus_client::registry::Registry;

use crate::refusal::Refusal;
use crate::served::State;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Debug, Default)]
struct Scrape {
    cluster: String,
    is_ready: bool,
    /// None while the node does not run.
    report: Option<NodeReport>,
    snapshot: Option<MetricsSnapshot>,
}

pub(crate) async fn scrape(served: State, headers: HeaderMap) -> Result<impl IntoResponse, Refusal> {
    let mut scrape =
        Scrape { cluster: served.cluster.clone(), is_ready: served.health.ready().is_ok(), ..Scrape::default() };
    if let Ok(context) = served.context() {
        (scrape.report, scrape.snapshot) = (Some(context.report(Wanted::default()).await), context.metrics().ok());
    }
    let (mut registry, mut body) = (Registry::with_prefix("gristmill"), String::new());
    registry.register_collector(Box::new(scrape));
    text::encode(&mut body, &registry).map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, error))?;
    let (content_type, body) =
        if prefers_openmetrics(&headers) { (OPENMETRICS, body) } else { (PROMETHEUS_TEXT, prometheus_text(&body)) };
    Ok(([(CONTENT_TYPE, content_type), (VARY, "accept")], body))
}

/// Whether the client names OpenMetrics, with a weight that is not below that of plain text.
fn prefers_openmetrics(headers: &HeaderMap) -> bool {
    let weight = |media_type: &str| {
        let ranges = headers.get_all(ACCEPT).iter().filter_map(|it| it.to_str().ok()).flat_map(|it| it.split(','));
        let weights = ranges.filter_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            parts.next().filter(|name| name.eq_ignore_ascii_case(media_type))?;
            Some(parts.find_map(|it| it.strip_prefix(['q', 'Q'])?.strip_prefix('=')?.parse().ok()).unwrap_or(1.0))
        });
        weights.fold(0.0, f32::max)
    };
    let openmetrics = weight("application/openmetrics-text");
    openmetrics > 0.0 && openmetrics >= weight("text/plain")
}

/// The formats differ in one point that matters here: in `HELP` and `TYPE`, OpenMetrics omits a counter's `_total`.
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
        single(out, "ready", Gauge, "1 if this node has joined and serves.", self.is_ready.into())?;
        let Some(report) = &self.report else { return Ok(()) };
        let labels = [("name", &*self.cluster), ("version", &*report.version)];
        let help = "Always 1. Names the cluster, and the version of the program.";
        out.encode_descriptor("info", help, None, Gauge)?.encode_family(&labels)?.encode_gauge(&1_u64)?;
        single(out, "drained", Gauge, "1 if this member was drained.", report.is_drained.into())?;
        single(
            out,
            "warnings",
            Gauge,
            "Problems with settings, certificates or the database.",
            report.warnings.len() as f64,
        )?;
        single(
            out,
            "pauses",
            Counter,
            "Times that this node stood still for 100 ms or more.",
            report.pauses.count as f64,
        )?;
        single(out, "paused_seconds", Counter, "The length of these pauses.", report.pauses.total as f64 / 1e3)?;
        by_kind(out, report)?;
        for metric in self.snapshot.iter().flat_map(MetricsSnapshot::iter) {
            let name = if metric.name.ends_with(metric.unit) {
                metric.name
            } else {
                &format!("{}_{}", metric.name, metric.unit)
            };
            single(
                out,
                name,
                if metric.kind == MetricKind::Counter { Counter } else { Gauge },
                metric.help,
                metric.value,
            )?;
        }
        Ok(())
    }
}

fn by_kind(out: &mut DescriptorEncoder<'_>, report: &NodeReport) -> fmt::Result {
    let mut grains = out.encode_descriptor("grains", "Grains that are active on this member.", None, Gauge)?;
    for (kind, count) in &report.grains {
        grains.encode_family(&[("kind", &**kind)])?.encode_gauge(count)?;
    }
    let mut calls = out.encode_descriptor("calls", "Calls of this node that have ended.", None, Counter)?;
    for (kind, counts) in &report.calls {
        for outcome in Outcome::ALL {
            let labels = [("kind", &**kind), ("outcome", outcome.name())];
            calls.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&counts.of(*outcome), None)?;
        }
    }
    let help = "How long the calls of this node took, retries included.";
    let mut times = out.encode_descriptor("call_duration_seconds", help, None, Histogram)?;
    for (kind, counts) in &report.calls {
        let buckets =
            counts.buckets().map(|(bound, calls)| (bound.map_or(f64::INFINITY, |it| it.as_secs_f64()), calls));
        let buckets: Vec<_> = buckets.collect();
        let (sum, count) = (counts.time().as_secs_f64(), buckets.iter().map(|(_, calls)| calls).sum());
        times.encode_family(&[("kind", &**kind)])?.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
    }
    Ok(())
}

fn single(out: &mut DescriptorEncoder<'_>, name: &str, sort: MetricType, help: &str, value: f64) -> fmt::Result {
    let mut metric = out.encode_descriptor(name, help, None, sort)?;
    match sort {
        Counter => metric.encode_counter::<NoLabelSet, _, f64>(&value, None),
        _ => metric.encode_gauge(&value),
    }
}
