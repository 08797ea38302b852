//! Serves the methods of struct grains over HTTP: an axum router with JSON, idempotency keys and server-sent events,
//! and its OpenAPI document.
//!
//! ```
//! use gristmill_http::Api;
//!
//! #[derive(Default, Clone, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
//! pub struct Account {
//!     cents: u64,
//! }
//!
//! #[gristmill::grain(contract)]
//! impl Account {
//!     pub fn deposit(&mut self, cents: u64) {
//!         self.cents += cents;
//!     }
//! }
//!
//! /// Serves `POST /api/account/{name}/deposit`.
//! fn app(context: &gristmill::ClusterContext) -> Result<axum::Router, gristmill_http::MountError> {
//!     let api = Api::new().grain::<Account>(["deposit"])?;
//!     Ok(axum::Router::new().nest("/api", api.router(context)))
//! }
//! # fn main() {}
//! ```
//!
//! The router does not authenticate: without a layer of your own, anyone who can reach it can call the mounted methods
//! of every grain. See `docs/guide/http.md` in the repository for the requests, errors and events.

mod events;
mod failure;
mod limits;
mod member;
mod method;
mod openapi;
mod problem;
mod request;
mod route;
mod schemas;
mod validation;
mod write_only;

use std::fmt;
use std::sync::Arc;

use axum::Router;
use axum::http::HeaderValue;
use axum::http::request::Parts;
use futures_util::FutureExt as _;
use futures_util::future::select;
use gristmill::ClusterContext;
use gristmill::calls::{MetadataKey, MetadataValue};
use gristmill::generated::contract::Contract;
use gristmill::hosting::GrainState;

pub use crate::method::MountError;
use crate::method::{GrainType, Method};
use crate::route::Settings;
use crate::schemas::Schemas;

/// The methods that are served over HTTP. Nothing is served unless [`grain`](Self::grain) mounts it.
#[must_use = "an API does nothing until its router is served"]
pub struct Api {
    methods: Vec<Arc<Method>>,
    schemas: Schemas,
    settings: Settings,
}

impl Api {
    /// Creates an API without methods.
    pub fn new() -> Self {
        let challenge = HeaderValue::from_static(r#"Bearer realm="api""#);
        let settings = Settings { body_limit: 1 << 20, challenge, metadata: Vec::new(), shutdown: None };
        Self { methods: Vec::new(), schemas: Schemas::new(), settings }
    }

    /// Mounts these methods of a grain with `#[grain(contract)]`, each at `/{kind}/{name}/{method}`. A method with
    /// `#[call(name = "…")]` has that name.
    ///
    /// # Errors
    /// See [`MountError`].
    pub fn grain<G: GrainState + Contract>(
        mut self,
        methods: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Self, MountError> {
        for name in methods {
            self.mount(GrainType::of::<G>(), name.as_ref())?;
        }
        Ok(self)
    }

    /// Sets the metadata `key` of each call for which `value` returns `Some`. No other metadata is taken from a
    /// request.
    ///
    /// The function sees the extensions that your authentication layer has inserted. A header is chosen by the client,
    /// so use it for rights only if a proxy of yours sets it. Declare the key that identifies the caller with
    /// [`MetadataKey::idempotency_scope`].
    pub fn metadata<T: MetadataValue + 'static>(
        mut self,
        key: MetadataKey<T>,
        value: impl Fn(&Parts) -> Option<T> + Send + Sync + 'static,
    ) -> Self {
        self.settings.metadata.push(Arc::new(move |request, grain| match value(request) {
            Some(value) => grain.with(key, value),
            None => grain,
        }));
        self
    }

    /// Sets the maximum size of a request's body in bytes. Default 1 MiB. A larger one gets the status 413. axum's
    /// `DefaultBodyLimit` has no effect on these routes.
    pub const fn body_limit(mut self, bytes: usize) -> Self {
        self.settings.body_limit = bytes;
        self
    }

    /// Sets the header `WWW-Authenticate` of the status 401, which an interceptor causes with the code
    /// `UNAUTHENTICATED`. Default `Bearer realm="api"`.
    #[doc(alias = "WWW-Authenticate")]
    pub fn challenge(mut self, challenge: HeaderValue) -> Self {
        self.settings.challenge = challenge;
        self
    }

    /// Ends all streams when `signal` completes, with an event after which browsers reconnect. Of several signals, the
    /// first to complete ends them.
    ///
    /// Pass the signal that you pass to axum's `with_graceful_shutdown`, which waits for every open response. Without
    /// it, a stream lasts until it is complete, its reader leaves, its grain moves or this node stops.
    #[doc(alias = "shutdown")]
    pub fn end_streams_on(mut self, signal: impl Future<Output = ()> + Send + 'static) -> Self {
        let mut signal = signal.boxed();
        if let Some(earlier) = self.settings.shutdown.take() {
            signal = select(earlier, signal).map(drop).boxed();
        }
        self.settings.shutdown = Some(signal.shared());
        self
    }

    /// Returns the routes, which call the grains through a member or a client. The router has no fallback.
    pub fn router<S: Clone + Send + Sync + 'static>(&self, cluster: &ClusterContext) -> Router<S> {
        self.methods.iter().fold(Router::new(), |router, method| {
            router.route(&method.path(), route::handlers(method, &self.settings, cluster))
        })
    }

    /// Returns the OpenAPI 3.1 document of the routes, with the title and the version of your API. The descriptions are
    /// the doc comments of the mounted methods and of their types.
    ///
    /// Add what only you know, such as `servers` if the router is nested, and `security`.
    #[must_use]
    pub fn openapi(&self, title: &str, version: &str) -> serde_json::Value {
        openapi::document(title, version, &self.methods, &self.schemas)
    }

    fn mount(&mut self, grain: GrainType, name: &str) -> Result<(), MountError> {
        let method = Method::mount(grain, name, &mut self.schemas)?;
        if self.methods.iter().any(|other| other.kind == method.kind && other.name == method.name) {
            return Err(MountError::Duplicate { kind: method.kind, method: method.name });
        }
        self.methods.push(Arc::new(method));
        Ok(())
    }
}

impl Default for Api {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let paths: Vec<_> = self.methods.iter().map(|method| method.path()).collect();
        f.debug_struct("Api").field("paths", &paths).finish_non_exhaustive()
    }
}
