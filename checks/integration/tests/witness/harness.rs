//! Clusters of processes under load, on PostgreSQL, in network namespaces. The benchmark `failover` includes this file.

#[path = "database.rs"]
pub(crate) mod database;
#[path = "deployment.rs"]
pub(crate) mod deployment;
#[path = "firewall.rs"]
mod firewall;
#[path = "../storage/folder.rs"]
pub(crate) mod folder;
#[path = "grains.rs"]
pub(crate) mod grains;
#[path = "history.rs"]
pub(crate) mod history;
#[path = "../e2e/lab.rs"]
#[allow(dead_code, reason = "the end-to-end tests use more of it")]
pub(crate) mod lab;
#[path = "latency.rs"]
mod latency;
#[path = "../storage/postgres.rs"]
#[allow(dead_code, reason = "the storage tests use more of it")]
mod postgres;
#[path = "../e2e/process.rs"]
#[allow(dead_code, reason = "the end-to-end tests use more of it")]
pub(crate) mod process;
#[path = "program.rs"]
pub(crate) mod program;
#[path = "replica.rs"]
pub(crate) mod replica;
#[path = "../storage/standby.rs"]
mod standby;
#[path = "stress.rs"]
mod stress;
