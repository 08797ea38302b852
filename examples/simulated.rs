//! The simulation tests of the examples. Start with `bank/simulation.rs`; `docs/guide/simulation.md` is the guide.
//!
//! In your own program, such a test is a `#[cfg(test)]` module next to the grains. These share one binary, which is
//! faster to build.
#![cfg(test)]

#[path = "bank/accounts.rs"]
mod accounts;
#[path = "bank/simulation.rs"]
mod bank;

#[path = "auction/simulation.rs"]
mod auction;
#[path = "auction/house.rs"]
mod house;

#[path = "assistant/simulation.rs"]
mod assistant;
#[path = "assistant/grains.rs"]
mod grains;
#[path = "assistant/fakes.rs"]
mod services;

#[path = "tutorial/tests/simulation.rs"]
#[rustfmt::skip] // the tutorial has a line width of its own
mod tutorial;
