//! Health checks, reports and operator commands.

pub(crate) mod erasure;
pub(crate) mod health;
pub(crate) mod operator;
pub mod report;
pub(crate) mod request;
pub(crate) mod timeouts;
