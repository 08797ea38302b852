//! Reads the grain's name, the options and the arguments from a request.

use axum::body::{Body, Bytes};
use axum::extract::{FromRequestParts as _, Query, RawPathParams};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use futures_util::StreamExt as _;
use gristmill::GrainRef;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::failure::Failure;
use crate::method::{GrainName, Method, Parameter};
use crate::schemas::Encoding;

/// A longer `traceparent` is ignored. Version `00` has 55 bytes.
const MAX_TRACEPARENT_BYTES: usize = 256;

/// Returns the text of the grain's name. All spellings of a value, such as a UUID in upper case, have the same one.
pub(crate) async fn grain_name(request: &mut Parts, name: &GrainName) -> Result<String, Failure> {
    let invalid = |problem: String| Failure::invalid(format!("invalid name: {problem}"));
    let captures = RawPathParams::from_request_parts(request, &()).await.map_err(|it| invalid(it.body_text()))?;
    // The captures of outer routers come first.
    let texts = captures.iter().skip(captures.iter().count().saturating_sub(name.segments.len()));
    let values = name.segments.iter().zip(texts).map(|(segment, (_, text))| json(segment, text));
    let values = values.collect::<Result<Vec<_>, _>>().map_err(invalid)?.join(",");
    (name.to_text)(&if name.is_tuple { format!("[{values}]") } else { values }).map_err(invalid)
}

/// Several keys are rejected, because a layer or a proxy could have used another one.
pub(crate) fn idempotency_key(headers: &HeaderMap) -> Result<Option<&str>, Failure> {
    let mut keys = headers.get_all("idempotency-key").into_iter().map(|key| key.to_str().ok());
    match (keys.next(), keys.next()) {
        (None, _) => Ok(None),
        (Some(Some(key)), None) if !key.is_empty() => Ok(Some(key)),
        _ => Err(Failure::invalid("send at most one Idempotency-Key, with a non-empty ASCII value")),
    }
}

/// Ignores a repeated `traceparent`, because a request has only one parent.
pub(crate) fn with_trace_context(grain: GrainRef, headers: &HeaderMap) -> GrainRef {
    let mut parents = headers.get_all("traceparent").into_iter().map(|parent| parent.to_str().ok());
    match (parents.next(), parents.next()) {
        (Some(Some(parent)), None) if parent.len() <= MAX_TRACEPARENT_BYTES => {
            let states = headers.get_all("tracestate").into_iter().filter_map(|state| state.to_str().ok());
            grain.trace_context(parent, states.collect::<Vec<_>>().join(","))
        }
        _ => grain,
    }
}

pub(crate) fn query_arguments(request: &Parts, method: &Method) -> Result<Bytes, Failure> {
    let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(&request.uri).map_err(invalid_arguments)?;
    let (mut unused, mut members) = (Vec::from_iter(&method.arguments), Vec::new());
    for (name, text) in pairs {
        let argument = unused.extract_if(.., |argument| argument.name == name).next();
        let argument = argument.ok_or_else(|| invalid_arguments(format!("`{name}` is unknown or repeated")))?;
        if argument.encoding == Encoding::Literal && text == "null" {
            return Err(invalid_arguments(format!("leave `{name}` out instead of sending null")));
        }
        members.push(format!("{}:{}", Value::from(name), json(argument, &text).map_err(invalid_arguments)?));
    }
    method.endpoint.accept(format!("{{{}}}", members.join(",")).as_bytes()).map_err(invalid_arguments)
}

pub(crate) async fn body_arguments(
    request: &Parts,
    body: Body,
    method: &Method,
    limit: usize,
) -> Result<Bytes, Failure> {
    // A page of another site cannot send this content type unless CORS allows it, not even without a body.
    if !is_json(&request.headers) {
        let message = "the Content-Type must be application/json";
        return Err(Failure::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UNSUPPORTED_MEDIA_TYPE", message));
    }
    if request.uri.query().is_some_and(|query| !query.is_empty()) {
        return Err(invalid_arguments("a POST has them in its body, not in the query"));
    }
    let (mut chunks, mut json) = (body.into_data_stream(), Vec::new());
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|_| Failure::invalid("the body could not be read"))?;
        if chunk.len() > limit - json.len() {
            return Err(Failure::too_large(limit));
        }
        json.extend_from_slice(&chunk);
    }
    if json.is_empty() {
        return Err(invalid_arguments("the body must be a JSON object, which is `{}` if there are none"));
    }
    method.endpoint.accept(&json).map_err(invalid_arguments)
}

fn is_json(headers: &HeaderMap) -> bool {
    let mut types = headers.get_all(CONTENT_TYPE).into_iter().map(|it| it.to_str().ok()?.split(';').next());
    matches!((types.next(), types.next()), (Some(Some(it)), None) if it.trim().eq_ignore_ascii_case("application/json"))
}

/// Converts the text in a URL to exactly one JSON value, so that it cannot add other arguments or segments.
fn json(parameter: &Parameter, text: &str) -> Result<String, String> {
    if parameter.encoding == Encoding::Text {
        return Ok(Value::from(text).to_string());
    }
    match serde_json::from_str(text) {
        Ok(IgnoredAny) => Ok(text.to_owned()),
        Err(error) => Err(format!("`{}` is not valid JSON: {error}", parameter.name)),
    }
}

fn invalid_arguments(problem: impl std::fmt::Display) -> Failure {
    Failure::invalid(format!("invalid arguments: {problem}"))
}
