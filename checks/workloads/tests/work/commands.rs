//! No command of an operator strands work.

use axum::http::StatusCode;
use gristmill::durable::DurableCallStatus;
use gristmill::storage::{Commit, Order, StorageError};
use gristmill_core::transaction::keys::Table;
use gristmill_core::transaction::{Entry, RowChange, StoredCall};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _};
use prost::Message as _;

use crate::admin::AdminApi;
use crate::harness::{MINUTE, SECOND, Service, Work, calls, distribute, eventually, matrix};

matrix!(work_resumes_after_all_calls_are_discarded: job, subscription);
async fn work_resumes_after_all_calls_are_discarded(world: &World, work: Work) {
    let service = start(world, work).await;
    let discarded = AdminApi::new(world).post("calls/discard?status=scheduled").await;
    assert_eq!(discarded.body["count"], 0, "{discarded:?}");
    assert_cannot_be_removed(world, DurableCallStatus::Scheduled).await;

    world.inject(Fault::new(Action::Crash, 0, SECOND));
    await_attempts(world, &service, 2).await;
}

matrix!(dead_wake_up_can_only_be_retried: job, subscription);
async fn dead_wake_up_can_only_be_retried(world: &World, work: Work) {
    let service = start(world, work).await;
    reject_scheduled_call(world).await;
    world.inject(Fault::new(Action::Crash, 0, SECOND));

    let admin = AdminApi::new(world);
    let call = admin.call("status=refused").await;
    assert_eq!(admin.get("calls/discard?status=refused").await["count"], 0);
    assert_eq!(admin.post("calls/discard?status=refused").await.body["skipped"], 1);
    let refused = admin.post(&format!("calls/discard?id={}", call["id"].as_str().unwrap())).await;
    assert_eq!(refused.status, StatusCode::OK);
    assert_eq!(refused.body["count"], 0);
    assert!(refused.body["text"].as_str().unwrap().contains("retry it"), "{refused:?}");
    assert_cannot_be_removed(world, DurableCallStatus::Refused).await;

    assert_eq!(service.attempts().len(), 1);
    assert_eq!(admin.post("calls/retry?status=refused").await.body["count"], 1);
    await_attempts(world, &service, 2).await;
}

/// Returns while the only task is running.
async fn start(world: &World, work: Work) -> Service {
    let service = Service::taking(world, MINUTE);
    let context = world.start(1, [service.kind()]).await;
    distribute(&context, work, [0]).await;
    await_attempts(world, &service, 1).await;
    service
}

/// Unlike a read of the grain, this does not activate it.
async fn await_attempts(world: &World, service: &Service, count: usize) {
    eventually(world, MINUTE, "an attempt begins", async || service.attempts().len() == count).await;
}

async fn assert_cannot_be_removed(world: &World, status: DurableCallStatus) {
    assert_eq!(calls(world, status).await.len(), 1);
    let remove = world.spawn_on(0, async move |it| it.durable_calls(status).page(1).await?.calls[0].remove().await);
    let removed = remove.await.unwrap();
    assert!(matches!(removed, Err(StorageError::Invalid(_))), "{removed:?}");
}

/// Makes the only scheduled call a dead letter, as version 0.1.2 does if it blames it for crashes.
async fn reject_scheduled_call(world: &World) {
    let database = world.database().unwrap();
    let schedule = Table::Schedule.all();
    let rows = database.scan(&schedule.start..&schedule.end, Order::Ascending, 1).await.unwrap();
    let entry = Entry::all(rows).next().unwrap();

    let mut changes = entry.discard(0);
    let call = StoredCall { refusal: "DEADLY".into(), refused: entry.call.sent, deaths: 8, ..entry.call };
    changes.push((Table::DeadLetters.key(&call.target(), &[&call.id]), RowChange::Set(call.encode_to_vec().into())));
    database.commit(&Commit::new(None, changes)).await.unwrap();
}
