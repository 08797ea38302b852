//! The grain that does the background work.

use gristmill::Turn;
use gristmill::durable::Job;
use gristmill::pubsub::Topic;

pub(super) const NEWS: Topic<u64> = Topic::durable("news");

/// The number of changes that a job makes.
pub(super) const UPDATES: i64 = 10;

#[gristmill::value]
#[derive(Default, Clone)]
pub(super) struct Worker {
    changes: u64,
}

#[gristmill::grain(name_type = i64)]
impl Worker {
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    pub(super) fn subscribe(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&NEWS);
    }

    #[call(subscriber)]
    fn notified(&mut self, changes: u64) {
        self.changes += changes;
    }

    #[call(write_behind)]
    pub(super) fn change_behind(&mut self) {
        self.change();
    }

    pub(super) fn fan_out(&mut self, turn: &Turn<Self>, workers: i64) {
        for name in 0..workers {
            turn.send(WorkerClient::new(turn, name).change());
        }
    }

    fn change(&mut self) {
        self.changes += 1;
    }

    pub(super) fn import(&mut self, turn: &Turn<Self>, first: i64, count: i64) {
        for name in first..first + count {
            turn.send(WorkerClient::new(turn, name).start_busy_job());
        }
    }

    fn start_busy_job(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().busy());
    }

    async fn busy(job: &Job<Self>) {
        for _ in 0..UPDATES {
            job.update("change", |worker, _| worker.change()).await;
        }
    }

    pub(super) fn start_endless_job(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().endless());
    }

    async fn endless(job: &Job<Self>) {
        job.step("wait", |_| std::future::pending()).await
    }
}
