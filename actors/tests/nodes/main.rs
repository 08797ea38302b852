//! Nodes that are started without the test kit.

mod providers;
mod ractor;
pub mod typed;
