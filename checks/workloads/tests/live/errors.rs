//! An error that no caller receives is logged, counted and a problem on the dashboard. So is a loss.

mod departed;
mod hosted;
mod losses;
mod struct_grains;
mod ticks;
mod trait_grains;

use std::panic::resume_unwind;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use gristmill::{ClusterContext, Kind};
use gristmill_admin::{Admin, Role, User};
use gristmill_support::log::{capture_log, take_log};
use gristmill_testkit::World;
use gristmill_testkit::internal::Internals as _;
use serde_json::Value;
use tokio::time::sleep;
use tower::ServiceExt as _;

use crate::harness::{SECOND, metrics_of, run};

const CAUSE: &str = "the broker is down";

/// Bypasses the panic hook, which would fail the run.
fn bug() -> ! {
    resume_unwind(Box::new(CAUSE))
}

async fn start(world: &World, kind: Kind) -> ClusterContext {
    capture_log();
    world.start(1, [kind]).await
}

async fn dashboard(world: &World) -> Value {
    let admin = Admin::new(&world.client_config().unwrap());
    let router = admin.login(|_| Some(User::new("oncall", Role::Viewer))).router().unwrap();
    let response = router.oneshot(Request::get("/api/cluster").body(Body::empty()).unwrap()).await.unwrap();
    serde_json::from_slice(&to_bytes(response.into_body(), usize::MAX).await.unwrap()).unwrap()
}

pub(crate) async fn problem(world: &World, condition: &str) -> Value {
    let problems = dashboard(world).await["problems"].take();
    let found = problems.as_array().unwrap().iter().find(|problem| problem["condition"] == condition);
    found.unwrap_or_else(|| panic!("no problem {condition}: {problems}")).clone()
}

pub(crate) async fn assert_healthy(world: &World) {
    assert_eq!(dashboard(world).await["headline"], "The cluster is healthy.");
}

async fn unhandled_errors(world: &World) -> u64 {
    metrics_of(world, 0).await.unhandled_errors
}

/// Checks that the log and the dashboard have the text, and returns the number of unhandled errors.
async fn reported(world: &World, text: &str) -> u64 {
    sleep(2 * SECOND).await;
    let log = take_log();
    assert!(log.contains(text), "not logged: {log}");
    let problem = problem(world, "unhandled_errors").await;
    assert!(problem["effect"].as_str().unwrap().contains(text), "{problem}");
    unhandled_errors(world).await
}

/// Checks that a trigger causes exactly one report of [`CAUSE`].
fn assert_reported_once(kind: fn() -> Kind, trigger: impl AsyncFn(&ClusterContext) + Sync) {
    run(async |world| {
        trigger(&start(world, kind()).await).await;
        assert_eq!(reported(world, CAUSE).await, 1);
    });
}
