//! Deterministic simulations of the core state machines on a virtual clock.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod determinism;
mod measurements;
mod membership;
mod planted;
mod schedules;
mod storage;
mod transactions;
mod witness;
