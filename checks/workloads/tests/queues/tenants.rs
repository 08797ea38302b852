//! Jobs that sleep or fail leave room for other tenants, and for the new jobs of their own.

use tokio::time::sleep;

use crate::admin::AdminApi;
use crate::harness::Rule::{Concurrency, Panic, Rate};
use crate::harness::{GRAIN, HOUR, MILLISECOND, MINUTE, SECOND, Shape, Task, run, tasks};

fn shaped(tasks: Vec<Task>, shape: &Shape) -> Vec<Task> {
    tasks.into_iter().map(|task| task.shaped(shape.clone())).collect()
}

#[test]
fn campaign_of_sleeping_jobs_and_another_tenant_all_run() {
    run(async |test| {
        let drip = &Shape::Sleeping(72 * HOUR);
        test.enqueue(shaped(tasks("large", 0..1_200, MILLISECOND), drip)).await;
        test.await_requests("large", 1_200, 10 * SECOND).await;
        test.enqueue(shaped(tasks("small", 2_000..2_050, MILLISECOND), drip)).await;
        test.await_requests("small", 50, 5 * SECOND).await;
    });
}

#[test]
#[ignore = "long"]
fn campaign_beyond_its_share_is_reported_and_stops_no_other() {
    run(async |test| {
        let drip = &Shape::Sleeping(72 * HOUR);
        test.enqueue(shaped(tasks("large", 0..100_000, MILLISECOND), drip)).await;
        let problem = AdminApi::new(&test.world).only_problem(&["blocked_queues", "instead of a long sleep"]).await;
        assert_eq!(problem["text"], "has 1 blocked queue with 97,200 queued jobs");
        test.enqueue(shaped(tasks("small", 0..500, MILLISECOND), drip)).await;
        test.await_requests("small", 500, 10 * SECOND).await;
    });
}

#[test]
#[ignore = "long"]
fn thousand_failing_tenants_leave_room_for_another() {
    run(async |test| {
        for tenant in 0..1_000 {
            let failing = tasks(&tenant.to_string(), 0..12, MILLISECOND);
            test.enqueue(shaped(failing, &Shape::Failing(9, Some(HOUR)))).await;
        }
        sleep(10 * SECOND).await;
        test.enqueue(tasks("up", 0..50, MILLISECOND)).await;
        test.await_requests("up", 50, 5 * SECOND).await;
    });
}

#[test]
fn retries_and_new_jobs_share_a_rate_equally() {
    run(async |test| {
        test.set("a", &[Rate(2, SECOND)]).await;
        test.enqueue(shaped(tasks("a", 0..13, MILLISECOND), &Shape::Failing(u32::MAX, Some(SECOND)))).await;
        test.enqueue(tasks("a", 100..200, MILLISECOND)).await;
        test.await_requests("a", 100, MINUTE).await;
        let new = test.receiver.numbers("a")[40..100].iter().filter(|number| **number >= 100).count();
        assert_eq!(new, 30, "{:?}", test.receiver.numbers("a"));
    });
}

#[test]
fn failed_limit_is_a_problem_until_it_is_fixed() {
    run(async |test| {
        test.set("a", &[Panic]).await;
        test.enqueue(tasks("a", 0..26, MILLISECOND)).await;
        let admin = AdminApi::new(&test.world);
        let is_reported = |cluster: &serde_json::Value| cluster["headline"].to_string().contains("26 queued jobs");
        admin.wait_for("cluster", is_reported).await;
        for _ in 0..6 {
            test.world.jump(2 * MINUTE);
            sleep(15 * SECOND).await;
            assert!(is_reported(&admin.get("cluster").await));
        }
        test.set("a", &[]).await;
        admin.wait_for("cluster", |cluster| !cluster["problems"].to_string().contains("blocked_queues")).await;
    });
}

#[test]
fn limit_of_the_grain_is_shown_for_each_queue() {
    for (rule, name) in [(Concurrency(1), "concurrency"), (Rate(1, HOUR), "rate"), (Concurrency(0), "paused")] {
        run(async |test| {
            test.set(GRAIN, &[rule]).await;
            test.enqueue([tasks("a", 0..5, HOUR), tasks("b", 5..10, HOUR)].concat()).await;
            sleep(3 * SECOND).await;
            let page = AdminApi::new(&test.world).get("queues?kind=mailer&name=smtp").await;
            let queues = page["queues"].as_array().unwrap();
            assert!(
                queues.len() == 3 && queues.iter().all(|it| it["limit"] == name && it["limit_of"] == "grain"),
                "{page}"
            );
        });
    }
}
