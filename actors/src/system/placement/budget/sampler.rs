//! Watches the estimate and the resident memory between two checks of the budget.

use std::time::Duration;

use gristmill_core::placement::memory::{Checked, Process};
use tokio::time::{Instant, timeout_at};

use crate::node::Node;
use crate::runtime::control::may_pause_clock;
use crate::runtime::process_memory;

/// The intervals between two measurements while grains are loaded, and otherwise.
const MIN_INTERVAL: Duration = Duration::from_millis(5);
const MAX_INTERVAL: Duration = Duration::from_millis(100);

/// For this long after a load, new memory may belong to that grain.
const LOAD_DURATION: Duration = Duration::from_secs(1);

/// A container can be resized while it runs.
const LIMIT_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Sampler {
    /// `None` where the process cannot be measured.
    limit: Option<usize>,
    limit_read_at: Instant,
    loaded_at: Option<Instant>,
}

impl Sampler {
    pub(super) fn new() -> Self {
        // A test shares its process with other tests, and would take a measurement for each tick of virtual time.
        let limit = if may_pause_clock() { None } else { process_memory::limit() };
        Self { limit, limit_read_at: Instant::now(), loaded_at: None }
    }

    pub(super) fn measure(&mut self, node: &Node) -> Option<Process> {
        let limit = self.limit.as_mut()?;
        if self.limit_read_at.elapsed() > LIMIT_INTERVAL {
            *limit = process_memory::limit().unwrap_or(*limit);
            self.limit_read_at = Instant::now();
        }
        let is_loading = self.loaded_at.is_some_and(|at| at.elapsed() < LOAD_DURATION);
        let resident = process_memory::resident()?;
        let initial = *node.telemetry.statistics.initial_resident.get_or_init(|| resident);
        Some(Process { resident, initial, limit: *limit, is_loading })
    }

    pub(super) async fn await_next_check(&mut self, node: &Node, checked: Checked) {
        let mut measured_at = Instant::now();
        let deadline = measured_at + checked.delay;
        loop {
            let wake_at = if self.limit.is_some() { deadline.min(measured_at + MAX_INTERVAL) } else { deadline };
            let has_grown = timeout_at(wake_at, node.memory.await_growth()).await.is_ok();
            let now = Instant::now();
            if has_grown {
                self.loaded_at = Some(now);
            }
            if now >= deadline || node.memory.growth() > checked.allowed_growth {
                return;
            }
            if self.limit.is_some() && now >= measured_at + MIN_INTERVAL {
                measured_at = now;
                if process_memory::resident().is_some_and(|resident| resident > checked.allowed_resident) {
                    return;
                }
            }
        }
    }
}
