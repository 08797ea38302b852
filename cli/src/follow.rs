//! Prints events as they come.

use std::collections::HashSet;
use std::thread::sleep;
use std::time::Duration;

use serde_json::Value;

use crate::error::CommandError;
use crate::output::{Output, note};
use crate::server::Server;
use crate::show;
use crate::words::text;

const INTERVAL: Duration = Duration::from_secs(1);

/// With more ids than this, those that the server no longer lists are forgotten. Not earlier, since a server that has
/// restarted may list only some events at first.
const REMEMBERED: usize = 10_000;

/// Runs until the output is closed. The first request is not repeated, so that a wrong URL is an error.
pub(crate) fn follow(server: &Server, out: &mut Output) -> Result<(), CommandError> {
    let id = |event: &Value| text(&event["id"]);
    let (mut events, mut printed) = (server.events()?, HashSet::new());
    loop {
        for event in events.iter().filter(|event| printed.insert(id(event))) {
            out.print(event, show::event)?;
        }
        if out.is_closed() {
            return Ok(());
        }
        if printed.len() > REMEMBERED {
            printed = events.iter().map(id).collect();
        }
        events = next(server)?;
    }
}

fn next(server: &Server) -> Result<Vec<Value>, CommandError> {
    let mut is_away = false;
    loop {
        sleep(INTERVAL);
        match server.events() {
            Err(CommandError::NoAnswer { why, .. } | CommandError::Unavailable(why)) => {
                if !is_away {
                    note(&format!("No answer: {why}. Trying again each second."));
                }
                is_away = true;
            }
            answer => {
                if is_away {
                    note("The server answers again.");
                }
                return answer;
            }
        }
    }
}
