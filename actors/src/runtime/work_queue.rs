//! Runs short jobs in parallel without a task for each, because spawning one can cost more than the job.

use std::collections::VecDeque;
use std::mem::{replace, take};
use std::sync::{Arc, Mutex};

use tokio::runtime::Handle;
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;

use super::sync::lock;

/// The capacity that an empty queue keeps.
const MAX_IDLE_CAPACITY: usize = 1_024;

type Job = Box<dyn FnOnce() + Send>;

/// A queue that up to one task per thread of the runtime works on. A long job therefore occupies one of them, and
/// does not stop the queue. The tasks exist only while there are jobs. Its users bound its length.
#[derive(Default)]
pub(crate) struct WorkQueue(Arc<Mutex<QueueState>>);

#[derive(Default)]
struct QueueState {
    jobs: VecDeque<Job>,
    workers: usize,
}

/// Counts a task until it has found the queue empty, or is dropped.
struct Worker {
    queue: Arc<Mutex<QueueState>>,
    is_counted: bool,
}

impl WorkQueue {
    /// Queues a job, which must not panic. It is dropped if the runtime shuts down first.
    pub(crate) fn push(&self, runtime: &Handle, job: impl FnOnce() + Send + 'static) {
        let job = Box::new(job);
        let threads = runtime.metrics().num_workers();
        let mut queue = lock(&self.0);
        queue.jobs.push_back(job);
        if queue.workers < threads {
            queue.workers += 1;
            drop(queue);
            runtime.spawn(Worker { queue: Arc::clone(&self.0), is_counted: true }.run());
        }
    }
}

impl Worker {
    async fn run(mut self) {
        // Yielding once before it exits keeps a task that is faster than the producer from being spawned for each job.
        while let Some(job) = self.next_or_exit() {
            job();
            while let Some(job) = self.next() {
                job();
                consume_budget().await;
            }
            yield_now().await;
        }
    }

    fn next(&self) -> Option<Job> {
        lock(&self.queue).jobs.pop_front()
    }

    fn next_or_exit(&mut self) -> Option<Job> {
        let mut queue = lock(&self.queue);
        let job = queue.jobs.pop_front();
        if job.is_none() {
            // Under the same lock, so that the next job gets a new worker.
            (queue.workers, self.is_counted) = (queue.workers - 1, false);
            queue.jobs.shrink_to(MAX_IDLE_CAPACITY);
        }
        job
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if replace(&mut self.is_counted, false) {
            let mut queue = lock(&self.queue);
            queue.workers -= 1;
            let abandoned = (queue.workers == 0).then(|| take(&mut queue.jobs));
            drop(queue);
            drop(abandoned);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_are_dropped_with_the_runtime() {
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
