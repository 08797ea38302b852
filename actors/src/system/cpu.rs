//! Drives the [CPU monitor](gristmill_core::admission::cpu) of a member from the control thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use gristmill_core::admission::cpu::{Probe, Sample};
use gristmill_messages::logging;
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::node::Node;
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;
use crate::runtime::tasks::spawn_boxed_on;
use crate::runtime::watchdog::Progress;

pub(crate) async fn watch_cpu(node: Arc<Node>) {
    let mut progress = Progress::of(&node.runtime);
    let shed_calls = || node.telemetry.statistics.shed_calls.load(Ordering::Relaxed);
    loop {
        let shed_before = shed_calls();
        sleep(node.cpu.update(|monitor| monitor.interval())).await;
        let sample = Sample {
            has_progressed: progress.advance(&node.runtime),
            queued: progress.queued + queued_reads(&node),
            has_dropped_call: node.cpu.take_has_dropped_call() || shed_calls() > shed_before,
        };
        let probe = node.cpu.update(|monitor| monitor.tick(sample));
        spawn_boxed_on(&node.runtime, run_probe(Arc::clone(&node), probe));
        report_shortage(&node);
    }
}

fn report_shortage(node: &Node) {
    let is_short = node.cpu.update(|monitor| monitor.is_short());
    if is_short == lock(&node.cpu.short_since).is_some() {
        return;
    }
    *lock(&node.cpu.short_since) = is_short.then(wall_clock);
    if is_short {
        logging::warn!("this member is short of CPU, and sheds new calls: add members, or reduce the load");
    } else {
        logging::info!("this member is no longer short of CPU");
    }
}

/// Passes through each queue in which a call waits for a thread: the runtime's, a worker's, and that of the reads.
async fn run_probe(node: Arc<Node>, probe: Probe) {
    yield_now().await;
    let this = Arc::clone(&node);
    let report = move || this.cpu.update(|monitor| monitor.probe_has_run(probe));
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
