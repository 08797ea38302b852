//! Runs short work items in parallel without a task for each, because spawning one can cost more than the item.

use std::collections::VecDeque;
use std::mem::{replace, take};
use std::sync::{Arc, Mutex};

use tokio::runtime::Handle;
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;

use super::sync::lock;

/// The capacity that an empty queue keeps.
const MAX_IDLE_CAPACITY: usize = 1_024;

type WorkItem = Box<dyn FnOnce() + Send>;

/// A queue that up to one task per thread of the runtime works on. A long item therefore occupies one of them, and
/// does not stop the queue. The tasks exist only while there are items. Its users bound its length.
#[derive(Default)]
pub(crate) struct WorkQueue(Arc<Mutex<QueueState>>);

#[derive(Default)]
struct QueueState {
    items: VecDeque<WorkItem>,
    workers: usize,
}

/// Counts a task until it has found the queue empty, or is dropped.
struct Worker {
    queue: Arc<Mutex<QueueState>>,
    is_counted: bool,
}

impl WorkQueue {
    /// Queues an item, which must not panic. It is dropped if the runtime shuts down first.
    pub(crate) fn push(&self, runtime: &Handle, item: impl FnOnce() + Send + 'static) {
        let item = Box::new(item);
        let threads = runtime.metrics().num_workers();
        let mut queue = lock(&self.0);
        queue.items.push_back(item);
        if queue.workers < threads {
            queue.workers += 1;
            drop(queue);
            runtime.spawn(Worker { queue: Arc::clone(&self.0), is_counted: true }.run());
        }
    }
}

impl Worker {
    async fn run(mut self) {
        // Yielding once before it exits keeps a task that is faster than the producer from being spawned for each item.
        while let Some(item) = self.next_or_exit() {
            item();
            while let Some(item) = self.next() {
                item();
                consume_budget().await;
            }
            yield_now().await;
        }
    }

    fn next(&self) -> Option<WorkItem> {
        lock(&self.queue).items.pop_front()
    }

    fn next_or_exit(&mut self) -> Option<WorkItem> {
        let mut queue = lock(&self.queue);
        let item = queue.items.pop_front();
        if item.is_none() {
            // Under the same lock, so that the next item gets a new worker.
            queue.workers -= 1;
            self.is_counted = false;
            queue.items.shrink_to(MAX_IDLE_CAPACITY);
        }
        item
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if replace(&mut self.is_counted, false) {
            let mut queue = lock(&self.queue);
            queue.workers -= 1;
            let abandoned = (queue.workers == 0).then(|| take(&mut queue.items));
            drop(queue);
            drop(abandoned);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_dropped_with_the_runtime() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let queue = WorkQueue::default();
        let held = Arc::new(());
        for held in [Arc::clone(&held), Arc::clone(&held)] {
            queue.push(runtime.handle(), move || unreachable!("{held:?}"));
        }
        drop(runtime);
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
