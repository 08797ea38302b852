//! Derives the metadata of a grain call from a gRPC request.

use std::fmt;
use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName};
use gristmill::GrainRef;
use gristmill::calls::{MetadataKey, MetadataValue};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use crate::status::not_run;

/// The metadata that a gateway sets on each call.
#[derive(Clone, Default)]
pub(crate) struct Mappings(Vec<(&'static str, Arc<Mapping>)>);

type Mapping = dyn Fn(&Parts, GrainRef) -> Result<GrainRef, Status> + Send + Sync;

impl Mappings {
    pub(crate) fn add<T: MetadataValue + 'static>(
        &mut self,
        key: MetadataKey<T>,
        value: impl Fn(&Parts) -> Option<T> + Send + Sync + 'static,
    ) {
        let mapping = move |request: &Parts, grain: GrainRef| match value(request) {
            Some(value) => Ok(grain.with(key, value)),
            None => Ok(grain),
        };
        self.0.push((key.name(), Arc::new(mapping)));
    }

    pub(crate) fn add_header<T: MetadataValue + 'static>(&mut self, key: MetadataKey<T>, name: HeaderName) {
        let mapping = move |request: &Parts, grain: GrainRef| {
            let Some(text) = header(request, &name)? else { return Ok(grain) };
            let value = T::__from_text(&text).ok_or_else(|| invalid(&name, "is not a valid value of its type"))?;
            // The typed key sets the idempotency scope. The client's own text then replaces the value, because
            // encoding need not undo decoding.
            Ok(grain.with(key, value).with(MetadataKey::new(key.name()), text))
        };
        self.0.push((key.name(), Arc::new(mapping)));
    }

    pub(crate) fn apply(&self, request: &Parts, grain: GrainRef) -> Result<GrainRef, Status> {
        self.0.iter().try_fold(grain, |grain, (_, mapping)| mapping(request, grain))
    }
}

impl fmt::Debug for Mappings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

/// Reads the value of a header. Several values are rejected, because a proxy could have checked a different one.
fn header(request: &Parts, name: &HeaderName) -> Result<Option<String>, Status> {
    let mut values = request.headers.get_all(name).into_iter();
    let value = match (values.next(), values.next()) {
        (None, _) => return Ok(None),
        (Some(value), None) => value,
        _ => return Err(invalid(name, "is repeated: send one value")),
    };
    let text = if name.as_str().ends_with("-bin") {
        // Only a `MetadataMap` decodes Base64 as gRPC specifies it.
        let binary = MetadataMap::from_headers(HeaderMap::from_iter([(name.clone(), value.clone())]));
        let bytes = binary.get_bin(name.as_str()).and_then(|value| value.to_bytes().ok());
        bytes.and_then(|bytes| String::from_utf8(bytes.into()).ok()).ok_or_else(|| invalid(name, "must be UTF-8"))?
    } else {
        value.to_str().map_err(|_| invalid(name, "must be ASCII"))?.to_owned()
    };
    Ok(Some(text))
}

fn invalid(name: &HeaderName, problem: &str) -> Status {
    not_run(Code::InvalidArgument, &format!("the metadata `{name}` {problem}"))
}
