//! Answers a request by calling the grain.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{self, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, post};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use gristmill::generated::{reopens_without_creating, without_creating};
use gristmill::{ClusterContext, GrainRef};

use crate::events::{self, Shutdown};
use crate::failure::Failure;
use crate::method::Method;
use crate::problem::ErrorFormat;
use crate::request;

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) body_limit: usize,
    pub(crate) challenge: HeaderValue,
    pub(crate) metadata: Vec<Arc<SetMetadata>>,
    pub(crate) shutdown: Option<Shutdown>,
}

type SetMetadata = dyn Fn(&Parts, GrainRef) -> GrainRef + Send + Sync;

struct Route {
    method: Arc<Method>,
    settings: Settings,
    cluster: ClusterContext,
}

pub(crate) fn handlers<S>(method: &Arc<Method>, settings: &Settings, cluster: &ClusterContext) -> MethodRouter<S>
where
    S: Clone + Send + Sync + 'static,
{
    let route = Arc::new(Route { method: Arc::clone(method), settings: settings.clone(), cluster: cluster.clone() });
    let handler = move |request| route.respond(request);
    let mut handlers = post(handler.clone());
    if !method.is_change() {
        handlers = handlers.get(handler.clone());
    }
    // axum adds the header `Allow` to the response of a fallback.
    handlers.fallback(handler)
}

impl Route {
    #[inline(never)]
    fn respond(self: Arc<Self>, request: Request) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            let format = ErrorFormat::requested(request.headers());
            let not_allowed = |advice| Failure::new(StatusCode::METHOD_NOT_ALLOWED, "METHOD_NOT_ALLOWED", advice);
            let response = match *request.method() {
                http::Method::POST => self.serve(request).await,
                _ if self.method.is_change() => Err(not_allowed("use POST")),
                http::Method::GET | http::Method::HEAD => self.serve(request).await,
                _ => Err(not_allowed("use GET or POST")),
            };
            let response = response.unwrap_or_else(|failure| failure.into_response(format, &self.settings.challenge));
            // A result may depend on the caller's rights, which a cache does not know.
            ([(CACHE_CONTROL, "no-store")], response).into_response()
        })
    }

    async fn serve(&self, request: Request) -> Result<Response, Failure> {
        let method = &self.method;
        let (mut request, body) = request.into_parts();
        let is_post = request.method == http::Method::POST;
        let grain = self.grain(&mut request).await?;
        let arguments = if is_post {
            request::body_arguments(&request, body, method, self.settings.body_limit).await?
        } else {
            request::query_arguments(&request, body, method, self.settings.body_limit).await?
        };

        if !method.is_stream() {
            let reply = method.endpoint.request(&grain, &method.name, arguments, &method.write_only).await;
            let reply = reply.map_err(|error| Failure::of_call(&error, method))?;
            return Ok(([(CONTENT_TYPE, "application/json")], reply.data()).into_response());
        }

        if !is_post && events::has_ended(&request.headers) {
            return Ok(StatusCode::NO_CONTENT.into_response());
        }
        let was_stored = events::was_stored(&request.headers);
        let grain = if was_stored { without_creating(grain) } else { grain };
        match grain.stream_encoded(&method.name, arguments).await.map_err(|error| Failure::of_call(&error, method)) {
            Ok(items) => {
                let was_stored = was_stored || reopens_without_creating(&items);
                let method = Arc::clone(method);
                let items = items.map(move |item| item.map_err(|error| Failure::of_call(&error, &method)));
                Ok(events::response(items.boxed(), self.settings.shutdown.clone(), was_stored))
            }
            // An `EventSource` never reconnects after another status than 200.
            Err(failure) if !is_post && failure.is_transient() => {
                Ok(events::response(futures_util::stream::iter([Err(failure)]).boxed(), None, was_stored))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Returns the grain with the options of the call.
    async fn grain(&self, request: &mut Parts) -> Result<GrainRef, Failure> {
        let name = request::grain_name(request, &self.method.grain_name).await?;
        let mut grain = request::with_trace_context(self.cluster.grain((self.method.kind, name)), &request.headers);
        if !self.method.is_change() {
            grain = grain.idempotent();
        } else if let Some(key) = request::idempotency_key(&request.headers)? {
            grain = grain.once(key);
        }
        Ok(self.settings.metadata.iter().fold(grain, |grain, set| set(request, grain)))
    }
}
