//! In-process clusters: the guarantees that members give each other and their callers.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // a test fails by panicking

mod addresses;
mod api;
mod churn;
mod clients;
mod connections;
mod contract;
mod control_thread;
mod downing;
mod gossip;
mod grains;
mod handover;
mod lifecycle;
mod links;
mod log_lines;
mod membership;
mod monitoring;
mod operations;
mod order;
mod placement;
mod real_time;
mod redelivery;
mod requests;
mod superseding;
mod supervision;
mod test_cluster;
mod topics;
mod unknown_methods;
mod upgrades;
mod witness;
