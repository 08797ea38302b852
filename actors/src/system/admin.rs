//! Health checks, reports and the commands of operators.

pub(crate) mod health;
pub(crate) mod operator;
pub mod report;
pub(crate) mod request;
