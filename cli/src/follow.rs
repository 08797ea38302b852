//! Prints events as they occur.

use std::collections::HashSet;
use std::thread::sleep;
use std::time::Duration;

use serde_json::Value;

use crate::client::{AdminClient, Repeats};
use crate::error::CommandError;
use crate::format::text;
use crate::output::{Output, print_stderr};
use crate::render;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Above this many ids, those that the server no longer lists are dropped. Pruning earlier would print duplicates,
/// because a restarted server may list only some events at first.
const MAX_SEEN_IDS: usize = 10_000;

/// Runs until the output is closed. The first request is not retried, so that a wrong URL is an error.
pub(crate) fn follow(client: &AdminClient, out: &mut Output) -> Result<(), CommandError> {
    let id = |event: &Value| text(&event["id"]);
    let mut events = client.events(Repeats::Separate)?;
    let mut printed = HashSet::new();
    loop {
        for event in &events {
            if printed.insert(id(event)) {
                out.print(event, render::event)?;
            }
        }
        if out.is_closed() {
            return Ok(());
        }
        if printed.len() > MAX_SEEN_IDS {
            printed = events.iter().map(id).collect();
        }
        events = next(client)?;
    }
}

fn next(client: &AdminClient) -> Result<Vec<Value>, CommandError> {
    let mut is_unreachable = false;
    loop {
        sleep(POLL_INTERVAL);
        match client.events(Repeats::Separate) {
            Err(CommandError::NoResponse { why, .. } | CommandError::Unavailable(why)) => {
                if !is_unreachable {
                    print_stderr(&format!("No response: {why}. Retrying every second."));
                }
                is_unreachable = true;
            }
            answer => {
                if is_unreachable {
                    print_stderr("The server is responding again.");
                }
                return answer;
            }
        }
    }
}
