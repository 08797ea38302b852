//! The rules that all durable work follows: durable calls, scheduled calls, jobs, and the messages of durable topics.
//! This module is shared by the crates of Gristmill and is not a stable API.
//!
//! Each rule is one module, which knows nothing of how the work is stored. Points in time are milliseconds since 1970
//! on the member's wall clock.

pub mod concurrency;
pub mod poison;
pub mod priority;
pub mod recurrence;
pub mod retry;
