//! The layout of each document for people.

use serde_json::Value;

use crate::output::Column::{Left, Right};
use crate::output::Sheet;
use crate::output::Style::{self, Bad, Heading, Plain, Warning, Well};
use crate::words::{list, milliseconds, percent, rate, relative, text, time};

pub(crate) fn status(sheet: &mut Sheet, cluster: &Value) {
    let [headline, name, seen_by] = texts(cluster, ["headline", "cluster", "seen_by"]);
    let members = list(&cluster["members"]);
    let up = members.iter().filter(|member| member["state"] == "up" || member["state"] == "drained").count();
    sheet.line(style(&cluster["level"]), &headline);
    sheet.line(Plain, &format!("{name}: {up} of {} members up, as seen by {seen_by}", members.len()));
    for problem in list(&cluster["problems"]) {
        sheet.paragraph(style(&problem["level"]), &texts(problem, ["who", "text"]).join(" "));
        if let since @ Value::String(_) = &problem["since"] {
            field(sheet, "since", &format!("{} ({})", time(since), relative(since, &cluster["at"])));
        }
        field(sheet, "effect", &text(&problem["effect"]));
        if problem["see"].is_object() {
            field(sheet, "see", &format!("gristmill grain {}", quoted(&identity(&problem["see"]))));
        }
    }
    let columns =
        [Left("KIND"), Right("HOSTS"), Right("GRAINS"), Right("CALLS/S"), Right("ERRORS"), Right("P50"), Right("P99")];
    let row = |kind: &Value| {
        let [name, hosts, grains] = texts(kind, ["name", "hosts", "grains"]);
        let (p50, p99) = (milliseconds(&kind["p50"]), milliseconds(&kind["p99"]));
        (Plain, [name, hosts, grains, rate(&kind["calls"]), percent(&kind["errors"]), p50, p99])
    };
    sheet.table(columns, list(&cluster["kinds"]).iter().map(row));
}

pub(crate) fn members(sheet: &mut Sheet, cluster: &Value) {
    let columns = [
        Left("NAME"),
        Left("STATE"),
        Left("SINCE"),
        Left("VERSION"),
        Right("GRAINS"),
        Right("LOAD"),
        Right("CALLS/S"),
        Right("ERRORS"),
        Left("WHY"),
    ];
    let row = |node: &Value| {
        let [name, state, version, grains, why] = texts(node, ["name", "state", "version", "grains", "why"]);
        let since = relative(&node["since"], &cluster["at"]);
        let (load, calls, errors) = (percent(&node["load"]), rate(&node["calls"]), percent(&node["errors"]));
        (style(&node["state"]), [name, state, since, version, grains, load, calls, errors, why])
    };
    sheet.table(columns, list(&cluster["members"]).iter().chain(list(&cluster["clients"])).map(row));
}

pub(crate) fn grain(sheet: &mut Sheet, grain: &Value) {
    let (name, activation, now) = (identity(grain), &grain["activation"], &grain["at"]);
    match grain["unanswered"].as_str() {
        Some(why) => sheet.line(Bad, &format!("The state of {name} is unknown: {why}")),
        None if activation.is_null() => sheet.line(Heading, &format!("{name} is not active.")),
        None if activation["busy"] == true => sheet.line(Heading, &format!("{name} is active and busy.")),
        None => sheet.line(Heading, &format!("{name} is active.")),
    }
    field(sheet, "member", &text(&grain["member"]));
    field(sheet, "why", &text(&grain["why"]));
    if let before @ Value::Object(_) = &grain["before"] {
        let [member, why] = texts(before, ["member", "why"]);
        field(sheet, "before", &format!("owned by {member}, until {why} {}", relative(&before["until"], now)));
    }
    if activation.is_object() {
        field(sheet, "since", &format!("{} ({})", time(&activation["since"]), relative(&activation["since"], now)));
        field(sheet, "mailbox", &texts(activation, ["waiting", "mailbox"]).join(" of "));
    }
    for failure in list(&grain["failures"]) {
        let [method, outcome, what, times, seen_by] = texts(failure, ["method", "outcome", "text", "times", "seen_by"]);
        sheet.paragraph(Warning, &format!("{method} ({outcome}): {what}"));
        field(sheet, "times", &format!("{times}, last {}, seen by {seen_by}", relative(&failure["at"], now)));
        field(sheet, "advice", &text(&failure["advice"]));
    }
    stored(sheet, grain);
}

pub(crate) fn errors(sheet: &mut Sheet, document: &Value) {
    let row = |it: &Value| {
        let [method, outcome, times, what] = texts(it, ["method", "outcome", "times", "text"]);
        (Plain, [relative(&it["at"], &document["at"]), identity(it), method, outcome, times, what])
    };
    let columns = [Left("LAST"), Left("GRAIN"), Left("METHOD"), Left("OUTCOME"), Right("TIMES"), Left("ERROR")];
    match list(&document["failures"]) {
        [] => sheet.line(Plain, "No node remembers an error."),
        failures => sheet.table(columns, failures.iter().map(row)),
    }
}

pub(crate) fn events(sheet: &mut Sheet, document: &Value) {
    list(&document["events"]).iter().for_each(|it| event(sheet, it));
}

pub(crate) fn event(sheet: &mut Sheet, event: &Value) {
    let [level, who, what] = texts(event, ["level", "who", "text"]);
    let why = event["why"].as_str().filter(|why| !why.is_empty()).map(|why| format!(": {why}")).unwrap_or_default();
    sheet.line(style(&event["level"]), &format!("{}  {level:4}  {who} {what}{why}", time(&event["at"])));
}

/// The plan of a change, or its result.
pub(crate) fn sentence(sheet: &mut Sheet, document: &Value) {
    sheet.line(Plain, &text(&document["text"]));
}

fn stored(sheet: &mut Sheet, grain: &Value) {
    let due = |it: &Value| relative(&it["due"], &grain["at"]);
    let reminder = |it: &Value| (Plain, [text(&it["method"]), due(it), milliseconds(&it["every_ms"])]);
    sheet.table([Left("REMINDER"), Left("DUE"), Right("EVERY")], list(&grain["reminders"]).iter().map(reminder));
    let call = |it: &Value| {
        let [method, failures, refusal] = texts(it, ["method", "failures", "refusal"]);
        (Plain, [method, identity(it), due(it), failures, refusal])
    };
    let columns = [Left("STORED CALL"), Left("GRAIN"), Left("DUE"), Right("FAILURES"), Left("REFUSAL")];
    sheet.table(columns, list(&grain["stored_calls"]).iter().map(call));
    if let Some(error) = grain["storage_error"].as_str().filter(|error| !error.is_empty()) {
        sheet.paragraph(Bad, &format!("Its reminders and stored calls cannot be read: {error}"));
    }
}

fn field(sheet: &mut Sheet, name: &str, value: &str) {
    sheet.line(Plain, &format!("  {name:9}{value}"));
}

fn texts<const N: usize>(object: &Value, fields: [&str; N]) -> [String; N] {
    fields.map(|field| text(&object[field]))
}

fn identity(grain: &Value) -> String {
    texts(grain, ["kind", "name"]).join("/")
}

/// For a command that is pasted into a POSIX shell.
fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|it| it.is_alphanumeric() || "/-_.:@".contains(it));
    if is_plain { word.into() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// Of a level, or of the state of a member.
fn style(word: &Value) -> Style {
    match word.as_str() {
        Some("well") => Well,
        Some("bad" | "suspect" | "silent" | "dead") => Bad,
        Some("info" | "up") | None => Plain,
        Some(_) => Warning,
    }
}
