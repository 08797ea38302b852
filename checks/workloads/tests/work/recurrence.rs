//! A series has one run at a time, each of which takes effect once, and only its grain or an operator ends it.

mod calendar;
mod fixture;
mod trait_grain;

use std::collections::BTreeSet;
use std::time::Duration;

use gristmill::durable::DurableCallStatus::{Failing, Refused, Scheduled};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Internals as _, run_once};
use gristmill_testkit::stored::pending_work;
use tokio::time::sleep;

use self::fixture::{Behaviour, Billing, HOUR, Period, Route};
use crate::harness::{DAY, MINUTE, SECOND, Service, calls, crash, eventually};

/// Makes a test of `async fn case(world: &World, route: Route)` for each listed route.
macro_rules! routes {
    ($case:ident) => {
        routes!($case: OwnCall, OwnJob, OtherCall, OtherJob);
    };
    ($case:ident: $($route:ident),+) => {
        mod $case {
            use super::{Route, World, run_once};
            $(
                #[test]
                #[allow(non_snake_case, reason = "it is named after the variant")]
                fn $route() {
                    run_once(World::builder(), 0, async |world| super::$case(world, Route::$route).await);
                }
            )+
        }
    };
}

fn healthy(world: &World) -> Service {
    Service::taking(world, Duration::ZERO)
}

fn failing_in_the_first_hour(world: &World) -> Service {
    Service::new(world, async |_, attempt| if attempt.task == 1 { Err("it is down".into()) } else { Ok(()) })
}

async fn assert_no_work(world: &World) {
    assert_eq!(pending_work(&*world.database().unwrap()).await.unwrap(), []);
}

routes!(missed_months_all_run_without_drift);
async fn missed_months_all_run_without_drift(world: &World, route: Route) {
    let billing = Billing::start(world, healthy(world), route).await;
    billing.schedule(Period::MonthlyFromJanuary31, Behaviour::Succeed).await;
    world.jump(125 * DAY);
    billing.await_runs(&[30, 58, 89, 119].map(|days| days * 24)).await;
    let ids: BTreeSet<_> = billing.service.attempts().into_iter().map(|attempt| attempt.id).collect();
    assert_eq!(ids.len(), 4);
}

routes!(interval_runs_only_the_last_missed_time: OwnCall);
async fn interval_runs_only_the_last_missed_time(world: &World, route: Route) {
    let billing = Billing::start(world, healthy(world), route).await;
    billing.schedule(Period::Interval(HOUR), Behaviour::Succeed).await;
    world.jump(5 * HOUR + 50 * MINUTE);
    billing.await_runs(&[5]).await;
    world.jump(10 * MINUTE);
    billing.await_runs(&[5, 6]).await;
}

routes!(failing_run_delays_the_next_until_its_fallback);
async fn failing_run_delays_the_next_until_its_fallback(world: &World, route: Route) {
    let billing = Billing::start(world, failing_in_the_first_hour(world), route).await;
    billing.schedule(Period::Interval(HOUR), Behaviour::FallBack).await;
    for attempts in [2, 4] {
        world.jump(HOUR);
        billing.await_attempts(attempts).await;
    }
    assert!(billing.service.attempts().iter().all(|attempt| attempt.task == 1));
    world.jump(DAY);
    billing.await_runs(&[1, 26]).await;
}

routes!(slow_runs_do_not_pile_up_and_settle_returns);
async fn slow_runs_do_not_pile_up_and_settle_returns(world: &World, route: Route) {
    let billing = Billing::start(world, Service::taking(world, 4 * SECOND), route).await;
    billing.schedule(Period::Interval(SECOND), Behaviour::Succeed).await;
    billing.await_attempts(3).await;
    let work = pending_work(&*world.database().unwrap()).await.unwrap();
    assert_eq!(work.len(), 2, "the series and one run: {work:?}");
    world.settle().await;
    assert!(billing.service.attempts().iter().all(|attempt| attempt.concurrency == 1));
}

routes!(refused_run_and_its_retry_leave_one_series);
async fn refused_run_and_its_retry_leave_one_series(world: &World, route: Route) {
    let billing = Billing::start(world, healthy(world), route).await;
    billing.schedule(Period::EachHour, Behaviour::RefuseOnce).await;
    world.jump(2 * HOUR);
    billing.await_runs(&[2]).await;
    let letter = calls(world, Refused).await.remove(0);
    world.spawn_on(0, async move |_| letter.run_now().await).await.unwrap().unwrap();
    billing.await_runs(&[2, 1]).await;
    world.jump(HOUR);
    billing.await_runs(&[2, 1, 3]).await;
}

routes!(discarded_run_does_not_end_the_series: OwnCall, OtherCall);
async fn discarded_run_does_not_end_the_series(world: &World, route: Route) {
    let billing = Billing::start(world, failing_in_the_first_hour(world), route).await;
    billing.schedule(Period::EachHour, Behaviour::Succeed).await;
    world.jump(3 * HOUR);
    let is_discarded = async || {
        let Some(run) = calls(world, Failing).await.pop() else { return false };
        world.spawn_on(0, async move |_| run.remove().await).await.unwrap().is_ok()
    };
    eventually(world, MINUTE, "the run is discarded", is_discarded).await;
    billing.await_runs(&[2, 3]).await;
}

