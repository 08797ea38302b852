//! Queues together with write-behind, the limit of a member, and changes that overtake a round.

use std::num::NonZeroUsize;

use gristmill::durable::{Job, JobLimit};
use gristmill::{Kind, Turn, View};
use gristmill_testkit::internal::Action;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::Rule::{Concurrency, Rate};
use crate::harness::{GRAIN, MILLISECOND, MINUTE, Mailer, SECOND, Shape, Task, Test, kind, run_on, tasks};

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Printer {
    is_paused: bool,
}

#[gristmill::grain]
impl Printer {
    #[call(job_limit)]
    fn limit(&self) -> JobLimit {
        JobLimit::new().concurrency(if self.is_paused { 0 } else { 2 })
    }

    #[call(write_behind)]
    fn enqueue(&mut self, turn: &Turn<Self>, count: u32) {
        for _ in 0..count {
            turn.send(turn.me().print());
        }
    }

    /// Returns the number of queued jobs.
    fn pause(&mut self, turn: &Turn<Self>, is_paused: bool) -> u64 {
        self.is_paused = is_paused;
        turn.job_count().queued
    }

    #[call(write_behind)]
    fn pause_behind(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    fn queued(&self, view: &View<Self>) -> u64 {
        view.job_count().queued
    }

    async fn print(job: &Job<Self>) {
        let print = async |_| {
            sleep(20 * MILLISECOND).await;
            Ok(())
        };
        job.step("print", print).await;
    }
}

fn with_printer(test: impl AsyncFn(&Test, &PrinterClient) + Sync) {
    run_on(
        |_, _| Kind::of::<Printer>().idle_after(5 * SECOND),
        async |it| test(it, &PrinterClient::new(&it.context, "office")).await,
    );
}

#[test]
fn round_that_a_pause_has_overtaken_opens_no_job() {
    with_printer(async |_, printer| {
        printer.enqueue(1_000).await.unwrap();
        for attempt in 0..20 {
            sleep(MILLISECOND * (100 + 7 * attempt)).await;
            let queued = printer.pause(true).await.unwrap();
            sleep(SECOND).await;
            assert_eq!(printer.pause(false).await.unwrap(), queued);
        }
    });
}

#[test]
fn change_that_is_written_behind_pauses_and_resumes() {
    with_printer(async |test, printer| {
        printer.pause_behind(true).await.unwrap();
        printer.enqueue(20).await.unwrap();
        sleep(MINUTE).await;
        assert_eq!(printer.queued().await.unwrap(), 20);
        printer.pause_behind(false).await.unwrap();
        test.await_no_rows().await;
    });
}

#[test]
fn limits_of_member_and_grain_do_not_deadlock() {
    run_on(
        |_, receiver| kind::<Mailer>(receiver).max_concurrent_jobs(NonZeroUsize::MIN),
        async |test| {
            test.set(GRAIN, &[Concurrency(2), Rate(10, SECOND)]).await;
            let shaped = |task: Task| match task.number % 3 {
                0 => task.shaped(Shape::Interleaved),
                1 => task.shaped(Shape::Call),
                _ => task.shaped(Shape::Failing(1, Some(SECOND))),
            };
            test.enqueue(tasks("a", 0..30, 50 * MILLISECOND).into_iter().map(shaped).collect()).await;
            sleep(2 * SECOND).await;
            test.inject(Action::RollingRestart).await;
            test.await_no_rows().await;
            assert_eq!(test.mailer.done().await.unwrap().len(), 30);
            assert!(test.receiver.max_rate(GRAIN, SECOND) <= 10);
        },
    );
}
