//! The HTTP API, the page, and the separation of tenants.

use axum::http::{header::COOKIE, request::Parts};
use axum::{Json, Router, response::Html, routing::get};
use gristmill::calls::MetadataKey;
use gristmill::hosting::IncomingCall;
use gristmill::{ClusterContext, GrainError};
use gristmill_http::{Api, MountError};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::grains::{Chat, Tenant};

/// The caller's tenant. Calls and jobs inherit it, so no method needs it as an argument. Each tenant has its own
/// idempotency keys; with several users in a tenant, scope them to the user too.
const TENANT: MetadataKey<String> = MetadataKey::new("tenant").idempotency_scope();

/// The only access check: a tenant may call its own grains.
pub(crate) fn own_tenant(call: &IncomingCall<'_>) -> Result<(), GrainError> {
    let owner = call.name::<Chat>().map(|(tenant, _)| tenant).or_else(|| call.name::<Tenant>());
    match (call.metadata(TENANT), owner) {
        (Some(caller), Some(owner)) if caller == owner => Ok(()),
        _ => Err(GrainError::permission_denied("you are not signed in to this tenant")),
    }
}

/// **Replace this with your authentication.** It trusts a cookie that the page sets. Use a cookie for your session too,
/// because an `EventSource` cannot send other headers.
fn signed_in_tenant(request: &Parts) -> Option<String> {
    let headers = request.headers.get_all(COOKIE).iter().filter_map(|header| header.to_str().ok());
    headers.flat_map(|header| header.split("; ")).find_map(|cookie| cookie.strip_prefix("tenant=")).map(String::from)
}

pub(crate) fn routes(context: &ClusterContext, stop: CancellationToken) -> Result<Router, MountError> {
    let api = Api::new()
        .grain::<Chat>(["ask", "stop", "decide", "watch", "history"])?
        .grain::<Tenant>(["chats", "watch"])?
        .metadata(TENANT, signed_in_tenant)
        .body_limit(16 * 1024)
        .end_streams_on(stop.cancelled_owned());
    let mut document = api.openapi("Assistant", "1.0");
    if let Some(fields) = document.as_object_mut() {
        fields.insert("servers".into(), json!([{ "url": "/api" }]));
    }
    Ok(Router::new()
        .route("/", get(Html(include_str!("page.html"))))
        .route("/page.css", get(([("content-type", "text/css")], include_str!("page.css"))))
        .route("/page.js", get(([("content-type", "text/javascript")], include_str!("page.js"))))
        .route("/api/openapi.json", get(Json(document)))
        .nest("/api", api.router(context)))
}
