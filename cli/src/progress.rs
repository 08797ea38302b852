//! Shows the progress of an erasure, which its node writes to the event log.

use std::collections::HashSet;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::client::{AdminClient, Repeats};
use crate::format::text;
use crate::output::render_stderr;
use crate::render;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Prints each new entry about the planned grains to standard error while a request is in flight.
pub(crate) fn show_during<T>(client: &AdminClient, plan: &Value, request: impl FnOnce() -> T) -> T {
    let wanted = format!("is erasing {}", text(&plan["selection"]));
    let mut seen: HashSet<_> = entries(client, &wanted).map(|entry| text(&entry["id"])).collect();
    let (in_flight, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let _in_flight = in_flight;
        scope.spawn(move || {
            while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                for entry in entries(client, &wanted).filter(|entry| seen.insert(text(&entry["id"]))) {
                    render_stderr(&entry, render::event);
                }
            }
        });
        request()
    })
}

/// If the server fails, the request itself reports that.
fn entries(client: &AdminClient, wanted: &str) -> impl Iterator<Item = Value> {
    let events = client.events(Repeats::Separate).unwrap_or_default();
    events.into_iter().filter(move |event| text(&event["text"]) == wanted)
}