routes!(poisonous_run_does_not_end_the_series: OwnCall);
async fn poisonous_run_does_not_end_the_series(world: &World, route: Route) {
    let service =
        Service::new(world, async |world, attempt| if attempt.task == 1 { crash(&world).await } else { Ok(()) });
    let billing = Billing::start(world, service, route).await;
    billing.schedule(Period::EachHour, Behaviour::Succeed).await;
    world.jump(2 * HOUR);
    let is_dead_letter = async || {
        world.jump(5 * SECOND);
        !calls(world, Refused).await.is_empty()
    };
    eventually(world, 10 * MINUTE, "a dead letter", is_dead_letter).await;
    billing.await_runs(&[2]).await;
}

routes!(cancel_ends_the_series_and_its_failing_run: OwnCall, OwnJob);
async fn cancel_ends_the_series_and_its_failing_run(world: &World, route: Route) {
    let billing = Billing::start(world, failing_in_the_first_hour(world), route).await;
    billing.schedule(Period::EachHour, Behaviour::Succeed).await;
    world.jump(3 * HOUR);
    billing.await_attempts(2).await;
    billing.customer.cancel().await.unwrap();
    assert_no_work(world).await;
}

routes!(run_cancels_its_own_series: OwnCall, OwnJob);
async fn run_cancels_its_own_series(world: &World, route: Route) {
    let billing = Billing::start(world, healthy(world), route).await;
    billing.schedule(Period::EachHour, Behaviour::Cancel).await;
    world.jump(3 * HOUR);
    billing.await_runs(&[1]).await;
    assert_no_work(world).await;
}

routes!(deletion_ends_the_series: OwnCall, OwnJob);
async fn deletion_ends_the_series(world: &World, route: Route) {
    let billing = Billing::start(world, failing_in_the_first_hour(world), route).await;
    billing.schedule(Period::EachHour, Behaviour::Succeed).await;
    world.jump(3 * HOUR);
    billing.await_attempts(2).await;
    billing.customer.close().await.unwrap();
    assert_no_work(world).await;
}

routes!(only_another_rule_changes_the_times: OwnCall);
async fn only_another_rule_changes_the_times(world: &World, route: Route) {
    let billing = Billing::start(world, healthy(world), route).await;
    for behaviour in [Behaviour::Cancel, Behaviour::Cancel, Behaviour::Succeed] {
        billing.schedule(Period::EachHour, behaviour).await;
        world.jump(20 * MINUTE);
    }
    billing.await_runs(&[1]).await;
    assert_eq!(calls(world, Scheduled).await.len(), 1, "the run had the last arguments");

    billing.schedule(Period::Interval(3 * HOUR), Behaviour::Succeed).await;
    world.jump(4 * HOUR);
    billing.await_runs(&[1, 4]).await;
}

routes!(restart_in_one_turn_drops_the_times_and_the_run: OwnCall);
async fn restart_in_one_turn_drops_the_times_and_the_run(world: &World, route: Route) {
    let billing = Billing::start(world, failing_in_the_first_hour(world), route).await;
    billing.schedule(Period::EachHour, Behaviour::Succeed).await;
    world.jump(3 * HOUR);
    billing.await_attempts(2).await;
    billing.customer.restart().await.unwrap();
    world.jump(HOUR);
    billing.await_runs(&[4]).await;
}

routes!(scheduling_in_each_turn_does_not_starve_it: OwnCall);
async fn scheduling_in_each_turn_does_not_starve_it(world: &World, route: Route) {
    let billing = Billing::start(world, healthy(world), route).await;
    let deadline = world.elapsed() + 5 * SECOND;
    while billing.service.attempts().len() < 2 {
        assert!(world.elapsed() < deadline);
        billing.schedule(Period::Interval(SECOND), Behaviour::Succeed).await;
        sleep(Duration::from_millis(5)).await;
    }
}

routes!(run_has_the_same_id_after_a_restore: OwnCall, OtherJob);
async fn run_has_the_same_id_after_a_restore(world: &World, route: Route) {
    let billing = Billing::start(world, healthy(world), route).await;
    billing.schedule(Period::EachHour, Behaviour::Succeed).await;
    let backup = world.backup();
    world.jump(HOUR);
    billing.await_runs(&[1]).await;
    world.restore(&backup).await;
    billing.await_attempts(2).await;
    let attempts = billing.service.attempts();
    assert_eq!(attempts[0].id, attempts[1].id);
}

routes!(operator_runs_it_early_and_ends_it: OwnCall, OtherCall);
async fn operator_runs_it_early_and_ends_it(world: &World, route: Route) {
    let billing = Billing::start(world, healthy(world), route).await;
    billing.schedule(Period::EachHour, Behaviour::Succeed).await;
    let series = calls(world, Scheduled).await.remove(0);
    assert_eq!(series.method(), "bill");
    assert_eq!(series.recurrence(), Some("every 3600s"));
    let first = series.next_attempt().unwrap();
    world.spawn_on(0, async move |_| series.run_now().await).await.unwrap().unwrap();
    billing.await_runs(&[1]).await;

    let series = calls(world, Scheduled).await.remove(0);
    assert_eq!(series.next_attempt(), Some(first + HOUR));
    world.spawn_on(0, async move |_| series.remove().await).await.unwrap().unwrap();
    assert_no_work(world).await;
}

routes!(invalid_rule_fails_the_turn: OwnCall);
async fn invalid_rule_fails_the_turn(world: &World, route: Route) {
    let billing = Billing::start(world, healthy(world), route).await;
    let error =
        billing.customer.schedule(Period::Interval(Duration::ZERO), route, Behaviour::Succeed).await.unwrap_err();
    assert!(error.is_final() && error.to_string().contains("at least one second"), "{error}");
    assert_no_work(world).await;
}
