//! Properties of the state machines, through their public API.

mod golden_hashes;
mod gossip_convergence;
mod membership_laws;
mod membership_wire;
