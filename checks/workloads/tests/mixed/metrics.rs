//! The last metrics of each process that has joined.

use std::future::pending;

use gristmill::ClusterContext;
use gristmill::monitoring::MetricsSnapshot;
use gristmill_testkit::internal::{Internals as _, ProcessId};

use crate::recorder::Recorder;

/// The process has ended, or the run is about to.
pub(crate) struct LastMetrics {
    pub(crate) of: ProcessId,
    pub(crate) metrics: MetricsSnapshot,
}

/// Records the metrics of its process when it is dropped.
pub(crate) struct Probe {
    recorder: Recorder,
    context: ClusterContext,
    process: ProcessId,
}

pub(crate) fn record_metrics_at_exit(recorder: &Recorder, context: ClusterContext) {
    let probe = Probe::new(recorder.clone(), context);
    tokio::spawn(async move {
        let _probe = probe;
        pending::<()>().await;
    });
}

impl Probe {
    pub(crate) fn new(recorder: Recorder, context: ClusterContext) -> Self {
        Self { process: recorder.world.process().unwrap(), recorder, context }
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.recorder.record(LastMetrics { of: self.process, metrics: self.context.metrics().unwrap() });
    }
}
