//! The rules that all durable work follows: durable calls, scheduled calls, jobs, and the messages of durable topics.
//! This module is shared by the crates of Gristmill and is not a stable API.
//!
//! Each rule is one module, which knows nothing of how the work is stored. Points in time are milliseconds since 1970
//! on the member's wall clock.
//!
//! # Giving up
//! Work is given up after a refusal or a final failure, after [too many crashes](poison), or after
//! [a day](retry::FALLBACK_TIMEOUT). That day depends on the work:
//!
//! | work | the day |
//! | --- | --- |
//! | a call with a fallback | passes even if its target never activates; by the clocks of its sender and a member |
//! | a job with a fallback | must be one of failures; it restarts when the job records a step or reaches its wait |
//! | a message of a topic | counts from the publication; its handler must also fail over ten times in a row |
//!
//! No attempt or error is recorded if the kind has no host, the grain cannot activate, the backend fails or a member
//! stops. Work that waits for a [limit of its kind](concurrency) does not fail either, and delays no caller.

pub mod concurrency;
pub mod poison;
pub mod priority;
pub mod recurrence;
pub mod retry;
