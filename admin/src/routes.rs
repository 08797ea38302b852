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
use serde_json::{Value, json};

use crate::access::{Access, Role, TOKEN, User, guard, random_token, token};
use crate::refusal::Refusal;
use crate::served::{Served, State};
use crate::{document, metrics, orders};

pub(crate) fn all(access: Access) -> Router<Arc<Served>> {
    Router::new()
        .route("/", get(page))
        .route("/metrics", get(metrics::scrape))
        .route("/api/session", get(session))
        .route("/api/cluster", get(cluster))
        .route("/api/events", get(events))
        .route("/api/history", get(history))
        .route("/api/grains/{kind}/{name}", get(grain))
        .route("/api/grains/{kind}/{name}/end", get(orders::plan_end).post(orders::end))
        .route("/api/members/{member}/drain", get(orders::plan_drain).post(orders::drain))
        .route("/api/members/{member}/host", get(orders::plan_host).post(orders::host))
        .route_layer(from_fn_with_state(Arc::new(access), guard))
        .route("/livez", get(async |served: State| health(served.health.alive())))
        .route("/readyz", get(async |served: State| health(served.health.ready())))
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

/// In one piece, so that it works under any path, with or without a slash at its end.
async fn page() -> impl IntoResponse {
    const STYLE: &str = include_str!("../page/style.css");
    const SCRIPT: &str = concat!(
        include_str!("../page/elements.js"),
        include_str!("../page/overview.js"),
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

async fn session(served: State, Extension(user): Extension<User>, headers: HeaderMap) -> impl IntoResponse {
    let token = token(&headers).map_or_else(random_token, str::to_owned);
    let session = json!({ "cluster": served.cluster, "user": user.name, "may_operate": user.role == Role::Operator, "token": token });
    ([(SET_COOKIE, format!("{TOKEN}={token}; HttpOnly; SameSite=Strict"))], Json(session))
}

async fn cluster(served: State) -> Result<Json<Value>, Refusal> {
    Ok(Json(document::cluster(&served.cluster, &*served.survey().await?)))
}

async fn events(served: State) -> Result<Json<Value>, Refusal> {
    Ok(Json(json!({ "events": document::events(&*served.survey().await?, usize::MAX) })))
}

async fn history(served: State) -> Result<Json<Value>, Refusal> {
    Ok(Json(document::history(&*served.survey().await?)))
}

async fn grain(served: State, Path(grain): Path<(String, String)>) -> Result<Json<Value>, Refusal> {
    let (context, grain) = (served.context()?, ClusterIdentity::from(grain));
    let report = context.grain_report(&grain).await;
    let owner = match (context.owner(&grain), &report) {
        (None, Err(error)) | (_, Err(error @ ReportError::InvalidIdentity(_))) => return Err(error.clone().into()),
        (owner, _) => owner.map(|owner| owner.address.to_string()),
    };
    Ok(Json(document::grain(&grain, owner, report, &*served.survey().await?)))
}
