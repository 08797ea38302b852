//! `grain`.

use serde_json::Value;

use super::parts::{field, texts, time_field};
use crate::format::{list, milliseconds, relative, text};
use crate::output::Column::{Left, Right};
use crate::output::Style::{Bad, Heading, Plain, Warning};
use crate::output::TextBuffer;
use crate::shell;

/// The length at which the server cuts the list.
const MAX_STORED_CALLS: usize = 20;

pub(crate) fn grain(buffer: &mut TextBuffer, grain: &Value) {
    let name = texts(grain, ["kind", "name"]).join("/");
    let activation = &grain["activation"];
    let now = &grain["at"];
    match grain["unanswered"].as_str() {
        Some(why) => buffer.line(Bad, &format!("The state of {name} is unknown: {why}")),
        None if activation.is_null() => buffer.line(Heading, &format!("{name} is not active.")),
        None if activation["busy"] == true => buffer.line(Heading, &format!("{name} is active and busy.")),
        None => buffer.line(Heading, &format!("{name} is active.")),
    }

    field(buffer, "member", &text(&grain["member"]));
    field(buffer, "reason", &text(&grain["why"]));
    if let before @ Value::Object(_) = &grain["before"] {
        let [member, why] = texts(before, ["member", "why"]);
        field(buffer, "formerly", &format!("owned by {member}, until {why} {}", relative(&before["until"], now)));
    }
    if activation.is_object() {
        time_field(buffer, "since", &activation["since"], now);
        field(buffer, "mailbox", &texts(activation, ["waiting", "mailbox"]).join(" of "));
    }
    if let running @ Value::Object(_) = &activation["running"] {
        field(buffer, "running", &format!("{} for {}", text(&running["method"]), milliseconds(&running["ms"])));
        field(buffer, "abort", &format!("gristmill end {}", shell::grain(grain)));
    }

    for failure in list(&grain["failures"]) {
        let [method, outcome, what, times, seen_by] = texts(failure, ["method", "outcome", "text", "times", "seen_by"]);
        buffer.paragraph(Warning, &format!("{method} ({outcome}): {what}"));
        field(buffer, "count", &format!("{times}, last {}, seen by {seen_by}", relative(&failure["at"], now)));
        field(buffer, "advice", &text(&failure["advice"]));
    }
    stored(buffer, grain);
}

fn stored(buffer: &mut TextBuffer, grain: &Value) {
    let due = |it: &Value| relative(&it["due"], &grain["at"]);
    let reminder = |it: &Value| (Plain, [text(&it["method"]), due(it), milliseconds(&it["every_ms"])]);
    buffer.table([Left("REMINDER"), Left("DUE"), Right("EVERY")], list(&grain["reminders"]).iter().map(reminder));

    let call = |it: &Value| {
        let [method, failures, refusal] = texts(it, ["method", "failures", "refusal"]);
        let (status, failures) = match it["refusal"] {
            Value::String(_) if it["failures"] == 0 => ("dead letter".into(), text(&Value::Null)),
            Value::String(_) => ("dead letter".into(), failures),
            _ => (format!("due {}", due(it)), failures),
        };
        (Plain, [method, shell::grain(it), status, failures, refusal])
    };
    let columns = [Left("DURABLE CALL"), Left("GRAIN"), Left("STATUS"), Right("FAILURES"), Left("REJECTION")];
    buffer.table(columns, list(&grain["stored_calls"]).iter().map(call));

    if list(&grain["stored_calls"]).len() >= MAX_STORED_CALLS {
        buffer.paragraph(Plain, &format!("There may be more: gristmill calls {}", shell::grain(grain)));
    }
    if let Some(error) = grain["storage_error"].as_str().filter(|error| !error.is_empty()) {
        buffer.paragraph(Bad, &format!("Cannot read its reminders and durable calls: {error}"));
    }
}
