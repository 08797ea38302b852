//! The command line and the admin server, with real nodes on loopback.
//!
//! A test blocks its own thread for requests and commands, while the nodes run on the workers of its runtime.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // a test may fail where it stands

mod access;
mod changes;
mod errors;
mod figures;
mod following;
mod health;
mod looking;
mod node;
mod site;
