//! Runs the transaction [`Machine`] of an activation.
//!
//! A [`Driver`] owns a [`Pipeline`], a [`GrainBackend`], [`Readers`] and [`HeldMemory`]. None of them knows it.
//!
//! The features [`Flusher`], [`Recovery`] and `Participant` borrow the components that they need, and an [`Executor`]
//! for their inputs. They do not call each other: a step that needs two of them is a method of the driver.

mod actions;
mod background;
mod effects;
mod ending;
pub(super) mod flusher;
mod io;
pub(super) mod job_hooks;
mod keyed;
mod memory;
mod notifications;
mod open_turn;
#[cfg(feature = "serde")]
pub(super) mod participant;
#[cfg(feature = "serde")]
mod parts;
mod permit;
mod pipeline;
mod published;
mod read;
mod readers;
mod recovery;
mod refusals;
mod series;
#[cfg(feature = "serde")]
mod snapshots;
mod subscriptions;
mod turns;
mod waiter;

use std::ops::Range;
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::transaction::recovery::Durability;
use gristmill_core::transaction::{self, Due, Load, Scan, StoredCall, Write};
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity};
use gristmill_storage::{Sql, StorageError};

pub(crate) use self::actions::CommitStatus;
#[cfg(feature = "serde")]
pub(crate) use self::actions::MovedActions;
pub(crate) use self::background::Needs;
use self::flusher::{Flusher, FlusherState};
pub(crate) use self::keyed::KeyedStep;
use self::memory::HeldMemory;
pub(crate) use self::open_turn::OpenTurn;
#[cfg(feature = "serde")]
use self::participant::Participant;
pub(crate) use self::permit::TurnPermit;
use self::pipeline::{Pipeline, PipelineState};
use self::readers::Readers;
#[cfg(feature = "serde")]
pub(crate) use self::readers::Watched;
use self::recovery::Recovery;
pub(crate) use self::turns::TurnEnd;
pub(crate) use self::waiter::Caller;
use self::waiter::{CommitWaiter, WaiterKind};
use super::backend::GrainBackend;
use crate::call::{Envelope, ReplyTo};
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::runtime::environment::random;
use crate::telemetry::Telemetry;

type Machine = transaction::Machine<CommitWaiter, Sql, StorageError>;
type Input = transaction::Input<CommitWaiter, Sql, StorageError>;
type Out = transaction::Out<CommitWaiter, Sql, StorageError>;
type Effect = transaction::Effect<CommitWaiter, Sql, StorageError>;

/// Connects the machine of an activation to the storage backend.
pub(crate) struct Driver {
    pub(crate) pipeline: Pipeline,
    pub(crate) backend: GrainBackend,
    pub(crate) readers: Readers,
    pub(crate) memory: HeldMemory,
    cluster: ClusterContext,
    flusher: OnceLock<Box<FlusherState>>,
    /// `None` for a trait grain.
    durability: Option<Durability>,
    is_movable: bool,
    /// The kind has `on_deactivate`, as any trait grain may.
    has_last_turn: bool,
}

