//! The tables that requests read and write directly, without sending a message to an actor.

pub(super) mod activations;
pub(super) mod admission;
pub(super) mod backlog;
pub(super) mod checks;
pub(super) mod cpu;
pub(super) mod failed_starts;
pub(super) mod in_flight;
pub(super) mod lease;
pub(super) mod links;
pub(super) mod locations;
pub(super) mod memory;
pub(super) mod permits;
pub(super) mod send_queue;
pub(super) mod singletons;
pub(super) mod streams;
pub(crate) mod topics;
pub(super) mod view;
pub(super) mod wakes;
pub(super) mod wind_down;
pub(super) mod witness;
