//! `job`.

use serde_json::Value;

use super::calls::{call, deadline};
use super::parts::{stored, texts};
use crate::format::list;
use crate::output::Column::{Left, Right};
use crate::output::Style::{Plain, Warning};
use crate::output::TextBuffer;

pub(crate) fn job(buffer: &mut TextBuffer, page: &Value) {
    let now = &page["at"];
    call(buffer, &page["job"], now);

    let row = |it: &Value| {
        let [index, mut step, event] = texts(it, ["index", "step", "event"]);
        if let Some(number @ 2..) = it["number"].as_u64() {
            step = format!("{step} #{number}");
        }
        let result = if event == "wait_began" { deadline(&it["until"], now) } else { stored(&it["result"]) };
        (if event == "refused" { Warning } else { Plain }, [index, step, event.replace('_', " "), result])
    };
    buffer.table([Right("INDEX"), Left("STEP"), Left("EVENT"), Left("RESULT")], list(&page["steps"]).iter().map(row));
}
