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
//!
//! # The path of a read
//! 1. `handle.rs` passes changes to the mailbox, and reads to `reads.rs`.
//! 2. `persistence/driver/snapshots.rs` gets the latest snapshot once it is stored, as
//!    `core/src/transaction/machine/reads.rs` decides.
//! 3. The method runs in `runtime/work_queue.rs`, or in a task of its own if it may wait.
//! 4. A stream then moves to a task of the activation (`grain/stream.rs`). At the reader, `request/stream.rs` pulls up
//!    to two batches ahead, and `core/src/stream.rs` decides when a pull is answered.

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
