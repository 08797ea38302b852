//! Converts a gRPC request and its metadata into a grain call.

use std::mem::take;

use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{self, HeaderValue, StatusCode};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gristmill::generated::with_trace_headers;
use gristmill::{ClusterContext, GrainRef};
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::server::{Grpc, ServerStreamingService, UnaryService};
use tonic::{Code, Request, Response, Status};

use crate::codec::Encoded;
use crate::deadline::Deadline;
use crate::maps::Maps;
use crate::metadata::Mappings;
use crate::status::{Errors, complete, not_run, timed_out};
use crate::stream::{Items, forward};

pub(crate) struct Method {
    pub(crate) cluster: ClusterContext,
    pub(crate) kind: &'static str,
    pub(crate) name: &'static str,
    pub(crate) is_idempotent: bool,
    pub(crate) is_streaming: bool,
    pub(crate) mappings: Mappings,
    /// `None` if the request type contains no map.
    pub(crate) maps: Option<Maps>,
    pub(crate) message_limit: usize,
    pub(crate) errors: Errors,
}

/// A call whose message tonic is reading.
struct PendingRequest<'a> {
    method: &'a Method,
    /// An error is reported after those that tonic finds in the request.
    target: Option<Result<Target, Status>>,
    deadline: Option<Deadline>,
}

/// The grain of a call, with all options but the deadline.
struct Target {
    grain: GrainRef,
    has_key: bool,
}

impl Method {
    pub(crate) async fn serve(&self, request: axum::extract::Request) -> http::Response<Body> {
        let (mut request, body) = request.into_parts();
        let headers = &request.headers;
        // A gRPC error has the HTTP status 200, which other clients would take for success.
        if !headers.get(CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"application/grpc")) {
            return unsupported_content_type();
        }
        let deadline = match Deadline::of(headers) {
            Ok(deadline) => deadline,
            Err(status) => return status.into_http(),
        };
        let has_key = !self.is_streaming && (headers.contains_key("once") || headers.contains_key("once-bin"));

        let pending = PendingRequest { method: self, target: Some(self.target(&mut request)), deadline };
        let request = http::Request::from_parts(request, body);
        let mut grpc = Grpc::new(Encoded).max_decoding_message_size(self.message_limit);
        let response = if self.is_streaming {
            grpc.server_streaming(pending, request).left_future()
        } else {
            grpc.unary(pending, request).right_future()
        };

        let mut response = match deadline {
            Some(deadline) => timeout_at(deadline.response, response)
                .await
                .unwrap_or_else(|_| timed_out(self.is_idempotent || has_key).into_http()),
            None => response.await,
        };
        complete(response.headers_mut());
        response
    }

    fn target(&self, request: &mut Parts) -> Result<Target, Status> {
        // tonic's accessors need to own the headers.
        let metadata = MetadataMap::from_headers(take(&mut request.headers));
        let target = self.named_target(&metadata);
        request.headers = metadata.into_headers();

        let Target { grain, has_key } = target?;
        Ok(Target { grain: self.mappings.apply(request, grain)?, has_key })
    }

    /// Applies the metadata that every gateway understands.
    fn named_target(&self, metadata: &MetadataMap) -> Result<Target, Status> {
        let name =
            text(metadata, "grain", "grain-bin")?.ok_or_else(|| invalid("name the grain in the metadata `grain`"))?;
        let mut grain = self.cluster.grain((self.kind, name));
        let key = text(metadata, "once", "once-bin")?.filter(|_| !self.is_streaming);
        if let Some(key) = &key {
            grain = grain.once(key);
        }
        if self.is_idempotent {
            grain = grain.idempotent();
        }
        let grain = with_trace_headers(grain, |name| metadata.get_all(name).into_iter().map(|it| it.to_str().ok()));
        Ok(Target { grain, has_key: key.is_some() })
    }
}

impl UnaryService<Bytes> for PendingRequest<'_> {
    type Response = Bytes;
    type Future = BoxFuture<'static, Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let target = self.take_target();
        let message = request.into_inner();
        let has_key = target.as_ref().is_ok_and(|target| target.has_key);
        let message = match &self.method.maps {
            // The grain compares calls with an idempotency key byte by byte.
            Some(maps) if has_key => maps.sort(message),
            _ => message,
        };
        let Method { name, is_idempotent, errors, .. } = *self.method;
        Box::pin(async move {
            let grain = target?.grain;
            let may_run_again = is_idempotent || has_key;
            let reply =
                grain.request_encoded(name, message).await.map_err(|error| errors.failed(&error, may_run_again))?;
            Ok(Response::new(reply.data()))
        })
    }
}

impl ServerStreamingService<Bytes> for PendingRequest<'_> {
    type Response = Bytes;
    type ResponseStream = Items;
    type Future = BoxFuture<'static, Result<Response<Items>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let target = self.take_target();
        let message = request.into_inner();
        let deadline = self.deadline;
        let Method { name, is_idempotent, errors, .. } = *self.method;
        Box::pin(async move {
            let grain = target?.grain;
            let items =
                grain.stream_encoded(name, message).await.map_err(|error| errors.failed(&error, is_idempotent))?;
            Ok(Response::new(forward(items, deadline, errors, is_idempotent)))
        })
    }
}

impl PendingRequest<'_> {
    /// Adds the time that is left now that the message has arrived.
    fn take_target(&mut self) -> Result<Target, Status> {
        let target = self.target.take().ok_or_else(|| not_run(Code::Internal, "the request was already handled"))??;
        let Some(deadline) = self.deadline else { return Ok(target) };
        let left = deadline.call.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(not_run(Code::DeadlineExceeded, "the deadline passed before the request had arrived"));
        }
        Ok(Target { grain: target.grain.deadline(left), ..target })
    }
}

fn unsupported_content_type() -> http::Response<Body> {
    let mut response = not_run(Code::Internal, "the content-type must be application/grpc").into_http();
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    response.headers_mut().insert(ACCEPT, HeaderValue::from_static("application/grpc"));
    response
}

/// Reads a text value. gRPC text metadata is ASCII only, so UTF-8 is sent as binary metadata. Multiple values are
/// rejected, because an authorization layer could have checked a different one.
fn text(metadata: &MetadataMap, plain: &'static str, binary: &'static str) -> Result<Option<String>, Status> {
    let plains = metadata.get_all(plain).into_iter().map(|value| Some(value.to_str().ok()?.to_owned()));
    let binaries =
        metadata.get_all_bin(binary).into_iter().map(|value| String::from_utf8(value.to_bytes().ok()?.into()).ok());
    let mut values = plains.chain(binaries);
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(Some(text)), None) if !text.is_empty() => Ok(Some(text)),
        _ => Err(invalid(&format!("send exactly one non-empty value: ASCII in `{plain}`, or UTF-8 in `{binary}`"))),
    }
}

fn invalid(why: &str) -> Status {
    not_run(Code::InvalidArgument, why)
}
