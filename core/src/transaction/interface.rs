//! The inputs, effects and events of a [`Machine`](super::Machine).
//!
//! `C` is a caller that waits for a reply, `S` an SQL statement, and `E` a storage error. The machine treats them as
//! opaque.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, MemberId};

use super::batch::idempotency::IdempotencyKey;
use super::batch::turn::Transaction;
use super::outcome::{CallEvent, TurnOutcome, Verdict};
use super::stored::commit::{Appended, NewData, RowChange, Rows, Write};
use super::stored::format::{Due, StoredCall};
use super::{atomic, recovery, write_behind};

/// The external state that a machine may read while it handles an input.
#[derive(Clone, Copy)]
pub struct Environment<'a> {
    /// The wall clock, in milliseconds since 1970.
    pub now: u64,
    /// Whether another member is in the topology.
    pub is_alive: &'a dyn Fn(MemberId) -> bool,
    /// When a member last left the topology, or else when this one started, since it knows nothing of earlier crashes.
    pub last_departure: u64,
    /// `Some` while an old snapshot keeps deleted rows in the backend. Every row that has been or will be appended with
    /// at most this sequence number is visible to scans that begin afterwards.
    pub horizon: &'a dyn Fn() -> Option<u64>,
}

/// An input to the machine of an activation.
#[derive(Debug)]
pub enum Input<C, S, E> {
    /// The grain was notified to check for durable calls.
    Wake(Due),
    /// The timer of [`Effect::SetTimer`] has fired.
    Timer,
    /// The ticket of [`Effect::Enqueue`] is first in the mailbox. It stays there as long as the answer is
    /// [`Effect::RunTurn`] or [`Effect::Pause`].
    Ticket,
    /// The mailbox has calls with these idempotency keys, and the first one [needs a
    /// lookup](super::Machine::needs_lookup). No turn may begin until [`Scan::Answers`] has ended.
    LookUp(Vec<IdempotencyKey>),
    /// A call with an idempotency key is first in the mailbox.
    KeyedCall(IdempotencyKey, C),
    /// A method has finished. A non-transactional turn has no transaction.
    TurnEnded(C, TurnOutcome, Option<Box<Transaction<S>>>),
    /// A read waits for a stored snapshot. It may arrive at any time, also while a turn runs. After any verdict but
    /// [`Verdict::Read`] it can be repeated, on this activation if the machine is still open.
    Read(C),
    /// A non-transactional turn waits until this state and these index entries are stored.
    Save(C, NewData, Vec<(Bytes, RowChange)>),
    /// The answer to [`Effect::Prepare`].
    Prepare,
    /// The answer to [`Effect::Commit`], with the positions of the appended rows if the backend reports them.
    Committed(Result<Vec<Appended>, CommitError<E>>),
    /// The answer to [`Effect::Forward`]. If this caller is [confirmed](Verdict::Confirmed), it may pass that answer
    /// back. The caller of [`Input::TurnEnded`] is confirmed only if the part is stored.
    Answered(C, atomic::Answer<E>),
    /// The answer to [`Effect::Scan`].
    Scanned(Scan, Result<Rows, E>),
    /// The version of the grain's record, if it has one.
    Loaded(Load, Result<Option<u64>, E>),
    /// A stream or a job watches the state, which a late commit may have outdated.
    Watched,
    /// The grain is deactivating. Finished turns are still committed, and attempt markers are removed.
    Close,
    /// Like `Close`, but the process is exiting too, so attempt markers stay.
    Abort,
    /// Concerns changes that are written behind.
    WriteBehind(write_behind::Input<E>),
    /// Concerns a failed commit that the activation outlives.
    Recovery(recovery::Input),
}

/// Why a commit was not confirmed.
#[derive(Debug, Clone)]
pub enum CommitError<E> {
    /// A condition did not hold. Nothing was stored.
    Conflict(E),
    /// Nothing was stored.
    NotStored(E),
    /// The commit may have been applied, or may still be.
    Unknown(E),
    /// The database rejected a user's statement. Nothing was stored, and the turn has this outcome instead.
    Statement(E, TurnOutcome),
}

/// The purpose of a scan. At most one of each is in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scan {
    /// The next calls of the inbox.
    Inbox,
    /// The calls that are due.
    Schedule,
    /// The answers for idempotency keys.
    Answers,
    /// The rows that the next commit replaces.
    Commit,
    /// The receipt of the commit in doubt.
    Receipt,
}

/// The purpose of a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// The grain reads its state: see [`Machine::begin_load`](super::Machine::begin_load). The number counts the
    /// commits before the load.
    Grain(u64),
    /// Checks whether the activation is stale. The number is as for `Grain`.
    Check(u64),
    /// Determines whether a save with an unknown outcome was applied.
    Resolve,
    /// Determines whether the record or a row has caused a conflict.
    Conflict,
    /// Determines whether the commit in doubt or its fence was applied.
    Doubt,
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect<C, S, E> {
    /// Lets the turns run that are ready, so that they share a commit, and then answers with [`Input::Prepare`].
    Prepare,
    /// Stores all changes atomically.
    Commit(Write<S>),
    /// Passes an [atomic call](atomic) to its next grain, or commits it after its last part. The part has no write if
    /// the call stores nothing.
    Forward(Option<Box<Write<S>>>),
    /// Reads the first rows of each range, up to a limit for each, in ascending order.
    Scan(Scan, Vec<Range<Bytes>>, usize),
    /// Reads the version of the grain's record.
    Load(Load),
    /// Puts a ticket at the end of the mailbox.
    Enqueue,
    /// Begins no turn until the machine is [settled](super::Machine::is_settled), and then takes the ticket again.
    Pause,
    /// Runs a durable call, in a transactional turn.
    RunTurn(Box<StoredCall>),
    /// Runs the call of [`Input::KeyedCall`], in a transactional turn.
    RunKeyed(C),
    /// Answers a caller.
    Reply(C, Verdict<E>),
    /// Delivers [`Input::Timer`] after this delay.
    SetTimer(Duration),
    /// Notifies a grain of calls in its inbox. The message may be lost.
    WakeGrain(ClusterIdentity, Due),
    /// Before the next turn, waits until the machine is [settled](super::Machine::is_settled) and creates the grain
    /// again: its memory has changes that were rolled back. A grain with a snapshot never needs this.
    Reload,
    /// Deactivates the grain, without calling `on_deactivate`.
    Deactivate,
    /// Concerns changes that are written behind.
    WriteBehind(write_behind::Effect),
    /// Concerns a failed commit that the activation outlives.
    Recovery(recovery::Effect<S>),
}

/// An event emitted by the machine of an activation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event<E> {
    /// A commit changed the status of a durable call.
    Call(CallEvent),
    /// A commit failed, and the grain is deactivated.
    CommitFailed(E),
    /// Another version of the record was found, and the grain is deactivated.
    FoundStale,
    /// Durable calls could not be read, and wait for the next wake.
    ScanFailed(E),
    /// Concerns changes that are written behind.
    WriteBehind(write_behind::Event<E>),
    /// Concerns a failed commit that the activation outlives.
    Recovery(recovery::Event<E>),
}

impl fmt::Debug for Environment<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment").field("now", &self.now).finish_non_exhaustive()
    }
}
