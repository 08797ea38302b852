//! Keeps a member within its memory budget, as [`Budget`] decides.

use std::sync::{Arc, Mutex};

use gristmill_core::placement::DeactivationReason;
use gristmill_core::placement::activations::Input;
use gristmill_core::placement::memory::{Budget, Checked, Reclaim};
use gristmill_messages::{ActivationId, logging};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::directory::Directory;
use crate::node::Node;
use crate::runtime::sync::lock;
use crate::runtime::tasks::spawn_blocking;

struct BudgetDriver {
    node: Arc<Node>,
    directory: Arc<Directory>,
    limit: usize,
    budget: Mutex<Budget>,
}

/// Runs until it is dropped.
pub(crate) async fn enforce_memory_budget(node: Arc<Node>, directory: Arc<Directory>, limit: usize) {
    node.telemetry.metrics.memory_budget_bytes.set(limit as u64);
    let interval = node.config.timing.sweep;
    let budget = Mutex::new(Budget::new(limit, interval));
    let driver = Arc::new(BudgetDriver { node: Arc::clone(&node), directory, limit, budget });
    loop {
        let (done, checked) = oneshot::channel();
        let checker = Arc::clone(&driver);
        // There may be millions of grains.
        spawn_blocking(move || _ = done.send(checker.check()));
        let Ok(checked) = checked.await else {
            // The runtime is shutting down, or the destructor of a grain has panicked.
            sleep(interval).await;
            continue;
        };
        driver.report(checked);
        drop(timeout(checked.delay, node.memory.await_growth_beyond(checked.allowed_growth)).await);
    }
}

impl BudgetDriver {
    fn check(&self) -> Checked {
        let node = &self.node;
        node.memory.reset_growth();
        let activations = node.activations.iter().map(|handle| (*handle.key(), handle.memory_use())).collect();

        // A grain could not be loaded again.
        let is_outage = self.is_outage();
        let reclaim = |activation| if is_outage { Reclaim::Refused } else { self.reclaim(activation) };
        lock(&self.budget).check(node.clock.now(), activations, reclaim)
    }

    fn report(&self, checked: Checked) {
        self.node.telemetry.metrics.grain_memory_bytes.set(checked.bytes as u64);
        if checked.warns {
            let cause = if self.is_outage() {
                "no grain is deactivated until the storage backend responds"
            } else {
                "the remaining grains are in use or not stored; raise memory_budget or add members"
            };
            logging::warn!(estimate = checked.bytes, budget = self.limit, "the memory budget is exceeded: {cause}");
        }
    }

    fn is_outage(&self) -> bool {
        self.node.config.storage.as_ref().is_some_and(|storage| storage.monitor().may_be_down())
    }

    fn reclaim(&self, activation: ActivationId) -> Reclaim {
        let Some(handle) = self.node.activation_handle(activation) else { return Reclaim::AlreadyDeactivating };
        let answer = handle.reclaim();
        if answer == Reclaim::Deactivating {
            self.node.telemetry.metrics.memory_deactivations.add_one();
            self.directory.step(&self.node, Input::Deactivate(activation, DeactivationReason::MemoryPressure));
        }
        answer
    }
}
