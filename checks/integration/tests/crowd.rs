//! Many processes that start at the same time. This test is separate from the other end-to-end tests, because it would
//! starve them of CPU time.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // also in test helpers

use std::process::Command;
use std::time::{Duration, Instant};

use gristmill_support::process::Node;

/// Enough processes to keep two cores busy for longer than a join may go without progress.
const NODES: usize = 30;

fn spawn(flags: &[&str]) -> Node {
    Node::launch(Command::new(env!("CARGO_BIN_EXE_testkit_node")), flags)
}

#[test]
#[ignore = "long"]
fn many_processes_join_at_once() {
    let seed = spawn(&[]);
    let flags = ["--seed", &seed.address()];
    let nodes: Vec<Node> = (0..NODES).map(|_| spawn(&flags)).collect();
    // A node that fails to start prints `* failed`.
    let deadline = Instant::now() + Duration::from_secs(180);
    for node in &nodes {
        let printed = |what: &str| node.lines().iter().any(|line| line.starts_with(what));
        while !printed("* started") {
            assert!(!printed("* failed") && Instant::now() < deadline, "a node failed to join");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}
