//! `top` and `storage`.

use serde_json::Value;

use super::parts::{NO_STORAGE, field, style, texts, time_field};
use crate::format::{list, milliseconds, percent, rate, relative, text};
use crate::output::Column::{Left, Right};
use crate::output::Style::Plain;
use crate::output::TextBuffer;
use crate::shell;

pub(crate) fn top(buffer: &mut TextBuffer, document: &Value) {
    let lists = ["hottest", "slowest", "running", "methods"].map(|name| list(&document[name]));
    if lists.iter().all(|list| list.is_empty()) {
        buffer.line(Plain, "No recent calls.");
        return;
    }
    let [hottest, slowest, running, methods] = lists.map(<[_]>::iter);

    let row = |it: &Value| (Plain, [shell::grain(it), rate(&it["calls"]), percent(&it["share"]), text(&it["member"])]);
    buffer.table([Left("HOTTEST GRAIN"), Right("CALLS/S"), Right("OF KIND"), Left("MEMBER")], hottest.map(row));

    let row = |it: &Value| {
        let [method, member] = texts(it, ["method", "member"]);
        (Plain, [shell::grain(it), method, milliseconds(&it["ms"]), relative(&it["at"], &document["at"]), member])
    };
    let columns = [Left("SLOWEST GRAIN"), Left("METHOD"), Right("TOOK"), Left("WHEN"), Left("MEMBER")];
    buffer.table(columns, slowest.map(row));

    let row = |it: &Value| {
        let [method, step, member] = texts(it, ["method", "step", "member"]);
        (Plain, [shell::grain(it), method, step, milliseconds(&it["ms"]), member])
    };
    buffer.table([Left("STILL RUNNING"), Left("METHOD"), Left("STEP"), Right("FOR"), Left("MEMBER")], running.map(row));

    let row = |it: &Value| {
        let [kind, name] = texts(it, ["kind", "name"]);
        let [calls, errors, p50, p99] = statistics(it);
        (Plain, [kind, name, calls, errors, p50, p99])
    };
    let columns = [Left("KIND"), Left("METHOD"), Right("CALLS/S"), Right("ERRORS"), Right("P50"), Right("P99")];
    buffer.table(columns, methods.map(row));
}

pub(crate) fn storage(buffer: &mut TextBuffer, document: &Value) {
    let all = &document["storage"];
    if all.is_null() {
        buffer.line(Plain, NO_STORAGE);
        return;
    }

    buffer.line(style(&all["state"]), &format!("storage: {}", storage_summary(all)));
    if all["state"] != "ok" {
        time_field(buffer, "since", &all["since"], &document["at"]);
    }
    if let Some(error) = all["error"].as_str() {
        field(buffer, "error", error);
    }
    storage_by_node(buffer, document);
}

fn storage_by_node(buffer: &mut TextBuffer, document: &Value) {
    let nodes = list(&document["members"]).iter().chain(list(&document["clients"]));
    let rows = nodes.filter(|node| node["storage"].is_object()).flat_map(|node| {
        ["reads", "writes"].map(|operations| {
            let name = text(&node["name"]);
            let storage = &node["storage"];
            let [calls, errors, p50, p99] = statistics(&storage[operations]);
            let state = &storage["state"];
            let connections = connections(storage).unwrap_or_else(|| text(&Value::Null));
            (style(state), [name, text(state), connections, operations.into(), calls, errors, p50, p99])
        })
    });
    let columns = [
        Left("NODE"),
        Left("STATE"),
        Right("CONNECTIONS"),
        Left("TYPE"),
        Right("OPS/S"),
        Right("ERRORS"),
        Right("P50"),
        Right("P99"),
    ];
    buffer.table(columns, rows);
}

pub(super) fn storage_summary(storage: &Value) -> String {
    let mut parts = vec![text(&storage["state"])];
    for operations in ["reads", "writes"] {
        if storage[operations]["p50"].is_number() {
            let [_, errors, p50, _] = statistics(&storage[operations]);
            parts.push(format!("{operations} take {p50} and {errors} fail"));
        }
    }
    if let Some(connections) = connections(storage) {
        parts.push(format!("{connections} connections in use"));
    }
    parts.join("; ")
}

fn connections(storage: &Value) -> Option<String> {
    storage["connections"].is_object().then(|| texts(&storage["connections"], ["in_use", "limit"]).join(" of "))
}

fn statistics(it: &Value) -> [String; 4] {
    [rate(&it["calls"]), percent(&it["errors"]), milliseconds(&it["p50"]), milliseconds(&it["p99"])]
}
