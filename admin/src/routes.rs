//! The routes of the admin server, and the place to start reading this crate.
//!
//! A request for the dashboard's data takes this path:
//!
//! 1. `access` authenticates the user.
//! 2. `view` polls all nodes, unless its last result is still fresh.
//! 3. In `gristmill`, `system::admin::request` carries an admin request to each node, which builds its report.
//! 4. `document` turns the reports into JSON.
//!
//! A command travels as an admin request too. Requests for stored data, durable calls and queues go to
//! `persistence::inspect` in `gristmill` instead. A scrape of `metrics` reads only the local node, and contacts no
//! peer.
//!
//! What this crate needs beyond the public API of `gristmill` is in its hidden module `report::internal`.

use std::sync::Arc;

use axum::extract::Path;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, SET_COOKIE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use gristmill::report::ReportError;
use gristmill::{ClusterIdentity, Unhealthy};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::access::{Access, Role, TOKEN, User, guard, random_token, token};
use crate::calls::Action;
use crate::document::Repeats;
use crate::error::ApiError;
use crate::query::Parameters;
use crate::queues::Command as QueueCommand;
use crate::state::{AdminState, SharedState};
use crate::{calls, commands, document, erasure, grains, jobs, metrics, queues};

/// The paths of the liveness check and of the readiness check.
pub(crate) const HEALTH_CHECKS: [[&str; 2]; 2] = [["/livez", "/alive"], ["/readyz", "/ready"]];

pub(crate) fn all(access: Access) -> Router<Arc<AdminState>> {
    let [[livez, alive], [readyz, ready]] = HEALTH_CHECKS;
    let liveness = get(async |state: SharedState| health(state.health.alive()));
    let readiness = get(async |state: SharedState| health(state.health.ready()));
    let call_command = |action| {
        get(move |state, user, filter| calls::plan(action, state, user, filter))
            .post(move |state, user, filter, body| calls::execute(action, state, user, filter, body))
    };
    let queue_command = |command| {
        get(move |state, grain, queue| queues::plan(command, state, grain, queue))
            .post(move |state, user, grain, queue, body| queues::execute(command, state, user, grain, queue, body))
    };
    Router::new()
        .route("/", get(dashboard))
        .route("/metrics", get(metrics::scrape))
        .route("/api/session", get(session))
        .route("/api/cluster", get(cluster))
        .route("/api/events", get(events))
        .route("/api/history", get(history))
        .route("/api/calls", get(calls::list))
        .route("/api/calls/retry", call_command(Action::Retry))
        .route("/api/calls/discard", call_command(Action::Discard))
        .route("/api/queues", get(queues::list))
        .route("/api/erase-all", get(erasure::plan).post(erasure::execute))
        .route("/api/grains/{kind}", get(grains::names))
        .route("/api/grains/{kind}/{name}", get(grain))
        .route("/api/grains/{kind}/{name}/data", get(grains::data))
        .route("/api/grains/{kind}/{name}/erase", get(grains::plan_erase).post(grains::erase))
        .route("/api/grains/{kind}/{name}/end", get(commands::plan_deactivate).post(commands::deactivate))
        .route("/api/grains/{kind}/{name}/pause", queue_command(QueueCommand::Pause))
        .route("/api/grains/{kind}/{name}/resume", queue_command(QueueCommand::Resume))
        .route("/api/grains/{kind}/{name}/discard-jobs", queue_command(QueueCommand::Discard))
        .route("/api/grains/{kind}/{name}/jobs/{id}", get(jobs::show))
        .route("/api/grains/{kind}/{name}/jobs/{id}/wake", get(jobs::plan_wake).post(jobs::wake))
        .route("/api/members/{member}/drain", get(commands::plan_drain).post(commands::drain))
        .route("/api/members/{member}/host", get(commands::plan_host).post(commands::host))
        .route_layer(from_fn_with_state(Arc::new(access), guard))
        .route(livez, liveness.clone())
        .route(alive, liveness)
        .route(readyz, readiness.clone())
        .route(ready, readiness)
        .route_layer(map_response(async |it: Response| {
            ([(CACHE_CONTROL, "no-store"), (X_CONTENT_TYPE_OPTIONS, "nosniff")], it)
        }))
}

