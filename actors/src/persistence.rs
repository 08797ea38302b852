//! Layer 6: performs the effects of the state machines in [`gristmill_core::transaction`], and queries stored data.
//!
//! # The path of a transaction
//! A caller runs `alice.pay(…).once(key)`, which sends a durable call to bob. The rules are in
//! `core/src/transaction/`, here called *core*.
//!
//! 1. `grain/cell/transactions.rs` holds the call while its key is looked up (*core* `batch/idempotency.rs`). Most new
//!    keys need no lookup, thanks to *core* `batch/key_filter.rs`. An activation looks up the keys in its mailbox
//!    together with its record (`driver/read.rs`).
//! 2. The method runs on a clone of the state (`grain/struct_grain/host/changes.rs`). *core* `batch/turn.rs` collects
//!    its effects, and *core* `row_read.rs` merges stored rows with pending changes.
//! 3. `driver/turns.rs` passes the turn to the activation's `Machine`, which adds it to a batch (*core*
//!    `batch/pipeline.rs`). The next turn starts at once.
//! 4. *core* `machine/committing.rs` makes one commit of the state, the reply and a row in bob's inbox. It goes through
//!    `node/store.rs` to the backend, which may combine the commits of many grains
//!    (`storage/src/backend/postgres/batch.rs`).
//! 5. The caller gets its reply, and bob is woken. If that wake is lost, *core* `slot/sweeper.rs` finds the row.
//! 6. Bob's machine takes the call from the wake, or else reads his inbox, and queues a ticket in his mailbox. *core*
//!    `delivery/reader.rs` hands out the calls in order, and writes attempt markers.
//! 7. Bob's commit removes the row. After an error, *core* `retry.rs` moves it to his schedule or to the dead letters.
//!
//! After a failed commit, the running turn fails too. *core* `machine/recovering.rs` undoes, retries or fences the
//! commit through `driver/io.rs`, and `grain/cell/transactions.rs` resumes the machine before the next turn.
//!
//! A write-behind change takes `driver/flusher.rs` instead, and replies at once. *core* `machine/flushing.rs` asks for
//! a flush on a timer, in a drain or before a commit, and `grain/struct_grain/host/flush.rs` encodes the latest
//! snapshot. A last flush that fails goes into the grain's parcel (*core* `write_behind/parked.rs`), and
//! `parked_flush.rs` stores it before the next activation.
//!
//! In the background, *core* `slot/upkeep.rs` expires stored replies, sends overdue fallbacks, repairs rows and counts
//! calls. The rules that all durable work shares are in `core/src/work/`.

pub(crate) mod answers;
mod backend;
mod calls;
mod change;
pub(crate) mod cleanup;
mod delete;
mod driver;
pub(crate) mod effects;
#[cfg(test)]
mod golden;
pub(crate) mod index_status;
pub(crate) mod inspect;
mod moved_commit;
pub(crate) mod orphans;
mod parked_flush;
pub(crate) mod query;
pub(crate) mod wakes;

pub use self::calls::{DurableCall, DurableCallPage, DurableCalls, RefusedCall};
#[cfg(feature = "serde")]
pub(crate) use self::driver::flusher::FlushHost;
pub(crate) use self::driver::job_hooks::DeletingTurn;
#[cfg(feature = "serde")]
pub(crate) use self::driver::job_hooks::JobHooks;
#[cfg(feature = "serde")]
pub(crate) use self::driver::participant::{KeyCheck, PartCaller};
pub(crate) use self::driver::{Caller, CommitStatus, Driver, KeyedStep, Needs, OpenTurn, TurnEnd, TurnPermit};
#[cfg(feature = "serde")]
pub(crate) use self::driver::{MovedActions, Watched};
pub(crate) use self::moved_commit::resolve_moved_commit;
pub(crate) use self::parked_flush::store_parked_flush;
