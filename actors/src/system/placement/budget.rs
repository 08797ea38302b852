//! Keeps a member within its memory budget, as [`Budget`] decides.
//!
//! The policy is in `gristmill_core::placement::memory`. This driver measures the process, lists the activations, and
//! asks each one that the policy selects whether it can go. A grain whose jobs only wait frees them first, in
//! `grain::struct_grain::job::reclaim`. During a storage outage none is asked, because it could not be loaded again.
//!
//! A grain keeps its memory while its deactivation is queued. `core/src/placement/activations/pacing.rs` says when the
//! budget bypasses that queue.
//!
//! The process is measured only on Linux, and not where the clock may be paused: in a simulation, or on a
//! current-thread runtime with Tokio's feature `test-util`. The estimate then decides alone.

mod reporter;
mod sampler;

use std::sync::{Arc, Mutex};

use gristmill_core::placement::DeactivationReason;
use gristmill_core::placement::activations::Input;
use gristmill_core::placement::activations::internal::InternalInput;
use gristmill_core::placement::memory::{Budget, Process, Reclaim, Thrashing};
use gristmill_messages::ActivationId;
use tokio::sync::oneshot;
use tokio::time::sleep;

use self::reporter::{CheckResult, Reporter};
use self::sampler::Sampler;
use super::directory::Directory;
use crate::node::Node;
use crate::runtime::sync::lock;
use crate::runtime::tasks::spawn_blocking;
use crate::telemetry::statistics::StorageMonitor;

struct BudgetDriver {
    node: Arc<Node>,
    directory: Arc<Directory>,
    budget: Mutex<Budget>,
    thrashing: Mutex<Thrashing>,
}

/// Runs until it is dropped.
pub(crate) async fn enforce_memory_budget(node: Arc<Node>, directory: Arc<Directory>, limit: usize) {
    node.telemetry.metrics.memory_budget_bytes.set(limit as u64);
    let interval = node.config.timing.sweep;
    let budget = Mutex::new(Budget::new(limit, interval));
    let driver = Arc::new(BudgetDriver { node: Arc::clone(&node), directory, budget, thrashing: Mutex::default() });
    let mut sampler = Sampler::new();
    let mut reporter = Reporter::default();
    loop {
        let (done, checked) = oneshot::channel();
        let checker = Arc::clone(&driver);
        let process = sampler.measure(&node);
        // There may be millions of grains.
        spawn_blocking(move || _ = done.send(checker.check(process)));
        let Ok(result) = checked.await else {
            // The runtime is shutting down, or the destructor of a grain has panicked.
            sleep(interval).await;
            continue;
        };
        reporter.report(&node, &result);
        sampler.await_next_check(&node, result.checked).await;
    }
}

impl BudgetDriver {
    fn check(&self, process: Option<Process>) -> CheckResult {
        let node = &self.node;
        node.memory.reset_growth();
        let activations = node.activations.memory_uses();
        let monitor = node.config.storage.as_ref().map(|storage| storage.monitor());

        // A grain could not be loaded again.
        let may_be_down = monitor.is_some_and(StorageMonitor::may_be_down);
        let reclaim = |activation| if may_be_down { Reclaim::Refused } else { self.reclaim(activation, process) };
        let checked = lock(&self.budget).check(node.clock.now(), process, activations, reclaim);
        let is_thrashing = lock(&self.thrashing).is_detected(node.clock.now());
        // One slow read is not the cause of an excess.
        let is_outage = may_be_down && monitor.is_some_and(StorageMonitor::had_outage);
        CheckResult { checked, process, is_outage, is_thrashing }
    }

    fn reclaim(&self, activation: ActivationId, process: Option<Process>) -> Reclaim {
        let Some(handle) = self.node.activations.get(activation) else { return Reclaim::AlreadyDeactivating };
        let answer = handle.reclaim();
        if answer == Reclaim::Deactivating {
            self.node.telemetry.metrics.memory_deactivations.add_one();
            lock(&self.thrashing).deactivated(self.node.clock.now(), handle.identity().stable_hash());
            self.directory.step(&self.node, Input::Deactivate(activation, DeactivationReason::MemoryPressure));
        }
        // A grain keeps its memory while it is queued for its `on_deactivate`.
        if matches!(answer, Reclaim::Deactivating | Reclaim::AlreadyDeactivating)
            && process.is_some_and(Process::is_short_of_memory)
        {
            self.directory.step(&self.node, InternalInput::Expedite(activation));
        }
        answer
    }
}
