//! Whole clusters in one process: what the members of one promise to each other and to their callers.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // a test may fail where it stands

mod addresses;
mod downing;
mod following;
mod gossip;
mod grains;
mod handover;
mod lifecycle;
mod links;
mod membership;
mod operating;
mod order;
mod passing;
mod placement;
mod requests;
mod superseding;
mod topics;
mod unknown;
mod updates;
