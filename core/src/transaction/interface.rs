//! The inputs, effects and events of a [`Machine`](super::Machine).
//!
//! `C` is a caller that waits for a reply, `S` an SQL statement, and `E` an error of the storage. The machine only
//! passes them on.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, MemberId, Payload};

use super::commit::{NewData, RowChange, Rows, Write};
use super::format::{Due, StoredAnswer, StoredCall};
use super::idempotency::IdempotencyKey;
use super::turn::Transaction;

/// What a machine may know of the world while it handles an input.
#[derive(Clone, Copy)]
pub struct Environment<'a> {
    /// The wall clock, in milliseconds since 1970.
    pub now: u64,
    /// Whether another member is in the topology.
    pub is_alive: &'a dyn Fn(MemberId) -> bool,
}

/// What has happened to an activation.
#[derive(Debug)]
pub enum Input<C, S, E> {
    /// The grain has been told to look for durable calls.
    Wake(Due),
    /// The time of [`Effect::SetTimer`] has passed.
    Timer,
    /// The ticket of [`Effect::Enqueue`] is first in the mailbox. It stays there as long as the answer is
    /// [`Effect::RunTurn`] or [`Effect::Pause`].
    Ticket,
    /// The mailbox has calls with these idempotency keys, and the first one [needs a
    /// lookup](super::Machine::needs_lookup). No turn may begin until [`Scan::Answers`] has ended.
    LookUp(Vec<IdempotencyKey>),
    /// A call with an idempotency key is first in the mailbox.
    KeyedCall(IdempotencyKey, C),
    /// A method has ended. A turn that is not transactional has no transaction.
    TurnEnded(C, Outcome, Option<Box<Transaction<S>>>),
    /// A turn that is not transactional waits until this state and these index entries are stored.
    Save(C, NewData, Vec<(Bytes, RowChange)>),
    /// The answer to [`Effect::Flush`].
    Flush,
    /// The answer to [`Effect::Commit`].
    Committed(Result<(), CommitError<E>>),
    /// The answer to [`Effect::Scan`].
    Scanned(Scan, Result<Rows, E>),
    /// The version of the grain's record, if it has one.
    Loaded(Load, Result<Option<u64>, E>),
    /// The activation ends. Turns that have ended are still committed, and attempt markers are removed.
    Close,
    /// As `Close`, but the process ends too, so that attempt markers stay.
    Abort,
}

/// How a method has ended.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// With a reply.
    Returned {
        /// The name of the message.
        name: String,
        /// Its bytes.
        data: Payload,
    },
    /// With an error that is final.
    Rejected(Rejection),
    /// With another error, a panic or a timeout.
    Failed(String),
    /// With an error, after the storage had failed to read. This does not count as an attempt.
    Interrupted,
}

/// An error with which a grain would answer again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rejection {
    /// The code as it is sent.
    pub code: String,
    /// The text for people.
    pub message: String,
    /// The details for programs.
    pub details: BTreeMap<String, String>,
}

/// Why a commit was not confirmed.
#[derive(Debug, Clone)]
pub enum CommitError<E> {
    /// A condition did not hold. Nothing was stored.
    Conflict(E),
    /// Nothing was stored.
    NotStored(E),
    /// It may have been stored, or may still be.
    Unknown(E),
    /// The database has rejected a statement of the user. Nothing was stored, and the turn has this outcome instead.
    Statement(E, Outcome),
}

/// The purpose of a scan. One of each is in flight at most.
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
}

/// The purpose of a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// The grain reads its state: see [`Machine::begin_load`](super::Machine::begin_load). The number counts the
    /// commits before the load.
    Grain(u64),
    /// Whether the activation is stale. The number is the same.
    Check(u64),
    /// Whether a save with an unknown outcome was stored.
    Resolve,
}

/// What the driver has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect<C, S, E> {
    /// Lets the turns run that are ready, so that they share a commit, and then answers with [`Input::Flush`].
    Flush,
    /// Stores all changes or none.
    Commit(Write<S>),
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
    /// Answers with [`Input::Timer`] after so many milliseconds.
    SetTimer(u64),
    /// Tells a grain to scan its inbox. The message may be lost.
    WakeGrain(ClusterIdentity),
    /// Before the next turn, waits until the machine is [settled](super::Machine::is_settled) and creates the grain
    /// again: its memory has changes that were rolled back.
    Reload,
    /// Ends the activation, without `on_deactivate`.
    Deactivate,
}

/// What a caller is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict<E> {
    /// The result of its own turn or save stands.
    Confirmed,
    /// Its idempotency key has this answer.
    Duplicate(Box<StoredAnswer>),
    /// Its idempotency key was used for another message.
    KeyReused,
    /// The storage has failed with this error.
    Failed(E),
    /// Nothing of the call was stored, since the activation is stale or has lost an earlier commit.
    Aborted,
}

/// What an activation reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event<E> {
    /// A commit has stored this about a call.
    Call(CallEvent),
    /// A commit has failed, and the activation ends.
    CommitFailed(E),
    /// Another version of the record was found, and the activation ends.
    FoundStale,
    /// Durable calls could not be read, and wait for the next wake.
    ScanFailed(E),
}

/// What has become of a durable call. It is reported when it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // the fields describe the call
pub enum CallEvent {
    /// It has failed, and is retried after so many milliseconds.
    Retried { target: ClusterIdentity, method: String, error: String, backoff: u64 },
    /// It was rejected or has expired, and its fallback is sent.
    FellBack { target: ClusterIdentity, method: String, error: String },
    /// It was rejected, and has no fallback.
    DeadLettered { target: ClusterIdentity, sender: Option<ClusterIdentity>, method: String, error: String },
    /// A turn has cancelled a call, given by its method or name, that was not scheduled.
    CancelMissed { grain: ClusterIdentity, call: String },
}

impl CallEvent {
    pub(super) fn quarantined(call: StoredCall) -> Self {
        Self::DeadLettered { target: call.target(), sender: None, method: call.method, error: call.refusal }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

impl fmt::Debug for Environment<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment").field("now", &self.now).finish_non_exhaustive()
    }
}
