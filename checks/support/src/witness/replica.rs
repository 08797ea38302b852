//! Controls one process that runs the [program](super::program).

use std::ops::Deref;
use std::time::Duration;

use super::grains::GRAINS;
use super::history::Operation;
use super::program::DEADLINE;
use crate::process::Node;
use crate::wait::eventually_blocking;

/// A member or a client, on its own host.
pub struct Replica {
    pub host: usize,
    pub node: Node,
}

impl Replica {
    /// Waits until the start has succeeded or failed.
    pub fn has_started(&self) -> bool {
        eventually_blocking("a start ends", || {
            self.printed("* started").or_else(|| self.printed("* failed")).is_some()
        });
        self.printed("* started").is_some()
    }

    /// Whether the node has stopped, on its own or after a leave.
    pub fn has_stopped(&self) -> bool {
        self.printed("* stopped").is_some()
    }

    /// The lines of the log that contain this text.
    pub fn logged(&self, text: &str) -> Vec<String> {
        let lines = self.lines();
        let log = lines.iter().filter_map(|line| line.strip_prefix("stderr: "));
        log.filter(|line| line.contains(text)).map(String::from).collect()
    }

    /// Calls all grains at once, and returns how many answered.
    pub fn sweep(&self, operation: Operation, deadline: Duration) -> usize {
        self.ask(&format!("sweep {operation:?} {}", deadline.as_millis())).unwrap().parse().unwrap()
    }

    /// Waits until every grain answers every operation through this node.
    pub fn serves(&self) {
        for operation in [Operation::Read, Operation::Write, Operation::Ping] {
            eventually_blocking(&format!("all grains answer a {operation:?} through host {}", self.host), || {
                assert_eq!(self.printed("* stopped"), None, "host {}", self.host);
                self.sweep(operation, DEADLINE) == GRAINS
            });
        }
    }

    /// Stops the process with `SIGSTOP`, and returns when it has stopped.
    pub fn pause(&self) {
        self.tell("pause");
        let status = format!("/proc/{}/status", self.process_id());
        eventually_blocking("the process is paused", || {
            std::fs::read_to_string(&status).unwrap().contains("T (stopped)")
        });
    }

    /// Continues the process after [`pause`](Self::pause). It immediately reads all journals.
    pub fn resume(&self) {
        self.signal("CONT");
    }

    /// Shuts the node down gracefully, and ends the process.
    pub fn leave(&self, grace: Duration) -> Result<(), String> {
        let ended = self.ask(&format!("leave {}", grace.as_millis()));
        self.kill();
        ended.map(drop)
    }
}

impl Deref for Replica {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}
