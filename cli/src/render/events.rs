//! `events`.

use serde_json::Value;

use super::parts::{style, texts};
use crate::format::{list, time};
use crate::output::TextBuffer;

pub(crate) fn events(buffer: &mut TextBuffer, document: &Value) {
    for item in list(&document["events"]) {
        event(buffer, item);
    }
}

pub(crate) fn event(buffer: &mut TextBuffer, event: &Value) {
    let [level, who, what] = texts(event, ["level", "who", "text"]);
    let why = event["why"].as_str().filter(|why| !why.is_empty()).map(|why| format!(": {why}")).unwrap_or_default();
    let times = event["times"].as_u64().filter(|times| *times > 1);
    let times = times.map(|times| format!(" ({times} times since {})", time(&event["since"]))).unwrap_or_default();
    buffer.line(style(&event["level"]), &format!("{}  {level:4}  {who} {what}{why}{times}", time(&event["at"])));
}
