//! The errors of grains that implement `Grain`.

use bytes::Bytes;
use gristmill::{Call, Grain, GrainContext, GrainError, Reply};
use gristmill_support::log::count_logged;

use super::*;
use crate::harness::MINUTE;

#[derive(Default)]
struct Worker {
    panics_in_drop: bool,
}

impl Grain for Worker {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        match &*context.identity().identity {
            "panicking" => bug(),
            "stopping" => drop(context.timer("stop", 2 * SECOND)),
            _ => {}
        }
        Ok(())
    }

    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        match call.name() {
            "fail" => return Err(GrainError::internal(CAUSE)),
            "panic" => bug(),
            "stop" => context.stop(),
            "work" => sleep(SECOND).await,
            "task" => drop(context.spawn(async { bug() })),
            "failing timer" => drop(context.timer("fail", SECOND * 3 / 2)),
            "panicking timer" => drop(context.timer("panic", SECOND)),
            #[expect(deprecated, reason = "reminders still run")]
            "reminder" => drop(context.remind("fail", SECOND / 10).await?),
            "drop in a task" => {
                let owned = Self { panics_in_drop: true };
                context.spawn(async move {
                    sleep(MINUTE).await;
                    drop(owned);
                });
                context.stop();
            }
            "drop" => {
                self.panics_in_drop = true;
                context.stop();
            }
            _ => {}
        }
        Reply::empty()
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if self.panics_in_drop {
            bug();
        }
    }
}

pub(super) fn worker() -> Kind {
    Kind::new("worker", Worker::default)
}

pub(super) async fn notify(context: &ClusterContext, method: &str) {
    context.grain(("worker", "a")).notify_encoded(method, Bytes::new()).await.unwrap();
}

#[test]
fn one_way_message_is_reported() {
    assert_reported_once(worker, async |context| notify(context, "fail").await);
    assert_reported_once(worker, async |context| notify(context, "panic").await);
}

#[test]
fn interceptor_of_a_one_way_message_is_reported() {
    let denying = || worker().intercept(|_| Err(GrainError::permission_denied(CAUSE)));
    assert_reported_once(denying, async |context| notify(context, "work").await);
    assert_reported_once(|| worker().intercept(|_| bug()), async |context| notify(context, "work").await);
}

#[test]
fn timer_is_reported() {
    assert_reported_once(worker, async |context| notify(context, "failing timer").await);
    assert_reported_once(worker, async |context| notify(context, "panicking timer").await);
}

#[test]
fn reminder_is_reported() {
    assert_reported_once(worker, async |context| notify(context, "reminder").await);
}

#[test]
fn destructor_is_reported() {
    assert_reported_once(worker, async |context| notify(context, "drop").await);
    assert_reported_once(worker, async |context| notify(context, "drop in a task").await);
}

#[test]
fn panic_of_a_task_is_a_problem_for_a_minute() {
    run(async |world| {
        notify(&start(world, worker()).await, "task").await;
        assert_eq!(reported(world, CAUSE).await, 1);
        sleep(50 * SECOND).await;
        problem(world, "unhandled_errors").await;
        sleep(10 * SECOND).await;
        assert_healthy(world).await;
    });
}

#[test]
fn dead_task_of_a_singleton_stays_a_problem() {
    run(async |world| {
        let context = start(world, worker().singleton("a")).await;
        notify(&context, "task").await;
        sleep(100 * SECOND).await;
        problem(world, "unhandled_errors").await;
        notify(&context, "stop").await;
        sleep(MINUTE).await;
        assert_healthy(world).await;
    });
}

#[test]
fn frequent_error_is_throttled_and_hides_no_other() {
    run(async |world| {
        let context = start(world, worker()).await;
        for _ in 0..100 {
            notify(&context, "fail").await;
        }
        notify(&context, "task").await;
        sleep(SECOND).await;
        assert_eq!(count_logged("a one-way message failed"), 10);
        assert_eq!(count_logged("a spawned task panicked"), 1);
        assert_eq!(unhandled_errors(world).await, 101);
    });
}

#[test]
fn panic_with_a_caller_is_logged_but_not_unhandled() {
    run(async |world| {
        let context = start(world, worker()).await;
        for name in ["a", "panicking"] {
            let error = context.grain(("worker", name)).request_encoded("panic", Bytes::new()).await.unwrap_err();
            assert!(!error.to_string().contains(CAUSE), "{error}");
            assert!(take_log().contains(CAUSE));
        }
        assert_eq!(unhandled_errors(world).await, 0);
    });
}

#[test]
fn singleton_that_keeps_stopping_is_reported() {
    run(async |world| {
        start(world, worker().singleton("stopping")).await;
        sleep(MINUTE / 4).await;
        reported(world, "activations in a row").await;
    });
}

#[test]
fn singleton_that_stops_now_and_then_is_healthy() {
    run(async |world| {
        let context = start(world, worker().singleton("a")).await;
        for pause in [2, 2, 2, 20, 2, 2, 2] {
            notify(&context, "stop").await;
            sleep(pause * SECOND).await;
        }
        assert_healthy(world).await;
    });
}
