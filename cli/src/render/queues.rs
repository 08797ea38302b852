//! `queues`.

use serde_json::Value;

use super::parts::texts;
use crate::format::{list, relative};
use crate::output::Column::{Left, Right};
use crate::output::Style::{self, Bad, Plain, Warning};
use crate::output::TextBuffer;
use crate::shell;

pub(crate) fn queues(buffer: &mut TextBuffer, page: &Value) {
    let queues = list(&page["queues"]);
    if queues.is_empty() {
        buffer.line(Plain, "No grain has queued or paused jobs.");
        return;
    }
    let row = |it: &Value| {
        let [queued, open] = texts(it, ["queued", "open"]);
        (style(it), [shell::grain(it), name(it), queued, open, relative(&it["since"], &page["at"]), limit(it)])
    };
    let columns = [Left("GRAIN"), Left("QUEUE"), Right("QUEUED"), Right("OPEN"), Left("OLDEST"), Left("WAITS FOR")];
    buffer.table(columns, queues.iter().map(row));
}

fn name(queue: &Value) -> String {
    match queue["queue"].as_str() {
        _ if queue["is_whole_grain"] == true => "(all)".into(),
        None => "(default)".into(),
        Some(name) => shell::quoted(name),
    }
}

fn limit(queue: &Value) -> String {
    let [limit] = texts(queue, ["limit"]);
    if queue["limit_of"] == "grain" { format!("{limit} (grain)") } else { limit }
}

fn style(queue: &Value) -> Style {
    match queue["limit"].as_str() {
        Some("limit_failed" | "crashed") => Bad,
        Some("paused" | "paused_by_operator" | "open_jobs") => Warning,
        _ => Plain,
    }
}
