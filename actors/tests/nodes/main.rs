//! Nodes that are started without the test kit.

mod cluster;
mod providers;
mod ractor;
mod transactions;
pub mod typed;
