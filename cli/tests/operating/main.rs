//! Tests the CLI and the admin server against real nodes on loopback.
//!
//! A test blocks its own thread on requests and commands, while the nodes run on its runtime's worker threads.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // tests may panic

mod access;
mod bank;
mod calls;
mod data;
mod errors;
mod follow;
mod health;
mod incidents;
mod jobs;
mod limits;
mod metrics;
mod node;
mod operations;
mod passwords;
mod queues;
mod read_only;
mod server;
