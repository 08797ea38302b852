//! Clusters of processes under load, on PostgreSQL, in network namespaces, for the test `witness` and the benchmark
//! `failover`.

pub mod database;
pub mod deployment;
pub mod grains;
pub mod history;
mod memory;
pub mod program;
pub mod replica;
mod stress;