fn health(health: Result<(), Unhealthy>) -> (StatusCode, Json<Value>) {
    match health {
        Ok(()) => (StatusCode::OK, Json(json!({ "ok": true }))),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "ok": false, "reason": reason.to_string() }))),
    }
}

/// Inlines the style sheet and the scripts, so that the dashboard works under any path, with or without a trailing
/// slash.
async fn dashboard() -> impl IntoResponse {
    const STYLE: &str = include_str!("../page/style.css");
    const SCRIPT: &str = concat!(
        include_str!("../page/elements.js"),
        include_str!("../page/format.js"),
        include_str!("../page/state.js"),
        include_str!("../page/tables.js"),
        include_str!("../page/charts.js"),
        include_str!("../page/members.js"),
        include_str!("../page/kinds.js"),
        include_str!("../page/activity.js"),
        include_str!("../page/storage.js"),
        include_str!("../page/queues.js"),
        include_str!("../page/durable.js"),
        include_str!("../page/events.js"),
        include_str!("../page/overview.js"),
        include_str!("../page/calls.js"),
        include_str!("../page/job.js"),
        include_str!("../page/data.js"),
        include_str!("../page/commands.js"),
        include_str!("../page/grain.js"),
        include_str!("../page/panes.js"),
        include_str!("../page/live.js"),
    );
    let nonce = random_token();
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; img-src data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
    );
    let parts = format!(
        r#"<style nonce="{nonce}">{STYLE}</style><script type="module" nonce="{nonce}">{SCRIPT}</script></head>"#
    );
    ([(CONTENT_SECURITY_POLICY, policy)], Html(include_str!("../page/index.html").replacen("</head>", &parts, 1)))
}

async fn session(state: SharedState, Extension(user): Extension<User>, headers: HeaderMap) -> impl IntoResponse {
    let token = token(&headers).map_or_else(random_token, str::to_owned);
    let session = json!({
        "cluster": state.cluster,
        "user": user.name,
        "may_operate": user.role == Role::Operator,
        "has_data_access": user.has_data_access,
        "token": token,
    });
    ([(SET_COOKIE, format!("{TOKEN}={token}; HttpOnly; SameSite=Strict"))], Json(session))
}

async fn cluster(state: SharedState) -> Result<Json<Value>, ApiError> {
    Ok(Json(document::cluster(&state.cluster, &*state.view().await?)))
}

#[derive(Deserialize)]
struct EventParameters {
    #[serde(default)]
    fold: bool,
}

async fn events(
    state: SharedState,
    Parameters(EventParameters { fold }): Parameters<EventParameters>,
) -> Result<Json<Value>, ApiError> {
    let repeats = if fold { Repeats::Folded } else { Repeats::Separate };
    let view = state.view().await?;
    Ok(Json(json!({ "events": document::events(&view, usize::MAX, repeats) })))
}

async fn history(state: SharedState) -> Result<Json<Value>, ApiError> {
    Ok(Json(document::history(&*state.view().await?)))
}

async fn grain(state: SharedState, Path(grain): Path<(String, String)>) -> Result<Json<Value>, ApiError> {
    let context = state.context()?;
    let grain = ClusterIdentity::from(grain);
    let report = context.grain_report(&grain).await;
    let owner = match (context.owner(&grain), &report) {
        (None, Err(error)) | (_, Err(error @ ReportError::InvalidIdentity(_))) => return Err(error.clone().into()),
        (owner, _) => owner.map(|owner| owner.address.to_string()),
    };
    Ok(Json(document::grain(&grain, owner, report, &*state.view().await?)))
}
