//! The child processes of this program.

use std::time::Duration;

use gristmill_benches::OtherProcess;
use serde::{Deserialize, Serialize};

use crate::member;

/// What a child process does. Its JSON is the argument of that process.
#[derive(Serialize, Deserialize)]
pub(crate) enum Role {
    Plain { url: String, arrivals: u16, connections: usize },
    Member { url: String, arrivals: u16, settings: member::Settings },
    Topic { url: String },
    Outbox { url: String, connections: usize },
    Proxy { port: u16, delay: Duration },
    Host { url: String, grace: Duration },
}

impl Role {
    /// Starts the process, and waits until it listens.
    pub(crate) fn start(&self) -> OtherProcess {
        let argument = serde_json::to_string(self).unwrap();
        let is_counted = std::env::var("ONLY").as_deref() == Ok("instructions");
        if is_counted { OtherProcess::start_counted(&argument) } else { OtherProcess::start(&argument) }
    }
}

/// Returns the port on which a child process listens.
pub(crate) fn port(process: &OtherProcess) -> u16 {
    process.said.parse().expect("a service has not started")
}
