//! Runs the changes, reads and streams of a struct grain on the member that hosts it.
//!
//! ```text
//!                ┌─ change ──► Cell ──► Changes: clone the snapshot, run the method, hand the clone to the machine
//!  StructHandle ─┤                                                                                  │
//!                └─ read ────► reads: wait until the machine's latest snapshot is stored, run on it ◄┘
//! ```
//!
//! Changes run in the same cell and on the same transaction machine as the turns of trait grains. The machine holds the
//! state as a snapshot, and decides when a read may see it and when it is rolled back. A stream begins as a read.

pub(super) mod changes;
mod creation;
mod flush;
pub(super) mod handle;
mod kind;
mod move_check;
mod moving;
mod presence;
mod reads;
pub(super) mod reply;
mod timers;
