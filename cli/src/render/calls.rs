//! `calls`, and the plans and results of operations.

use serde_json::Value;

use super::parts::{NO_STORAGE, field, stored, texts, time_field};
use crate::format::{list, rate, relative, text, time};
use crate::output::Column::{Left, Right};
use crate::output::Style::{self, Bad, Heading, Plain, Warning};
use crate::output::TextBuffer;
use crate::shell;

pub(crate) fn call_counts(buffer: &mut TextBuffer, document: &Value) {
    let counts = &document["durable_calls"];
    let now = &document["at"];
    if counts.is_null() {
        buffer.line(Plain, NO_STORAGE);
        return;
    }

    match &counts["at"] {
        Value::Null => buffer.line(Warning, "The count is incomplete. A filter, such as --status, lists the calls."),
        at => buffer.line(Heading, &format!("{}; counted {}", totals(counts), relative(at, now))),
    }
    groups(buffer, counts, now);
    backlogs(buffer, counts, now);
    topics(buffer, counts, now);
    if let [first, ..] = list(&counts["groups"]) {
        let filter = shell::filter(&first["filter"]);
        buffer.paragraph(Plain, &format!("To list the first group: gristmill calls {filter}"));
    }
}

fn groups(buffer: &mut TextBuffer, counts: &Value, now: &Value) {
    let row = |it: &Value| {
        let [status, count, kind, method] = texts(it, ["status", "count", "kind", "method"]);
        let status = status + &sleeping(it);
        let [attempts, error] = texts(it, ["attempts", "error"]);
        (style(it, Plain), [status, noun(it).into(), count, kind, method, relative(&it["since"], now), attempts, error])
    };
    let columns = [
        Left("STATUS"),
        Left("TYPE"),
        Right("COUNT"),
        Left("KIND"),
        Left("METHOD"),
        Left("OLDEST"),
        Right("ATTEMPTS"),
        Left("ERROR"),
    ];
    buffer.table(columns, list(&counts["groups"]).iter().map(row));
}

fn backlogs(buffer: &mut TextBuffer, counts: &Value, now: &Value) {
    let row = |it: &Value| {
        let [count, trend] = texts(it, ["count", "trend"]);
        let change =
            it["change"].as_f64().map(|it| format!("{}{}", if it < 0.0 { '-' } else { '+' }, rate(&it.abs().into())));
        (Warning, [shell::grain(it), count, relative(&it["since"], now), trend, text(&change.into())])
    };
    let columns = [Left("BACKLOG OF"), Right("WAITING"), Left("OLDEST"), Left("TREND"), Right("CHANGE/S")];
    buffer.table(columns, list(&counts["backlogs"]).iter().map(row));
}

fn topics(buffer: &mut TextBuffer, counts: &Value, now: &Value) {
    let row = |it: &Value| {
        let [topic, method, count] = texts(it, ["topic", "method", "count"]);
        (Warning, [topic, shell::grain(it), method, count, relative(&it["since"], now)])
    };
    let columns = [Left("TOPIC"), Left("SLOWEST SUBSCRIBER"), Left("METHOD"), Right("WAITING"), Left("OLDEST")];
    buffer.table(columns, list(&counts["topics"]).iter().map(row));
}

pub(crate) fn calls(buffer: &mut TextBuffer, page: &Value) {
    let calls = list(&page["calls"]);
    if calls.is_empty() {
        buffer.line(Plain, "No durable call or job matches.");
    }
    for item in calls {
        call(buffer, item, &page["at"]);
    }
}

/// Renders the dry run of an operation. The summary comes last, next to the prompt.
pub(crate) fn plan(buffer: &mut TextBuffer, plan: &Value) {
    let now = plan.get("at").unwrap_or(&plan["until"]);
    for example in list(&plan["calls"]) {
        call(buffer, example, now);
    }
    buffer.paragraph(Plain, &text(&plan["text"]));
}

/// Renders the result of an operation.
pub(crate) fn message(buffer: &mut TextBuffer, document: &Value) {
    buffer.line(Plain, &text(&document["text"]));
}

pub(super) fn totals(counts: &Value) -> String {
    ["refused", "failing", "waiting", "scheduled", "running"].map(|it| format!("{} {it}", text(&counts[it]))).join(", ")
        + &sleeping(counts)
}

pub(super) fn call(buffer: &mut TextBuffer, call: &Value, now: &Value) {
    let [status, method, id, attempts] = texts(call, ["status", "method", "id", "attempts"]);
    let status = if call["is_sleeping"] == true { "sleeping" } else { &status };
    buffer.paragraph(style(call, Heading), &format!("{status} {} {method} of {}", noun(call), shell::grain(call)));
    field(buffer, "id", &shell::quoted(&id));
    field(buffer, "sender", &shell::grain(&call["sender"]));
    time_field(buffer, "sent", &call["sent"], now);
    if status == "refused" {
        time_field(buffer, "since", &call["since"], now);
    } else {
        time_field(buffer, "next", &call["next_attempt"], now);
    }
    if call["attempts"].as_u64() > Some(0) {
        field(buffer, "attempts", &attempts);
    }
    for name in ["topic", "behind", "steps", "error"].into_iter().filter(|name| !call[name].is_null()) {
        field(buffer, name, &text(&call[name]));
    }
    for wait in list(&call["waits"]) {
        let (verb, object) = match wait["has_condition"].as_bool() {
            Some(true) => ("waits", "for the condition"),
            Some(false) => ("sleeps", "in"),
            None => ("waits", "in"),
        };
        field(buffer, verb, &format!("{object} {} {}", wait["step"], deadline(&wait["until"], now)));
    }
    if call["recurrence"].is_string() {
        field(buffer, "repeats", &text(&call["recurrence"]));
    }
    if call["has_fallback"] == true {
        field(buffer, "fallback", "yes");
    }
    if call["message"].is_object() {
        field(buffer, "message", &stored(&call["message"]));
    }
    if call["metadata"].as_object().is_some_and(|it| !it.is_empty()) {
        field(buffer, "metadata", &text(&call["metadata"]));
    }
}

pub(super) fn deadline(until: &Value, now: &Value) -> String {
    if until.is_null() {
        "without a timeout".into()
    } else {
        format!("until {} ({})", time(until), relative(until, now))
    }
}

/// What follows a count of running jobs.
fn sleeping(counts: &Value) -> String {
    counts["sleeping"].as_u64().filter(|count| *count > 0).map(|it| format!(" ({it} sleeping)")).unwrap_or_default()
}

fn noun(call: &Value) -> &'static str {
    if call["job"] == true { "job" } else { "call" }
}

fn style(call: &Value, normal: Style) -> Style {
    match call["status"].as_str() {
        Some("refused") => Bad,
        Some("failing") => Warning,
        _ => normal,
    }
}
