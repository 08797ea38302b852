//! From the metadata of a gRPC request to a call of a grain.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gristmill::{ClusterContext, GrainRef};
use tonic::metadata::MetadataMap;
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};

use crate::maps::Maps;
use crate::status::{failed, invalid};

/// A call ends a tenth before the client's deadline, but at most this much, so that the client learns how it has ended.
const MARGIN: Duration = Duration::from_millis(250);

pub(crate) struct Method {
    pub(crate) cluster: ClusterContext,
    pub(crate) kind: &'static str,
    pub(crate) name: &'static str,
    pub(crate) is_idempotent: bool,
    /// None if the request has no map.
    pub(crate) maps: Option<Maps>,
}

impl UnaryService<Bytes> for &Method {
    type Response = Bytes;
    type Future = BoxFuture<'static, Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let (grain, method, message) = (self.grain(request.metadata()), self.name, request.into_inner());
        let has_key = matches!(grain, Ok((_, true)));
        let message = match &self.maps {
            // The grain compares calls with a key by their bytes.
            Some(maps) if has_key => maps.sort(message),
            _ => message,
        };
        let is_idempotent = self.is_idempotent;
        Box::pin(async move {
            let (grain, may_run_again) = (grain?.0, is_idempotent || has_key);
            let reply = grain.request_encoded(method, message).await.map_err(|error| failed(&error, may_run_again))?;
            Ok(Response::new(reply.data()))
        })
    }
}

impl Method {
    /// The grain with the options of the call, and whether the call has an idempotency key.
    fn grain(&self, metadata: &MetadataMap) -> Result<(GrainRef, bool), Status> {
        let name =
            text(metadata, "grain", "grain-bin")?.ok_or_else(|| invalid("name the grain in the metadata `grain`"))?;
        let (mut grain, key) = (self.cluster.grain((self.kind, name)), text(metadata, "once", "once-bin")?);
        let header = |name| metadata.get(name)?.to_str().ok();
        if let Some(key) = &key {
            grain = grain.once(key);
        }
        if self.is_idempotent {
            grain = grain.idempotent();
        }
        if let Some(timeout) = header("grpc-timeout").and_then(timeout) {
            grain = grain.deadline(timeout - MARGIN.min(timeout / 10));
        }
        if let Some(traceparent) = header("traceparent").filter(|it| it.len() <= 256) {
            grain = grain.traceparent(traceparent);
        }
        Ok((grain, key.is_some()))
    }
}

/// gRPC takes only ASCII as text, so UTF-8 comes as binary metadata. Two values are refused: a layer that checks who
/// may call which grain could have looked at the other one.
fn text(metadata: &MetadataMap, plain: &'static str, binary: &'static str) -> Result<Option<String>, Status> {
    let plains = metadata.get_all(plain).into_iter().map(|value| Some(value.to_str().ok()?.to_owned()));
    let binaries =
        metadata.get_all_bin(binary).into_iter().map(|value| String::from_utf8(value.to_bytes().ok()?.into()).ok());
    let mut values = plains.chain(binaries);
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(Some(text)), None) if !text.is_empty() => Ok(Some(text)),
        _ => Err(invalid(&format!("send one value that is not empty: ASCII in `{plain}`, or UTF-8 in `{binary}`"))),
    }
}

/// A number and a unit, such as `250m`.
fn timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_hours(1),
        "M" => Duration::from_mins(1),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}
