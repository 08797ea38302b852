use std::fmt;
use std::time::Duration;

use gristmill::report::CallCounts;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType::{self, Counter};

/// Writes a metric without labels.
pub(super) fn single(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    metric_type: MetricType,
    help: &str,
    value: f64,
) -> fmt::Result {
    let mut metric = out.encode_descriptor(name, help, None, metric_type)?;
    match metric_type {
        Counter => metric.encode_counter::<NoLabelSet, _, f64>(&value, None),
        _ => metric.encode_gauge(&value),
    }
}

/// Writes latencies. A bucket whose bound is not `exported` is added to the next one.
pub(super) fn histogram(
    mut out: MetricEncoder<'_>,
    counts: &CallCounts,
    exported: fn(Duration) -> bool,
) -> fmt::Result {
    let mut buckets = Vec::new();
    let mut pending = 0;
    for (bound, calls) in counts.buckets() {
        pending += calls;
        if bound.is_none_or(exported) {
            let seconds = bound.map_or(f64::INFINITY, |it| it.as_secs_f64());
            buckets.push((seconds, pending));
            pending = 0;
        }
    }
    let count = buckets.iter().map(|(_, calls)| calls).sum();
    out.encode_histogram::<NoLabelSet>(counts.time().as_secs_f64(), count, &buckets, None)
}
