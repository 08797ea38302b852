//! Runs short work items in parallel without a task for each, because spawning one can cost more than the item.

use std::collections::VecDeque;
use std::mem::{replace, take};
use std::sync::{Arc, Mutex, OnceLock};

use tokio::runtime::Handle;
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;

use super::sync::lock;

/// The capacity that an empty queue keeps.
const MAX_IDLE_CAPACITY: usize = 1_024;

/// An item of a [`WorkQueue`].
pub(crate) trait Work: Send + 'static {
    /// It must not panic.
    fn run(self);
}

/// A queue that up to one task per thread of the runtime works on. A long item therefore occupies one of them, and
/// does not stop the queue. The tasks exist only while there are items. Its users bound its length.
///
/// The items are not boxed, because memory that another thread frees bypasses the allocator's caches.
pub(crate) struct WorkQueue<T> {
    state: Arc<Mutex<QueueState<T>>>,
    /// Cached, because asking the runtime changes a reference count that all its threads share.
    threads: OnceLock<usize>,
}

struct QueueState<T> {
    items: VecDeque<T>,
    workers: usize,
}

/// Counts a task until it has found the queue empty, or is dropped.
struct Worker<T> {
    queue: Arc<Mutex<QueueState<T>>>,
    is_counted: bool,
}

impl<T: Work> WorkQueue<T> {
    pub(crate) fn len(&self) -> usize {
        lock(&self.state).items.len()
    }

    /// Queues an item. It is dropped if the runtime, which is the same in each call, shuts down first.
    #[inline]
    pub(crate) fn push(&self, runtime: &Handle, item: T) {
        let threads = *self.threads.get_or_init(|| runtime.metrics().num_workers());
        let mut queue = lock(&self.state);
        queue.items.push_back(item);
        if queue.workers < threads {
            queue.workers += 1;
            drop(queue);
            runtime.spawn(Worker { queue: Arc::clone(&self.state), is_counted: true }.run());
        }
    }
}

impl<T> Default for WorkQueue<T> {
    fn default() -> Self {
        Self {
            state: Arc::new(Mutex::new(QueueState { items: VecDeque::new(), workers: 0 })),
            threads: OnceLock::new(),
        }
    }
}

impl<T: Work> Worker<T> {
    async fn run(mut self) {
        // Yielding once before it exits keeps a task that is faster than the producer from being spawned for each item.
        while let Some(item) = self.next_or_exit() {
            item.run();
            while let Some(item) = self.next() {
                item.run();
                consume_budget().await;
            }
            yield_now().await;
        }
    }

    fn next(&self) -> Option<T> {
        lock(&self.queue).items.pop_front()
    }

    fn next_or_exit(&mut self) -> Option<T> {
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

impl<T> Drop for Worker<T> {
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

    impl Work for Arc<()> {
        fn run(self) {
            unreachable!("nothing drives the runtime");
        }
    }

    #[test]
    fn items_are_dropped_with_the_runtime() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let queue = WorkQueue::default();
        let held = Arc::new(());
        for held in [Arc::clone(&held), Arc::clone(&held)] {
            queue.push(runtime.handle(), held);
        }
        drop(runtime);
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
