//! Struct grains: `#[grain]` on an `impl` block. The struct is the state, and calls, states and rows are JSON.
//!
//! ```text
//!                ┌─ change ──► Cell ──► Changes: clone the snapshot, run the method, hand the clone to the machine
//!  StructHandle ─┤                                                                                  │
//!                └─ read ────► Reads: wait until the machine's latest snapshot is stored, run on it ◄┘
//! ```
//!
//! Changes run in the same cell and on the same transaction machine as the turns of trait grains. The machine holds the
//! state as a snapshot, and decides when a read may see it and when it is rolled back. A stream begins as a read.
//!
//! The snapshot also has the grain's [jobs](gristmill_core::transaction::job). A [`supervisor`] watches the stored
//! snapshots, and starts a [`runner`] for each attempt. The [`job`] function shares a [`run`] with its runner, which
//! records each step by calling the grain; [`job_turns`] handles those calls.

mod changes;
mod codec;
mod collection;
mod context;
#[cfg(feature = "contract")]
pub mod contract;
mod definition;
#[cfg(feature = "contract")]
mod endpoint;
mod handle;
mod job;
mod job_call;
mod job_turns;
mod losses;
mod reads;
mod reply;
mod request;
mod run;
mod runner;
mod state;
mod stream;
mod supervisor;
pub mod support;
mod testing;

pub use self::collection::{Collection, CollectionReader};
pub use self::definition::{GrainState, Job, View};
pub use self::job::{StepContext, StepError};
pub use self::job_call::JobCall;
pub use self::request::{AsCluster, ReadRequest, Request};
pub use self::stream::{ReplyStream, StreamRequest};
