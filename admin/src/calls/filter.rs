//! The filter of durable calls, as query parameters and in words.

use gristmill::ClusterIdentity;
use gristmill::report::internal::{Filter, Status, hex};
use jiff::Timestamp;
use serde::Deserialize;

use crate::document::{STATUSES, count, status_name};
use crate::error::ApiError;
use crate::query;

/// A misspelled parameter is an error, because a command that ignored it would change more calls.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CallParameters {
    status: Option<String>,
    job: Option<bool>,
    kind: Option<String>,
    name: Option<String>,
    method: Option<String>,
    error: Option<String>,
    id: Option<String>,
    until: Option<String>,
    pub(super) after: Option<String>,
    pub(super) limit: Option<u32>,
}

impl CallParameters {
    pub(super) fn filter(&self) -> Result<Filter, ApiError> {
        let kind = self.kind.clone();
        let name = self.name.clone();
        if kind.is_none() && name.is_some() {
            return Err(ApiError::invalid("`name` needs `kind`"));
        }
        let grain = ClusterIdentity::new(kind.as_deref().unwrap_or("-"), name.as_deref().unwrap_or("-"));
        grain.validate().map_err(|error| ApiError::invalid(format!("invalid identity: {error}")))?;
        if self.error.as_deref() == Some("") {
            return Err(ApiError::invalid("`error` is empty, and would match every call"));
        }

        Ok(Filter {
            status: self.status.as_deref().map(parse_status).transpose()?.map(i32::from),
            is_job: self.job,
            kind,
            name,
            method: self.method.clone(),
            error: self.error.clone(),
            id: query::bytes("id", self.id.as_deref())?,
            until: self.until.as_deref().map(parse_until).transpose()?,
            holder: None,
        })
    }

    /// The filter of a command, whose effect depends on the status.
    pub(super) fn command_filter(&self) -> Result<Filter, ApiError> {
        if self.after.is_some() || self.limit.is_some() {
            return Err(ApiError::invalid("a command applies to all matches, and takes neither `after` nor `limit`"));
        }
        if self.status.is_none() && self.id.is_none() {
            return Err(ApiError::invalid("a command needs `status` or `id` in its filter"));
        }
        self.filter()
    }
}

fn parse_status(name: &str) -> Result<Status, ApiError> {
    match STATUSES.into_iter().find(|status| status_name(*status) == name) {
        Some(status) => Ok(status),
        None => Err(ApiError::invalid(format!("`status` must be one of {}", STATUSES.map(status_name).join(", ")))),
    }
}

fn parse_until(text: &str) -> Result<u64, ApiError> {
    match text.parse::<Timestamp>() {
        Ok(time) => Ok(time.as_millisecond().max(0).unsigned_abs()),
        Err(error) => Err(ApiError::invalid(format!("`until` must be an RFC 3339 time: {error}"))),
    }
}

/// Such as "140 dead letters of payment (method capture)". Without a number, the noun is plural.
pub(super) fn describe(filter: &Filter, number: Option<u64>) -> String {
    let noun = match (filter.status.map(|_| filter.status()), filter.is_job) {
        (Some(Status::Refused), Some(true)) => "refused job".into(),
        (Some(Status::Refused), _) => "dead letter".into(),
        (Some(Status::Running), _) => "running job".into(),
        (Some(status), job) => format!("{} {}", status_name(status), if job == Some(true) { "job" } else { "call" }),
        (None, Some(true)) => "job".into(),
        (None, _) => "call".into(),
    };
    let mut text = number.map_or_else(|| format!("{noun}s"), |number| count(number, &noun));
    if let Some(kind) = &filter.kind {
        text += &format!(" of {kind}");
        if let Some(name) = &filter.name {
            text += &format!("/{name}");
        }
    }

    let details = [
        filter.method.as_ref().map(|method| format!("method {method}")),
        filter.error.as_ref().map(|error| format!("error contains {error:?}")),
        filter.id.as_ref().map(|id| format!("id {}", hex(id))),
    ];
    let details: Vec<_> = details.into_iter().flatten().collect();
    if details.is_empty() { text } else { format!("{text} ({})", details.join(", ")) }
}
