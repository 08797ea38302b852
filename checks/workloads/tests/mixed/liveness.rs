//! Work that always fails, and the problems that the admin API reports after the cluster has settled.

mod rules;

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use gristmill_admin::{Admin, Role, User};
use gristmill_testkit::internal::Internals as _;
use gristmill_testkit::stored::PendingWork;
use serde::Deserialize;
use tokio::time::sleep;
use tower::ServiceExt as _;

use crate::caller::Caller;
use crate::change::{Delivery, Effect, ErrorKind, PlannedError};
use crate::feature::{Feature, operation};

pub(crate) const FEATURE: Feature = Feature {
    // Such a run is several times longer.
    operations: &[
        operation!(send_a_call_that_always_fails).rarity(16),
        operation!(publish_a_message_that_always_fails).rarity(32),
    ],
    final_operations: &[operation!(read_problems)],
    rules: rules::RULES,
    expected_counts: &["problem: failing call", "problem: dead letter", "problem: stuck subscriber"],
};

const ALWAYS_FAILS: Option<PlannedError> = Some(PlannedError { kind: ErrorKind::Failure, executions: None });

/// Members count the stored calls every 10 s.
const COUNT_LAG: Duration = Duration::from_secs(12);

/// A part of the response to `GET /api/cluster`.
#[derive(Debug, Deserialize)]
struct Report {
    problems: Vec<Problem>,
}

#[derive(Debug, Deserialize)]
struct Problem {
    condition: String,
    who: String,
    consequences: Vec<Problem>,
}

async fn send_a_call_that_always_fails(mut caller: Caller) {
    let sender = caller.any_grain();
    let target = caller.any_grain();
    let mut durable = caller.durable_call(target);
    durable.call.change.error = ALWAYS_FAILS;
    let change = caller.change().with(Effect::Send(durable));
    caller.submit(sender, &change).await;
}

async fn publish_a_message_that_always_fails(mut caller: Caller) {
    let publisher = caller.any_grain();
    let mut message = caller.change();
    message.error = ALWAYS_FAILS;
    let change = caller.change().with(Effect::Publish(Delivery::Durable, message));
    caller.submit(publisher, &change).await;
}

/// The wait for the counts is long, so only a few of the runs without unfinished work read them.
async fn read_problems(mut caller: Caller) {
    if caller.recorder.recorded::<PendingWork>(|_| true) == 0 && !caller.random.one_in(10) {
        return;
    }
    sleep(COUNT_LAG).await;

    let admin = Admin::new(&caller.recorder.world.client_config().unwrap());
    let router: axum::Router = admin.login(|_| Some(User::new("workload", Role::Viewer))).router().unwrap();
    let response = router.oneshot(Request::get("/api/cluster").body(Body::empty()).unwrap()).await.unwrap();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    caller.recorder.record_and_note::<Report>(serde_json::from_slice(&body).unwrap());
}
