//! Drives the [CPU monitor](gristmill_core::admission::cpu) of a member from the control thread.

use std::sync::Arc;

use gristmill_core::admission::cpu::{Probe, Sample};
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::node::Node;
use crate::runtime::tasks::spawn_boxed_on;
use crate::runtime::watchdog::Progress;

pub(crate) async fn watch_cpu(node: Arc<Node>) {
    let mut progress = Progress::of(&node.runtime);
    loop {
        sleep(node.cpu.interval()).await;
        let has_progressed = progress.advance(&node.runtime);
        let queued = progress.queued + queued_reads(&node);
        let (dropped_calls, dropped_timeout) = node.telemetry.statistics.dropped_calls.take();
        if let Some(probe) = node.cpu.tick(Sample { queued, has_progressed, dropped_calls, dropped_timeout }) {
            spawn_boxed_on(&node.runtime, run_probe(Arc::clone(&node), probe));
        }
    }
}

/// Passes through each queue in which a call waits for a thread: the runtime's, a worker's, and that of the reads.
async fn run_probe(node: Arc<Node>, probe: Probe) {
    yield_now().await;
    let this = Arc::clone(&node);
    let report = move || this.cpu.probe_has_run(probe);
    #[cfg(feature = "serde")]
    if queued_reads(&node) > 0 {
        return node.reads.push(&node.runtime, crate::call::queued_read::QueuedRead::Probe(Box::new(report)));
    }
    report();
}

#[cfg(feature = "serde")]
fn queued_reads(node: &Node) -> usize {
    node.reads.len()
}

#[cfg(not(feature = "serde"))]
const fn queued_reads(_: &Node) -> usize {
    0
}
