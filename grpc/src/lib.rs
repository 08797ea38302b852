//! Serves the services of your `.proto` files over gRPC, so that programs in any language can call grains.
//!
//! ```no_run
//! use gristmill_grpc::{Gateway, tonic::transport::Server};
//!
//! # use gristmill::{ClusterContext, ProtoService};
//! # async fn serve<AccountClient: ProtoService>(context: ClusterContext) -> Result<(), Box<dyn std::error::Error>> {
//! let routes = Gateway::new(&context).service::<AccountClient>().routes()?;
//! Server::builder().add_routes(routes).serve("127.0.0.1:50051".parse()?).await?;
//! # Ok(())
//! # }
//! ```
//!
//! A client names the grain in the metadata `grain`, and may give the call a [key](gristmill::GrainRef::once) in
//! `once`. An error has the trailers `grain-ran` and `safe-to-repeat`. The server is tonic's, with its TLS and its
//! layers; without them, whoever reaches the port may call each grain of these services. `docs/guide/grpc.md` in the
//! repository has the details.

mod call;
mod codec;
mod deadline;
mod health;
mod maps;
mod status;

use std::sync::Arc;

use axum::extract::Request;
use axum::routing::post;
use gristmill::{ClusterContext, ProtoService};
pub use tonic;
use tonic::service::Routes;
use tonic_health::pb::health_server::{self, HealthServer};
use tonic_reflection::server::Builder;

use crate::call::Method;
use crate::health::Health;
use crate::maps::Schema;

/// Passes gRPC calls on to grains, from a member or a client. It does not decode the messages.
///
/// Clients may encode a `map` in any order. In a call with a key the gateway sorts the entries, so that an equal
/// message is recognized as a duplicate.
#[derive(Debug)]
#[must_use = "it does nothing until a server has its routes"]
pub struct Gateway {
    cluster: ClusterContext,
    services: Vec<Service>,
    message_limit: usize,
}

#[derive(Debug)]
struct Service {
    name: &'static str,
    kind: &'static str,
    methods: &'static [(&'static str, &'static str, bool)],
    descriptors: &'static [u8],
}

/// Why services cannot be served.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GatewayError {
    /// Calls of one would reach the grains of the other, or it is the same service twice.
    #[error("{0} and {1} have the same name or kind: add each service once, and give each its own kind in build.rs")]
    Ambiguous(&'static str, &'static str),
    /// It is gRPC's own service for health or reflection.
    #[error("{0} is served by the gateway itself: leave it out")]
    Reserved(&'static str),
    /// They were not written by `gristmill-build`.
    #[error("the descriptors of a service are malformed: {0}")]
    Descriptors(String),
}

impl Gateway {
    /// Without any service yet.
    pub fn new(cluster: &ClusterContext) -> Self {
        Self { cluster: cluster.clone(), services: Vec::new(), message_limit: 4 << 20 }
    }

    /// Serves each method of the service with this client. Methods that stream answer `UNIMPLEMENTED`.
    pub fn service<C: ProtoService>(mut self) -> Self {
        self.services.push(Service {
            name: C::SERVICE,
            kind: C::KIND,
            methods: C::METHODS,
            descriptors: C::DESCRIPTORS,
        });
        self
    }

    /// The bytes of a request, at most. Default 4 MiB, as everywhere in gRPC. A larger one is `RESOURCE_EXHAUSTED`.
    pub const fn message_limit(mut self, bytes: usize) -> Self {
        self.message_limit = bytes;
        self
    }

    /// The services, with gRPC's health service and both versions of its reflection.
    ///
    /// # Errors
    /// See [`GatewayError`].
    pub fn routes(self) -> Result<Routes, GatewayError> {
        self.check()?;
        let malformed = |error: tonic_reflection::server::Error| GatewayError::Descriptors(error.to_string());
        let kinds = self.services.iter().map(|service| (service.name, service.kind)).collect();
        let mut router = Routes::new(HealthServer::new(Health { cluster: self.cluster.clone(), kinds }))
            .add_service(self.reflection().build_v1().map_err(malformed)?)
            .add_service(self.reflection().build_v1alpha().map_err(malformed)?)
            .into_axum_router();
        for Service { name: service, kind, methods, descriptors } in self.services {
            let schema = Schema::decode(descriptors).map_err(|error| GatewayError::Descriptors(error.to_string()))?;
            for &(path, name, is_idempotent) in methods {
                let maps = schema.maps_of_request(service, path);
                let (cluster, message_limit) = (self.cluster.clone(), self.message_limit);
                let method = Arc::new(Method { cluster, kind, name, is_idempotent, maps, message_limit });
                let handler = move |request: Request| async move { method.serve(request).await };
                router = router.route(&format!("/{service}/{path}"), post(handler));
            }
        }
        Ok(router.into())
    }

    fn check(&self) -> Result<(), GatewayError> {
        for (before, Service { name, kind, .. }) in self.services.iter().enumerate() {
            if let Some(other) = self.services.iter().take(before).find(|it| it.name == *name || it.kind == *kind) {
                return Err(GatewayError::Ambiguous(other.name, name));
            }
            if *name == health_server::SERVICE_NAME || name.starts_with("grpc.reflection.") {
                return Err(GatewayError::Reserved(name));
            }
        }
        Ok(())
    }

    /// Lists only what is served, though the files may have more.
    fn reflection(&self) -> Builder<'static> {
        let own = self.services.iter().map(|service| (service.name, service.descriptors));
        let all = own.chain([(health_server::SERVICE_NAME, tonic_health::pb::FILE_DESCRIPTOR_SET)]);
        all.fold(Builder::configure(), |it, (name, files)| {
            it.register_encoded_file_descriptor_set(files).with_service_name(name)
        })
    }
}
