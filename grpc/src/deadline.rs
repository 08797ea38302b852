//! The deadline of a request, from its header `grpc-timeout`.

use std::time::Duration;

use axum::http::HeaderMap;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::status::not_run;

/// A call times out 10 % before the client's deadline, but at most this much earlier, so that the client receives its
/// status.
const MAX_MARGIN: Duration = Duration::from_millis(250);

/// The resolution of Tokio's timers.
const TICK: Duration = Duration::from_millis(1);

/// Thirty years: adding more to an [`Instant`] may overflow.
const MAX_TIMEOUT: Duration = Duration::from_hours(30 * 365 * 24);

#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    /// The deadline of the call to the grain.
    pub(crate) call: Instant,
    /// The time at which the gateway responds even if that call is still pending. At the client's deadline tonic would
    /// respond, with `CANCELLED` instead of `DEADLINE_EXCEEDED`.
    pub(crate) response: Instant,
}

impl Deadline {
    /// The timeout starts when the headers arrive, not the message. Returns `None` if the client has set no timeout.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Option<Self>, Status> {
        let Some(header) = headers.get("grpc-timeout") else { return Ok(None) };
        let malformed = || not_run(Code::Internal, "grpc-timeout must be a number and a unit, such as 250m");
        let timeout = header.to_str().ok().and_then(parse).ok_or_else(malformed)?;

        let end = Instant::now() + timeout;
        let call_margin = MAX_MARGIN.min(timeout / 10);
        let response_margin = (call_margin / 10).max(TICK).min(call_margin);
        Ok(Some(Self { call: end - call_margin, response: end - response_margin }))
    }
}

/// Also accepts more than the 8 digits that the protocol allows, because their meaning is clear.
fn parse(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = number.parse().ok()?;
    let timeout = match unit {
        "H" => Duration::from_secs(number.saturating_mul(60 * 60)),
        "M" => Duration::from_secs(number.saturating_mul(60)),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    };
    Some(timeout.min(MAX_TIMEOUT))
}
