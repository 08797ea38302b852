//! End-to-end tests of the database as witness. Members, clients and PostgreSQL each run in a network namespace.
//!
//! Every node reads and writes persistent grains continuously, while a test injects one fault after another. Finally
//! the [`oracle`] looks for overlapping activations, lost writes and stale reads. No test asserts how long a failover
//! takes; the benchmark `failover` measures that.
//!
//! These tests need root, `ip` and PostgreSQL, and some need `nft`. They are skipped like those in `e2e/netns.rs`. A
//! failing test prints its steps and the logs of its nodes, with times from the same clock as the history.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod crashes;
mod credentials;
mod databases;
mod guide;
mod oracle;
mod overload;
mod partitions;
mod restarts;
mod scenario;
