//! Chooses between the default format of errors and the problem details of RFC 9457.

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;

pub(crate) const PROBLEM_JSON: &str = "application/problem+json";

#[derive(Clone, Copy)]
pub(crate) enum ErrorFormat {
    Default,
    Problem,
}

impl ErrorFormat {
    /// Follows RFC 9110, 12.5.1. With equal weights, a client gets problem details only if it names them.
    pub(crate) fn requested(headers: &HeaderMap) -> Self {
        let wildcard = weight(headers, "application/*").or_else(|| weight(headers, "*/*")).unwrap_or(0.0);
        let default = weight(headers, "application/json").unwrap_or(wildcard);
        match weight(headers, PROBLEM_JSON) {
            Some(problem) if problem > 0.0 && problem >= default => Self::Problem,
            None if wildcard > default => Self::Problem,
            _ => Self::Default,
        }
    }
}

/// Returns `None` if the range is not listed, or its weight is malformed.
fn weight(headers: &HeaderMap, range: &str) -> Option<f32> {
    let lines = headers.get_all(ACCEPT).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| split_unquoted(line, ',')).find_map(|element| {
        let mut parts = split_unquoted(element, ';');
        if !parts.next()?.eq_ignore_ascii_case(range) {
            return None;
        }
        let weight = parts.find_map(|parameter| parameter.strip_prefix(['q', 'Q'])?.strip_prefix('='));
        weight.unwrap_or("1").parse().ok().filter(|weight| (0.0..=1.0).contains(weight))
    })
}

fn split_unquoted(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let is_separator = move |character| {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        character == separator && !is_quoted
    };
    text.split(is_separator).map(str::trim)
}
