//! The child processes of this program.

use std::time::Duration;

use gristmill_benches::{OtherProcess, run};
use serde::{Deserialize, Serialize};

use crate::{member, plain, proxy, restart, topic};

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
        OtherProcess::start(&serde_json::to_string(self).unwrap())
    }

    /// Runs in the child process, until the parent kills it or exits.
    pub(crate) fn serve(argument: &str) {
        let role = serde_json::from_str(argument).expect("the argument is a role: select measurements with ONLY");
        // A host shuts down gracefully instead.
        if !matches!(role, Self::Host { .. }) {
            std::thread::spawn(|| {
                std::io::stdin().lines().for_each(drop);
                std::process::exit(0);
            });
        }
        match role {
            Self::Plain { url, arrivals, connections } => run(plain::serve(url, arrivals, connections)),
            Self::Member { url, arrivals, settings } => run(member::serve(url, arrivals, settings)),
            Self::Topic { url } => run(topic::member::serve(url)),
            Self::Outbox { url, connections } => run(topic::outbox::serve(url, connections)),
            Self::Proxy { port, delay } => proxy::serve(port, delay),
            Self::Host { url, grace } => run(restart::member::serve(url, grace)),
        }
    }
}

/// Returns the port on which a child process listens.
pub(crate) fn port(process: &OtherProcess) -> u16 {
    process.said.parse().expect("a service has not started")
}
