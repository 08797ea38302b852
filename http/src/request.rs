//! Reads the grain's name, the options and the arguments from a request.
//!
//! Input is rejected instead of ignored or repaired: an unknown query parameter, a name or query that is not UTF-8, and
//! an argument that a GET has only in its body. A request that passes reaches the grain with the client's own JSON.

use axum::body::{Body, Bytes};
use axum::extract::{FromRequestParts as _, Query, RawPathParams};
use axum::http::HeaderMap;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::request::Parts;
use futures_util::StreamExt as _;
use gristmill::GrainRef;
use gristmill::generated::with_trace_headers;
use percent_encoding::percent_decode_str;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::failure::Failure;
use crate::member::member;
use crate::method::{GrainName, Method, Parameter};
use crate::schemas::Encoding;
use crate::validation::Constraints;

/// Returns the text of the grain's name. All spellings of a value, such as a UUID in upper case, have the same one.
pub(crate) async fn grain_name(request: &mut Parts, name: &GrainName) -> Result<String, Failure> {
    let invalid = |problem: String| Failure::invalid(format!("invalid name: {problem}"));
    let captures = RawPathParams::from_request_parts(request, &()).await.map_err(|it| invalid(it.body_text()))?;
    // The captures of outer routers come first.
    let texts = captures.iter().skip(captures.iter().count().saturating_sub(name.segments.len()));

    let segment_type = name.constraints.as_ref().filter(|_| !name.is_tuple);
    let values = name.segments.iter().zip(texts).map(|(segment, (_, text))| json(segment, segment_type, text));
    let values = values.collect::<Result<Vec<_>, _>>().map_err(invalid)?.join(",");
    let json = if name.is_tuple { format!("[{values}]") } else { values };

    let text = (name.to_text)(&json).map_err(invalid)?;
    if let Some(constraints) = &name.constraints {
        constraints.check(&json).map_err(|violation| invalid(violation.in_member("name").to_string()))?;
    }
    Ok(text)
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

pub(crate) fn with_trace_context(grain: GrainRef, headers: &HeaderMap) -> GrainRef {
    with_trace_headers(grain, |name| headers.get_all(name).into_iter().map(|value| value.to_str().ok()))
}

pub(crate) async fn query_arguments(
    request: &Parts,
    body: Body,
    method: &Method,
    limit: usize,
) -> Result<Bytes, Failure> {
    // `Query` would replace the invalid bytes.
    if percent_decode_str(request.uri.query().unwrap_or_default()).decode_utf8().is_err() {
        return Err(invalid_arguments("the query is not percent-encoded UTF-8"));
    }
    let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(&request.uri).map_err(invalid_arguments)?;
    let mut unused = Vec::from_iter(&method.arguments);
    let mut members = Vec::new();
    for (name, text) in pairs {
        let argument = unused.extract_if(.., |argument| argument.name == name).next();
        let argument = argument.ok_or_else(|| invalid_arguments(format!("`{name}` is unknown or repeated")))?;
        if argument.encoding == Encoding::Literal && text == "null" {
            return Err(invalid_arguments(format!("leave `{name}` out instead of sending null")));
        }
        let value = json(argument, method.constraints.get(&name), &text).map_err(invalid_arguments)?;
        members.push(format!("{}:{value}", Value::from(name)));
    }
    if let Some(name) = argument_in_body(&unused, body, limit).await {
        return Err(invalid_arguments(format!("`{name}` is in the body of a GET: put it in the query, or use POST")));
    }
    accept(method, format!("{{{}}}", members.join(",")).as_bytes())
}

pub(crate) async fn body_arguments(
    request: &Parts,
    body: Body,
    method: &Method,
    limit: usize,
) -> Result<Bytes, Failure> {
    // A page of another site cannot send this content type unless CORS allows it, not even without a body.
    if !is_json(&request.headers) {
        return Err(Failure::unsupported_type());
    }
    if request.uri.query().is_some_and(|query| !query.is_empty()) {
        return Err(invalid_arguments("a POST has them in its body, not in the query"));
    }

    let json = read_body(body, limit).await?;
    if json.is_empty() {
        return Err(invalid_arguments("the body must be a JSON object, which is `{}` if there are none"));
    }
    // Some clients name a charset in this header, and a layer may have left it after decompressing the body.
    if is_encoded(&request.headers) && serde_json::from_slice::<IgnoredAny>(&json).is_err() {
        return Err(Failure::unsupported_encoding());
    }
    accept(method, &json)
}

/// Finds an argument that the query lacks and the body has. Anything else in the body of a GET has no meaning.
async fn argument_in_body<'a>(missing: &[&'a Parameter], body: Body, limit: usize) -> Option<&'a str> {
    if missing.is_empty() {
        return None;
    }
    let sent = String::from_utf8(read_body(body, limit).await.ok()?).ok()?;
    missing
        .iter()
        .map(|argument| argument.name.as_str())
        .find(|name| member(&sent, name).is_some_and(|it| it != "null"))
}

async fn read_body(body: Body, limit: usize) -> Result<Vec<u8>, Failure> {
    let mut chunks = body.into_data_stream();
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|_| Failure::invalid("the body could not be read"))?;
        if chunk.len() > limit - bytes.len() {
            return Err(Failure::too_large(limit));
        }
        // A slow client makes the buffer last, so it must not double beyond the limit.
        if chunk.len() > bytes.capacity() - bytes.len() {
            bytes.reserve_exact(bytes.len().clamp(chunk.len(), limit - bytes.len()));
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

/// Returns the message for the grain, if it can decode the arguments and they satisfy their constraints.
///
/// It is synchronous, so each thread has the decoded arguments and the index of only one request at a time.
fn accept(method: &Method, json: &[u8]) -> Result<Bytes, Failure> {
    let text = String::from_utf8_lossy(json);
    let message =
        method.endpoint.accept(json).map_err(|problem| match method.constraints.undecodable_field(&text) {
            Some(violation) => invalid_arguments(violation),
            None => invalid_arguments(problem),
        })?;
    method.constraints.check(&text).map_err(invalid_arguments)?;
    Ok(message)
}

fn is_encoded(headers: &HeaderMap) -> bool {
    headers.get_all(CONTENT_ENCODING).iter().any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"identity"))
}

fn is_json(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(CONTENT_TYPE).into_iter();
    let (Some(value), None) = (values.next(), values.next()) else { return false };
    let media_type = value.to_str().ok().and_then(|value| value.split(';').next());
    media_type.is_some_and(|it| it.trim().eq_ignore_ascii_case("application/json"))
}

/// Converts the text in a URL to exactly one JSON value, so that it cannot add other arguments or segments.
fn json(parameter: &Parameter, of_type: Option<&Constraints>, text: &str) -> Result<String, String> {
    if parameter.encoding == Encoding::Text {
        let quoted = Value::from(text).to_string();
        // An untagged enum may have numbers as well as words.
        let is_literal = (text.parse::<bool>().is_ok() || text.parse::<serde_json::Number>().is_ok())
            && of_type.is_some_and(|of_type| !of_type.can_decode(&quoted) && of_type.can_decode(text));
        return Ok(if is_literal { text.to_owned() } else { quoted });
    }
    match serde_json::from_str(text) {
        Ok(IgnoredAny) => Ok(text.to_owned()),
        Err(error) => Err(format!("`{}` is not valid JSON: {error}", parameter.name)),
    }
}

fn invalid_arguments(problem: impl std::fmt::Display) -> Failure {
    Failure::invalid(format!("invalid arguments: {problem}"))
}
