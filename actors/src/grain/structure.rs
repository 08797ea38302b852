//! Struct grains: `#[grain]` on an `impl` block. The struct is the state, and calls, states and rows are JSON.
//!
//! ```text
//!                ┌─ change ──► Cell ──► Changes: clone the snapshot, run the method, hand the clone to the machine
//!  StructHandle ─┤                                                                                  │
//!                └─ read ────► Reads: wait until the machine's latest snapshot is stored, run on it ◄┘
//! ```
//!
//! Changes run in the same cell and on the same transaction machine as the turns of trait grains. The machine holds the
//! state as a snapshot, and decides when a read may see it and when it is rolled back.

mod changes;
mod codec;
mod collection;
mod context;
#[cfg(feature = "contract")]
pub mod contract;
mod definition;
mod handle;
mod reads;
mod request;
mod state;
pub mod support;
mod testing;

pub use self::collection::{Collection, CollectionReader};
pub use self::definition::{GrainState, View};
pub use self::request::{AsCluster, ReadRequest, Request};
