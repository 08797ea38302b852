//! The data that crosses the boundary of the machine: inputs, effects, events, statistics and wire messages.

pub(super) mod event;
pub(super) mod message;
pub(super) mod stats;
pub(super) mod wire;
