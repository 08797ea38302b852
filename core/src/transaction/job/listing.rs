//! What programs and operators see of the queues of a grain.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use gristmill_messages::ClusterIdentity;

use super::backlog::QueueId;
use super::schema::{Binding, ListedQueue, StoredQueue};
use super::table::Jobs;

impl Jobs {
    /// The number of open jobs in a queue, or in the [whole grain](QueueId::GRAIN).
    #[must_use]
    pub fn open_count(&self, queue: QueueId) -> u64 {
        let count = match queue {
            QueueId::GRAIN => self.jobs.size(),
            _ => self.iter().filter(|job| job.queue == queue).count(),
        };
        count as u64
    }

    /// Lists the whole grain, and then its queues by name. The default queue is the first of them.
    #[must_use]
    pub fn list_queues(&self, grain: &ClusterIdentity) -> Vec<ListedQueue> {
        let is_paused = self.backlog.pause_of(QueueId::GRAIN).is_some();
        let of_grain = self.backlog.binding_of(&StoredQueue::default());
        let idle = ListedQueue {
            grain: grain.clone(),
            binding: of_grain.limit.into(),
            is_bound_by_grain: of_grain.is_of_grain,
            ..ListedQueue::default()
        };

        let mut queues = BTreeMap::new();
        for (_, row) in self.backlog.queues.iter().filter(|(id, row)| **id != QueueId::GRAIN && row.is_listed()) {
            let binding = self.backlog.binding_of(row);
            let listed = ListedQueue {
                name: row.name.clone(),
                queued: row.length,
                since: Some(row.since).filter(|since| *since > 0),
                binding: binding.limit.into(),
                is_bound_by_grain: binding.is_of_grain,
                is_paused: row.pause().is_some(),
                ..idle.clone()
            };
            queues.insert(row.name.as_deref(), listed);
        }
        for name in self.iter().map(|job| job.call.queue()) {
            let queue =
                queues.entry(name).or_insert_with(|| ListedQueue { name: name.map(String::from), ..idle.clone() });
            queue.open += 1;
        }

        let worst = queues.values().max_by_key(|queue| urgency(queue)).filter(|_| !is_paused).unwrap_or(&idle);
        let whole = ListedQueue {
            is_whole_grain: true,
            queued: self.backlog.length(QueueId::GRAIN),
            open: self.open_count(QueueId::GRAIN),
            since: queues.values().filter_map(|queue| queue.since).min(),
            binding: worst.binding,
            is_bound_by_grain: worst.is_bound_by_grain,
            is_paused,
            ..idle.clone()
        };
        [whole].into_iter().chain(queues.into_values()).collect()
    }
}

/// The entry of a grain shows the limit of the queue that most needs an operator's attention.
fn urgency(queue: &ListedQueue) -> u8 {
    match queue.binding() {
        Binding::LimitFailed | Binding::Crashed => 5,
        Binding::PausedByOperator => 4,
        Binding::OpenJobs | Binding::Paused => 3,
        Binding::None => 0,
        _ if queue.is_bound_by_grain => 2,
        _ => 1,
    }
}
