//! The program that most end-to-end tests run.

use std::process::Command;

use crate::process::Node;

/// The node binary; see `src/bin/node.rs`.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_testkit-node");

impl Node {
    /// Starts a process, and does not wait for it to join.
    pub(crate) fn spawn(flags: &[&str]) -> Self {
        Self::launch(Command::new(PROGRAM), flags)
    }
}
