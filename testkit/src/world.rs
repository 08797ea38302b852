//! A seeded simulation of real nodes with the user's grains.
//!
//! Each simulated process is a paused current-thread Tokio runtime, and all of them run on one thread. A crash drops
//! the runtime, and a stall does not run it. The network and the database exist outside the processes, so a commit can
//! outlive its caller. Design decision 42 has the reasons.
//!
//! ```text
//! search ── plan ──> engine ── runs ──> process: a member, or the client with the test's body (`handle`)
//!   ^                  │  ^                │ turns, steps, commits      │ bytes, operations
//!   └──── history ─────┘  └─── faults ── injector                    network, database
//! ```

mod backup;
mod builder;
mod caller;
mod database;
mod engine;
mod fault;
mod handle;
mod history;
mod host;
mod injector;
pub mod internal;
mod network;
mod node;
mod panics;
mod plan;
mod process;
mod queue;
mod random;
mod report;
mod search;
mod settings;
mod settle;
mod socket;
mod state;
mod storage;
mod systematic;
mod waits;

pub use self::builder::{WorldBuilder, simulate};
pub use self::fault::FaultKind;
pub use self::handle::World;
