//! What operators see of queues, and their pause.

use axum::http::StatusCode;
use gristmill_testkit::internal::Action;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::admin::AdminApi;
use crate::harness::Rule::{Concurrency, MaxOpen, Rate};
use crate::harness::{GRAIN, HOUR, MILLISECOND, MINUTE, SECOND, Shape, Task, Unlimited, kind, run, run_on, tasks};

const QUEUES: &str = "queues?kind=mailer&name=smtp";

fn columns(rows: &Value, fields: &[&str]) -> Value {
    let row = |row: &Value| fields.iter().map(|field| row[field].clone()).collect::<Value>();
    rows.as_array().unwrap().iter().map(row).collect()
}

#[test]
fn each_queue_shows_its_length_age_and_binding_limit() {
    run(async |test| {
        test.set("busy", &[Concurrency(1)]).await;
        test.set("ordered", &[MaxOpen(1)]).await;
        test.set("paced", &[Rate(1, HOUR)]).await;
        test.set("paused", &[Concurrency(0)]).await;
        let all = [("busy", HOUR), ("ordered", HOUR), ("paced", SECOND), ("paused", SECOND)];
        test.enqueue(all.map(|(queue, duration)| tasks(queue, 0..10, duration)).concat()).await;

        let admin = AdminApi::new(&test.world);
        let expected = json!([
            [null, "paused", "queue"],
            ["busy", "concurrency", "queue"],
            ["ordered", "max_open", "queue"],
            ["paced", "rate", "queue"],
            ["paused", "paused", "queue"],
        ]);
        sleep(3 * SECOND).await;
        let page = admin.get(QUEUES).await;
        assert_eq!(columns(&page["queues"], &["queue", "limit", "limit_of"]), expected);
        let total = |queue: &Value| queue["queued"].as_u64().unwrap() + queue["open"].as_u64().unwrap();
        assert_eq!(Vec::from_iter(page["queues"].as_array().unwrap().iter().map(total)), [39, 10, 10, 9, 10]);
        assert!(page["queues"][4]["since"].as_str().unwrap() < page["at"].as_str().unwrap());

        let first = admin.get(&format!("{QUEUES}&limit=2")).await;
        let second = admin.get(&format!("{QUEUES}&after={}", first["next"].as_str().unwrap())).await;
        assert_eq!(columns(&second["queues"], &["queue"]), json!([["ordered"], ["paced"], ["paused"]]));
        assert_eq!(columns(&admin.get("queues").await["queues"], &["name", "is_whole_grain"]), json!([["smtp", true]]));

        let has_groups =
            |cluster: &Value| cluster["durable_calls"]["queues"].as_array().is_some_and(|it| it.len() == 4);
        let cluster = admin.wait_for("cluster", has_groups).await;
        let first = &columns(&cluster["durable_calls"]["queues"], &["kind", "name", "limit", "queued"])[0];
        assert_eq!(*first, json!(["mailer", "smtp", "paused", 10]));
        assert_eq!(json!([cluster["problems"], cluster["durable_calls"]["scheduled"]]), json!([[], 0]));
    });
}

#[test]
fn pause_of_one_queue_survives_restarts() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(2)]).await;
        test.enqueue([tasks("a", 0..20, SECOND), tasks("b", 20..40, SECOND)].concat()).await;
        let admin = AdminApi::new(&test.world);
        assert_eq!(admin.post("grains/mailer/smtp/pause?queue=a").await.status, StatusCode::OK);
        let begun = test.receiver.requests("a").len();

        test.inject(Action::RollingRestart).await;
        test.await_requests("b", 20, MINUTE).await;
        test.world.settle().await;
        assert_eq!(test.receiver.requests("a").len(), begun);
        assert_eq!(admin.get(QUEUES).await["queues"][1]["limit"], "paused_by_operator");

        assert_eq!(admin.post("grains/mailer/smtp/resume?queue=a").await.status, StatusCode::OK);
        test.await_no_rows().await;
        assert_eq!(test.receiver.requests("a").len(), 20);
    });
}

#[test]
fn kind_without_limits_can_be_paused_too() {
    run_on(
        |_, receiver| kind::<Unlimited>(receiver),
        async |test| {
            test.enqueue(vec![Task::new("a", 0, MILLISECOND).shaped(Shape::Sleeping(2 * SECOND))]).await;
            let admin = AdminApi::new(&test.world);
            assert_eq!(admin.post("grains/mailer/smtp/pause").await.status, StatusCode::OK);
            // More than a grain can have open.
            test.enqueue(tasks("a", 1..1_101, MILLISECOND)).await;
            sleep(5 * SECOND).await;
            test.inject(Action::Crash).await;
            test.world.settle().await;
            assert!(test.receiver.requests(GRAIN).is_empty());
            let whole = &columns(&admin.get("queues?kind=mailer").await["queues"], &["queued", "open", "limit"])[0];
            assert_eq!(*whole, json!([1_100, 1, "paused_by_operator"]));

            assert_eq!(admin.post("grains/mailer/smtp/resume").await.status, StatusCode::OK);
            test.await_no_rows().await;
            assert_eq!(test.receiver.requests(GRAIN).len(), 1_101);
        },
    );
}

#[test]
fn pause_of_an_unknown_grain_is_refused() {
    run(async |test| {
        let response = AdminApi::new(&test.world).post("grains/mailer/stmp/pause").await;
        assert_eq!(response.status, StatusCode::CONFLICT, "{response:?}");
        assert_eq!(test.rows(b'J').await, 0);
    });
}
