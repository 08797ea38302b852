//! The rules of live grains, on simulated real nodes.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // also in test helpers

mod configuration;
mod deactivation_timeout;
mod errors;
mod following;
mod handover;
mod harness;
mod hooks;
mod idle_actors;
mod joins;
mod local_kinds;
mod memory_budget;
mod message_types;
mod movable;
mod moves;
mod planned_ends;
mod presence;
mod recovery;
mod schedules;
mod services;
mod singletons;
mod supervision;
mod timeouts;
mod timers;
mod topics;
mod uneven_load;
mod unsaved;
mod warm_up;
mod write_behind;
