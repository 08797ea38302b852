//! Query parameters.

use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use gristmill::prost::bytes::Bytes;
use gristmill::report::internal::from_hex;
use serde::de::DeserializeOwned;

use crate::error::ApiError;

/// Like axum's `Query`, with the error body of this API.
pub(crate) struct Parameters<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Parameters<T> {
    type Rejection = ApiError;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Query::try_from_uri(&request.uri).map(|Query(parameters)| Self(parameters)).map_err(ApiError::invalid)
    }
}

/// The size of a page.
pub(crate) fn limit(given: Option<u32>, default: u32, max: u32) -> Result<u32, ApiError> {
    let limit = given.unwrap_or(default);
    if !(1..=max).contains(&limit) {
        return Err(ApiError::invalid(format!("`limit` must be between 1 and {max}")));
    }
    Ok(limit)
}

/// Decodes a parameter that an earlier response has given as hexadecimal text.
pub(crate) fn bytes(name: &str, text: Option<&str>) -> Result<Option<Bytes>, ApiError> {
    let invalid = || ApiError::invalid(format!("`{name}` is malformed: copy it from an earlier response"));
    text.map(|text| from_hex(text).map(Bytes::from).ok_or_else(invalid)).transpose()
}
