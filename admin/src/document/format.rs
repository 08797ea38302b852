use gristmill::report::{Failure, Level, Outcome};
use jiff::Timestamp;
use serde_json::{Value, json};

/// Formats a count with its noun, such as "1 grain" or "2 grains".
pub(crate) fn count(number: u64, thing: &str) -> String {
    format!("{number} {thing}{}", if number == 1 { "" } else { "s" })
}

/// Formats a Unix time as RFC 3339, in UTC.
pub(super) fn time(milliseconds: u64) -> String {
    format!("{:.3}", Timestamp::from_millisecond(milliseconds.cast_signed()).unwrap_or(Timestamp::MAX))
}

pub(super) const fn level(level: Level) -> &'static str {
    match level {
        Level::Info => "info",
        Level::Warning => "warn",
        _ => "bad",
    }
}

/// Formats an error with the name of the node that reported it.
pub(super) fn failure((seen_by, failure): &(&str, &Failure)) -> Value {
    let advice = match failure.outcome() {
        Outcome::Refused => "The grain ran and rejected the call.",
        Outcome::Failed => "The grain ran and failed. Outside a transaction, some of its changes may remain.",
        outcome if outcome.may_have_run() => {
            "The grain may have run. Retry only with the same idempotency key, or if the call is idempotent."
        }
        _ => "The call did not run. It is safe to retry.",
    };
    json!({
        "kind": failure.grain.kind,
        "name": failure.grain.identity,
        "method": failure.method,
        "outcome": failure.outcome().name(),
        "text": failure.text,
        "may_have_run": failure.outcome().may_have_run(),
        "advice": advice,
        "times": failure.times,
        "since": time(failure.since),
        "at": time(failure.at),
        "seen_by": seen_by,
    })
}
