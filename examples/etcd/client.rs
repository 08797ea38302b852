//! The calls of etcd's v3 gRPC API that the provider needs.
//!
//! The messages are declared by hand, with the field numbers of etcd's `rpc.proto`, because the `etcd-client` crate
//! needs `protoc` to build.

use std::error::Error;
use std::time::Duration;

use gristmill::discovery::ProviderError;
use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

/// Short enough for three requests at the start of a provider, and one at its shutdown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Pings detect a dead connection under an idle watch. etcd rejects pings that are less than 5 s apart.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// Connects on first use, and again after the connection is lost.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    channel: Channel,
    url: String,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaseId(i64);

/// Notifies of changes to the keys with a prefix.
pub(crate) struct Watch<'a> {
    client: &'a Client,
    responses: Streaming<WatchResponse>,
}

impl Client {
    pub(crate) fn new(endpoint: Endpoint) -> Self {
        let url = endpoint.uri().to_string();
        let endpoint = endpoint.connect_timeout(REQUEST_TIMEOUT).http2_keep_alive_interval(PING_INTERVAL);
        Self { channel: endpoint.connect_lazy(), url }
    }

    /// Writes a key with a new lease. etcd deletes the key if the lease is not renewed within `ttl`.
    pub(crate) async fn put(&self, key: &str, value: &str, ttl: Duration) -> Result<LeaseId, ProviderError> {
        let request = LeaseGrantRequest { ttl: ttl.as_secs().try_into().unwrap_or(i64::MAX) };
        let LeaseResponse { id, .. } = self.call("/etcdserverpb.Lease/LeaseGrant", request).await?;
        let () =
            self.call("/etcdserverpb.KV/Put", PutRequest { key: key.into(), value: value.into(), lease: id }).await?;
        Ok(LeaseId(id))
    }

    /// Renews a lease. Returns false if it has expired.
    pub(crate) async fn keep_alive(&self, LeaseId(id): LeaseId) -> Result<bool, ProviderError> {
        let request = LeaseKeepAliveRequest { id };
        let LeaseResponse { ttl, .. } = self.call("/etcdserverpb.Lease/LeaseKeepAlive", request).await?;
        Ok(ttl > 0)
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<(), ProviderError> {
        self.call("/etcdserverpb.KV/DeleteRange", KeyRange { key: key.into(), range_end: Vec::new() }).await
    }

    /// The values of the keys with a prefix, ordered by the revision at which each key was created.
    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<String>, ProviderError> {
        let RangeResponse { mut kvs } = self.call("/etcdserverpb.KV/Range", KeyRange::prefix(prefix)).await?;
        kvs.sort_by_key(|entry| entry.create_revision);
        Ok(kvs.into_iter().filter_map(|entry| String::from_utf8(entry.value).ok()).collect())
    }

    /// Watches a prefix from the current revision.
    pub(crate) async fn watch(&self, prefix: &str) -> Result<Watch<'_>, ProviderError> {
        let request = WatchRequest { create_request: Some(KeyRange::prefix(prefix)) };
        Ok(Watch { client: self, responses: self.with_timeout(WATCH, self.open(WATCH, request)).await? })
    }

    /// Sends one request and returns the first response.
    pub(crate) async fn call<R: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: impl Message + 'static,
    ) -> Result<R, ProviderError> {
        let response =
            async { self.open(method, request).await?.message().await?.ok_or(Status::unknown("no response")) };
        self.with_timeout(method, response).await
    }

    async fn open<R: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: impl Message + 'static,
    ) -> Result<Streaming<R>, Status> {
        let mut grpc = Grpc::new(self.channel.clone());
        let mut request = Request::new(request);
        // Without this, a watch on an etcd member that has lost its quorum would stay open and silent.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        Ok(grpc.server_streaming(request, PathAndQuery::from_static(method), ProstCodec::default()).await?.into_inner())
    }

    async fn with_timeout<T>(
        &self,
        method: &str,
        response: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, ProviderError> {
        let late = |_| Err(Status::deadline_exceeded(format!("no response within {REQUEST_TIMEOUT:?}")));
        let response = tokio::time::timeout(REQUEST_TIMEOUT, response).await.unwrap_or_else(late);
        response.map_err(|status| self.error(method, &status))
    }

    fn error(&self, method: &str, status: &Status) -> ProviderError {
        // The innermost error has the reason, such as "Connection refused".
        let cause = std::iter::successors(status.source(), |&error| error.source()).last();
        let reason = cause.map_or_else(|| status.message().into(), ToString::to_string);
        let method = method.rsplit('/').next().unwrap_or(method);
        ProviderError::Backend(format!("etcd at {}: {method}: {reason}", self.url))
    }
}

impl Watch<'_> {
    /// Completes once when the watch is established, and then after each change. An error ends the watch.
    pub(crate) async fn changed(&mut self) -> Result<(), ProviderError> {
        let status = match self.responses.message().await {
            Ok(Some(WatchResponse { canceled: false })) => return Ok(()),
            // etcd cancels a watch that has fallen behind a compaction.
            Ok(_) => Status::cancelled("the server ended the watch"),
            Err(status) => status,
        };
        Err(self.client.error(WATCH, &status))
    }
}

const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// The first fields of `RangeRequest`, `DeleteRangeRequest` and `WatchCreateRequest`.
#[derive(Message)]
struct KeyRange {
    #[prost(bytes, tag = 1)]
    key: Vec<u8>,
    #[prost(bytes, tag = 2)]
    range_end: Vec<u8>,
}

impl KeyRange {
    fn prefix(prefix: &str) -> Self {
        // UTF-8 never contains the byte 0xff.
        Self { key: prefix.into(), range_end: [prefix.as_bytes(), &[0xff]].concat() }
    }
}

#[derive(Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = 2)]
    kvs: Vec<KeyValue>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(int64, tag = 2)]
    create_revision: i64,
    #[prost(bytes, tag = 5)]
    value: Vec<u8>,
}

#[derive(Message)]
struct PutRequest {
    #[prost(bytes, tag = 1)]
    key: Vec<u8>,
    #[prost(bytes, tag = 2)]
    value: Vec<u8>,
    #[prost(int64, tag = 3)]
    lease: i64,
}

#[derive(Message)]
struct LeaseGrantRequest {
    #[prost(int64, tag = 1)]
    ttl: i64,
}

#[derive(Message)]
struct LeaseKeepAliveRequest {
    #[prost(int64, tag = 1)]
    id: i64,
}

/// `LeaseGrantResponse` and `LeaseKeepAliveResponse`.
#[derive(Message)]
struct LeaseResponse {
    #[prost(int64, tag = 2)]
    id: i64,
    #[prost(int64, tag = 3)]
    ttl: i64,
}

#[derive(Message)]
struct WatchRequest {
    #[prost(message, optional, tag = 1)]
    create_request: Option<KeyRange>,
}

#[derive(Message)]
struct WatchResponse {
    #[prost(bool, tag = 4)]
    canceled: bool,
}