/// Runs the inputs of a pipeline. An input of one feature can cause the effects of any other.
trait Executor: Sync {
    /// Feeds an input to the machine, and performs its effects after releasing the lock. The last I/O is left in `io`.
    fn handle(&self, inner: MutexGuard<'_, PipelineState>, input: Input, io: &mut Option<Io>) -> Continuation;

    /// Performs I/O in another task.
    fn spawn(&self, io: Io);

    /// Like [`handle`](Self::handle), but spawns all I/O in other tasks.
    fn submit(&self, inner: MutexGuard<'_, PipelineState>, input: Input) -> Continuation {
        let mut io = None;
        let next = self.handle(inner, input, &mut io);
        if let Some(io) = io {
            self.spawn(io);
        }
        next
    }
}

/// An effect that has to wait.
enum Io {
    Prepare,
    Sleep(Duration),
    Commit(Write<Sql>),
    CommitWithLease(Box<Write<Sql>>),
    Fence(Box<Write<Sql>>),
    Scan(Scan, Vec<Range<Bytes>>, usize),
    Load(Load),
    Wake(ClusterIdentity, Due),
}

/// The effects that the task which submitted the input must perform.
#[derive(Default)]
struct Continuation {
    durable: Option<Box<StoredCall>>,
    keyed: Option<ReplyTo>,
    lookup: Lookup,
    pauses: bool,
}

/// The stored replies to look up.
#[derive(Default)]
struct Lookup {
    ranges: Vec<Range<Bytes>>,
    /// The number of rows to read from each range.
    limit: usize,
}

impl Driver {
    pub(crate) fn new(
        storage: Store,
        cluster: ClusterContext,
        grain: Arc<ClusterIdentity>,
        (activation, epoch): (ActivationId, ActivationEpoch),
    ) -> Self {
        let machine = Machine::new(Arc::clone(&grain), cluster.original_node().me.id, epoch, random());
        Self {
            pipeline: Pipeline::new(machine),
            backend: GrainBackend::new(storage, cluster.clone(), grain, activation),
            cluster,
            readers: Readers::default(),
            memory: HeldMemory::default(),
            flusher: OnceLock::new(),
            durability: None,
            is_movable: false,
            has_last_turn: true,
        }
    }

    /// `None` if the kind has no write-behind methods.
    #[inline]
    pub(crate) fn flusher<'a>(self: &'a Arc<Self>) -> Option<Flusher<'a>> {
        Some(Flusher { state: self.flusher.get()?, pipeline: &self.pipeline, executor: self, backend: &self.backend })
    }

    #[inline]
    pub(crate) fn recovery<'a>(self: &'a Arc<Self>) -> Recovery<'a> {
        Recovery { pipeline: &self.pipeline, executor: self, backend: &self.backend, memory: &self.memory }
    }

    #[cfg(feature = "serde")]
    pub(crate) fn participant<'a>(self: &'a Arc<Self>) -> Participant<'a> {
        Participant { pipeline: &self.pipeline, executor: self, backend: &self.backend, readers: &self.readers }
    }

    pub(crate) fn storage(&self) -> &Store {
        &self.backend.storage
    }

    pub(crate) fn grain(&self) -> &ClusterIdentity {
        &self.backend.grain
    }

    pub(crate) fn telemetry(&self) -> &Telemetry {
        &self.node().telemetry
    }

    /// Whether it is a `memory` grain that is not local. Its one-way messages wait in an outage, or they would be lost.
    #[inline]
    pub(crate) const fn is_memory_grain(&self) -> bool {
        matches!(self.durability, Some(Durability::Memory))
    }

    /// `false` only for a struct grain with a stored state that has no record, and no pending commit.
    pub(crate) fn may_have_record(&self) -> bool {
        !matches!(self.durability, Some(Durability::Stored))
            || !self.pipeline.is_settled()
            || self.pipeline.has_record()
    }

    #[inline]
    fn node(&self) -> &Arc<Node> {
        self.cluster.original_node()
    }

    pub(crate) fn enqueue_hint(&self, hint: Envelope) {
        if let Some(handle) = self.cluster.activation_handle(self.backend.activation) {
            // It is rejected only if the activation is ending.
            let _ = handle.deliver_late(hint);
        }
    }

    const fn is_struct_grain(&self) -> bool {
        self.durability.is_some()
    }

    /// Whether it is a `movable` struct grain.
    pub(crate) const fn is_movable(&self) -> bool {
        self.is_movable
    }

    /// Checks for pending durable calls.
    pub(crate) fn wake(self: &Arc<Self>, due: Due) {
        let is_wake_up = matches!(&*due.calls, [call] if call.id == transaction::job::wake_up_id()[..]);
        if is_wake_up && self.readers.job_hooks().is_some_and(|jobs| jobs.try_wake_up()) {
            return;
        }
        self.submit(self.pipeline.lock(), Input::Wake(due));
    }
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Driver").field("grain", &self.backend.grain).finish_non_exhaustive()
    }
}
