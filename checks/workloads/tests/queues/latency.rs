//! A rate is reached although the database is far away.

use std::collections::VecDeque;
use std::time::Duration;

use gristmill_testkit::internal::{DatabaseModel, Internals as _, Operation};
use tokio::time::sleep;

use crate::harness::Rule::{Concurrency, Rate};
use crate::harness::{GRAIN, MILLISECOND, MINUTE, SECOND, Shape, Test, run, tasks};

const LATENCY: Duration = Duration::from_millis(60);
const RATE: u32 = 50;

/// It answers each operation after [`LATENCY`].
#[derive(Default)]
struct DistantDatabase(VecDeque<(Duration, Operation)>);

impl DatabaseModel for DistantDatabase {
    fn submit(&mut self, now: Duration, operation: Operation) {
        self.0.push_back((now + LATENCY, operation));
    }

    fn pop_served(&mut self, now: Duration) -> Option<Operation> {
        self.0.pop_front_if(|(due, _)| *due <= now).map(|(_, operation)| operation)
    }

    fn next_due(&self) -> Duration {
        self.0.front().map_or(Duration::MAX, |(due, _)| *due)
    }
}

async fn assert_rate_is_reached(test: &Test) {
    test.world.set_database_model(DistantDatabase::default());
    sleep(3 * SECOND).await;
    let before = test.receiver.requests(GRAIN).len();
    sleep(3 * SECOND).await;
    let steps = test.receiver.requests(GRAIN).len() - before;
    assert!(steps >= 3 * RATE as usize * 8 / 10, "{steps} steps in three seconds");
}

#[test]
fn new_jobs_and_retries_reach_the_rate() {
    for shape in [Shape::Step, Shape::Failing(2, Some(SECOND / 2))] {
        run(async |test| {
            test.set(GRAIN, &[Rate(RATE, SECOND), Concurrency(2)]).await;
            test.enqueue(tasks("a", 0..400, MILLISECOND).into_iter().map(|it| it.shaped(shape.clone())).collect())
                .await;
            assert_rate_is_reached(test).await;
        });
    }
}

#[test]
fn jobs_that_resume_after_a_long_backoff_reach_the_rate() {
    run(async |test| {
        let retried = tasks("a", 0..400, MILLISECOND).into_iter().map(|it| it.shaped(Shape::Failing(1, Some(MINUTE))));
        test.enqueue(retried.collect()).await;
        test.await_requests("a", 400, MINUTE).await;
        test.set(GRAIN, &[Rate(RATE, SECOND), Concurrency(2)]).await;
        test.await_requests("a", 401, 2 * MINUTE).await;
        assert_rate_is_reached(test).await;
    });
}
