//! Transactional turns and durable calls. This module is shared by the crates of Gristmill and is not a stable API,
//! except for the types that `gristmill` re-exports: [`Record`], [`StateChange`], [`NewState`], [`RowChange`],
//! [`Order`] and [`DurableCallStatus`].
//!
//! # Guarantees
//! - Everything that a transactional turn changes and sends is stored in one commit. No reply is sent before the
//!   commits that it depends on, unless the change is [written behind](write_behind).
//! - A durable call is a row in the inbox of its target (a transactional outbox). The commit that handles it removes
//!   the row, and fails if the row is gone. So the call takes effect once, however often it is attempted.
//! - Each commit is conditional on the version of the grain's record that it replaces (optimistic concurrency). An
//!   activation that has seen another version makes no further commits.
//! - A grain with snapshots outlives a failed commit: see [`recovery`].
//! - The turns of several grains can share one commit: see [`atomic`].
//! - A read gets the [`Snapshot`] of the last turn that has succeeded, once that turn is stored. It waits for two
//!   commits at most, and passes turns that need more, or that are still running.
//!
//! ```text
//!  turn of alice ──commit──► alice's state, a row in bob's inbox ──wake──► bob runs the call
//!                                                                           └─commit─► bob's state, the row removed
//! ```
//!
//! A commit that timed out may still be applied at any later time, two activations of a grain may overlap, wakes may be
//! lost, and clocks may be skewed. So no rule relies on a timeout: each change that depends on a read carries a
//! condition that the storage backend checks.
//!
//! `actors/src/persistence.rs` follows one such call through the files of both crates.
//!
//! # Machines
//! | machine | one per | decides |
//! | --- | --- | --- |
//! | [`Machine`] | activation with persistent data | commits, replies, idempotency keys, retries, deletion |
//! | [`job::Jobs`] | activation with jobs | which activation runs a job, its steps and retries; it writes to turns |
//! | [`Sweeper`] | slot and [`Sweep`] | which grains to wake, because a wake was lost or a scheduled call is due |
//! | [`Upkeep`] | slot and [`Job`] | expiry of answers and calls, repair of damaged rows, counts for operators |
//!
//! `gristmill-testkit` runs them all in its simulator. Points in time are milliseconds since 1970 on the member's wall
//! clock.

pub mod atomic;
mod batch;
mod changes;
mod delivery;
pub mod erasure;
pub mod inspection;
mod interface;
pub mod job;
mod machine;
mod outcome;
pub mod recovery;
mod refusals;
mod retry;
mod row_read;
pub mod series;
mod slot;
mod snapshot;
mod stored;
#[cfg(test)]
mod tests;
pub mod write_behind;

pub use self::batch::atomic_keys::{AtomicKeys, derived_key};
pub use self::batch::hook::Hook;
pub use self::batch::idempotency::IdempotencyKey;
pub use self::batch::key_scope::scoped_key;
pub use self::batch::pipeline::{MAX_BYTES, MAX_ROWS, MAX_TURNS};
pub use self::batch::turn::{Limit, MAX_CALLS, MAX_CHANGES, Outgoing, Transaction};
pub use self::changes::{DurableCallStatus, Entry};
pub use self::delivery::reader::MAX_WINDOW;
pub use self::interface::{CommitError, Effect, Environment, Event, Input, Load, Scan};
pub use self::machine::{Machine, Out};
pub use self::outcome::{CallEvent, Rejection, TurnOutcome, Verdict};
pub use self::refusals::RefusalLog;
pub(crate) use self::retry::truncated;
pub use self::row_read::{RowRead, RowScan};
pub use self::slot::orphans::PossibleOrphans;
pub use self::slot::sweeper::{Request, Response, Sweep, Sweeper};
pub use self::slot::upkeep::{Census, Job, Upkeep};
pub use self::snapshot::Snapshot;
pub use self::stored::canonical::{encode_canonical, into_canonical, sort_maps};
pub use self::stored::commit::{Appended, NewData, NewState, Order, Record, RowChange, Rows, StateChange, Write};
pub use self::stored::format::{
    Due, DueCall, MAX_KEY_BYTES, OriginalHashes, STORED_TOPIC_KIND, StoredAnswer, StoredCall, StoredJob, StoredTrace,
    Successor,
};
pub use self::stored::index_scan::IndexScan;
pub use self::stored::{encoded, keys, subscription};
pub use crate::work::poison::MAX_DEATHS;
