//! An activation's part in a [move](gristmill_core::placement::moves): the parcel that it starts from, and the one that
//! it leaves.
#![cfg_attr(not(feature = "serde"), allow(dead_code, reason = "most parts of a parcel belong to struct grains"))]

use std::borrow::Cow;
use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use gristmill_core::departure::Next;
use gristmill_core::placement::beginning::Beginning;
use gristmill_core::placement::deactivation::{Ending, Unsaved};
use gristmill_core::placement::moves::SealedParcel;
use prost::Message;

use super::GrainContext;
use crate::call::parcel::{self, CommitInDoubt, MovedMemory, Parcel};
use crate::runtime::sync::lock;
use crate::telemetry::losses::Loss;
use crate::telemetry::{observer, warn_throttled};

const MAX_CAUSE_CHARS: usize = 400;

/// Exists only while an activation starts from a parcel, or once it has packed one.
#[derive(Debug, Default)]
pub(super) struct Parcels {
    arrived: Option<Arrived>,
    packed: Parcel,
}

impl Parcels {
    pub(super) const fn is_arriving(&self) -> bool {
        self.arrived.is_some()
    }
}

#[derive(Debug)]
struct Arrived {
    parcel: Arc<Parcel>,
    failed_starts: u32,
    /// Why the grain has not got the message that was handed over. That is a loss only if its start succeeds.
    unread_cause: Option<Cow<'static, str>>,
}

impl GrainContext {
    /// In [`on_deactivate`](super::Grain::on_deactivate), leaves a message for the next activation, which reads it with
    /// [`handed_over`](Self::handed_over). That activation starts without a caller. It needs no storage backend.
    ///
    /// This does nothing unless the grain moves because a member joins, leaves or is drained. A message that does not
    /// fit into a frame is dropped, which is logged and counted in `lost_moved_states`. A struct grain uses
    /// `#[grain(memory, movable)]` instead. A hosted actor calls these two methods in `post_stop` and `pre_start`.
    ///
    /// ```
    /// use gristmill::{Call, DeactivationReason, Grain, GrainContext, GrainError, Reply};
    ///
    /// struct Visits(u64);
    ///
    /// impl Grain for Visits {
    ///     async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
    ///         self.0 = context.handed_over().unwrap_or_default();
    ///         Ok(())
    ///     }
    ///
    ///     async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
    ///         self.0 += 1;
    ///         Reply::empty()
    ///     }
    ///
    ///     async fn on_deactivate(&mut self, _: DeactivationReason, context: &GrainContext) {
    ///         context.hand_over(&self.0);
    ///     }
    /// }
    /// ```
    #[doc(alias("migrate", "movable", "handoff"))]
    pub fn hand_over(&self, message: &impl Message) {
        self.hand_over_encoded(&|| message.encode_to_vec());
    }

    /// In [`on_activate`](super::Grain::on_activate), returns what the previous activation has
    /// [handed over](Self::hand_over). It is never the message of an earlier one.
    ///
    /// Returns `None` after any other end of that activation, such as idleness or a crash, and outside `on_activate`.
    /// So it does for a message that cannot be decoded, which is logged and counted in `lost_moved_states`.
    #[must_use]
    pub fn handed_over<M: Message + Default>(&self) -> Option<M> {
        match M::decode(self.read_handed_over()?) {
            Ok(message) => Some(message),
            Err(error) => {
                self.reject_handed_over(&error);
                None
            }
        }
    }

    fn hand_over_encoded(&self, encode: &dyn Fn() -> Vec<u8>) {
        // An earlier message could be older than the grain's last turn.
        if !self.has_begun_hook() {
            let identity = &self.identity;
            warn_throttled!(self.cluster.original_node(), %identity, "hand_over has no effect outside on_deactivate");
        } else if self.is_moving() {
            let message = encode().into();
            self.pack(|parcel| parcel.handed_over = Some(message));
        }
    }

    fn reject_handed_over(&self, error: &prost::DecodeError) {
        self.with_arrived(|arrived| arrived.unread_cause = Some(error.to_string().into()));
    }

    fn read_handed_over(&self) -> Option<Bytes> {
        self.with_arrived(|arrived| {
            arrived.unread_cause = None;
            arrived.parcel.handed_over.clone()
        })?
    }
}

/// The start.
impl GrainContext {
    pub(crate) fn start_from(&self, sealed: &SealedParcel) {
        let mut parcel = match Parcel::decode(sealed.contents.clone()) {
            Ok(parcel) => parcel,
            Err(error) => return self.report_loss(Loss::of_parcel(sealed.has_flush), &error),
        };
        if let Some(cause) = parcel.drop_cause.take_if(|_| parcel.in_doubt.is_none()) {
            self.report_loss(Loss::MovedState, &cause);
        }
        if !parcel.is_empty() {
            observer::state_arrived(&self.identity);
        }
        let unread_cause = parcel.handed_over.is_some().then_some("on_activate has not called handed_over".into());
        let arrived = Arrived { parcel: Arc::new(parcel), failed_starts: sealed.failed_starts, unread_cause };
        lock(&self.shared.background).parcels.get_or_insert_default().arrived = Some(arrived);
        self.beginning().update(Beginning::begin_arrival);
    }

    /// The parcel from which this activation starts, until it is active.
    pub(crate) fn arrived_parcel(&self) -> Option<Arc<Parcel>> {
        self.with_arrived(|arrived| Arc::clone(&arrived.parcel))
    }

    /// The flush in that parcel.
    pub(super) fn arrived_flush(&self) -> Option<Bytes> {
        self.with_arrived(|arrived| arrived.parcel.flush.clone())?
    }

    /// Records that the flush is stored or reported as lost.
    pub(crate) fn forget_arrived_flush(&self) {
        self.change_arrived(|parcel| parcel.flush = None);
    }

    /// The commit in that parcel whose outcome is unknown.
    pub(super) fn arrived_doubt(&self) -> Option<CommitInDoubt> {
        self.with_arrived(|arrived| arrived.parcel.in_doubt.clone())?
    }

    /// Replaces that commit by the state that holds.
    pub(super) fn resolve_arrived_doubt(&self, memory: MovedMemory) {
        self.change_arrived(|parcel| parcel.set_memory(memory));
    }

    fn change_arrived(&self, change: impl FnOnce(&mut Parcel)) {
        self.with_arrived(|arrived| change(Arc::make_mut(&mut arrived.parcel)));
        // An empty parcel is no reason to run hooks, which could undo a stop or a deletion.
        let is_used_up = |parcels: &mut Box<Parcels>| parcels.arrived.as_ref().is_some_and(|it| it.parcel.is_empty());
        lock(&self.shared.background).parcels.take_if(is_used_up);
    }

    /// Forgets the parcel, which the first turn outdates. Another version of the program may have packed parts that
    /// this one has not used.
    pub(super) fn finish_arrival(&self) {
        let parcels = lock(&self.shared.background).parcels.take_if(|parcels| parcels.arrived.is_some());
        let Some(Arrived { parcel, unread_cause, .. }) = parcels.and_then(|it| it.arrived) else { return };
        if parcel.memory.is_some() && !self.known_driver().is_some_and(|driver| driver.is_movable()) {
            self.report_loss(Loss::MovedState, &"its kind is not movable in this version of the program");
        } else if let Some(cause) = unread_cause {
            self.report_loss(Loss::MovedState, &cause);
        }
    }

    fn with_arrived<T>(&self, access: impl FnOnce(&mut Arrived) -> T) -> Option<T> {
        lock(&self.shared.background).parcels.as_mut()?.arrived.as_mut().map(access)
    }
}

/// The end.
impl GrainContext {
    /// Whether the grain drains for a move, and keeps what it packs.
    pub(crate) fn is_moving(&self) -> bool {
        self.ending().is_some_and(Ending::is_moving)
    }

    /// Whether the grain has run its last turn.
    pub(crate) fn has_begun_hook(&self) -> bool {
        self.ending().is_some_and(Ending::has_begun_hook)
    }

    /// Whether another member owns the grain, and would fetch its parcel.
    pub(crate) fn has_successor(&self) -> bool {
        self.cluster.original_node().has_successor_for(&self.identity)
    }

    pub(crate) fn max_parcel_len(&self) -> usize {
        parcel::max_len(self.cluster.original_node().peers.local().config().frame_limit)
    }

    /// Reports memory that cannot be packed. On a member that exits, returns a [`Parcel::drop_cause`], so that its
    /// successor logs and counts the loss too.
    pub(crate) fn report_unpackable(&self, cause: &dyn Display) -> Option<String> {
        self.report_loss(Loss::MovedState, cause);
        let node = self.cluster.original_node();
        let exits = node.departure.state().next() == Some(Next::Exit);
        (exits && self.has_successor()).then(|| cause.to_string().chars().take(MAX_CAUSE_CHARS).collect())
    }

    /// Adds to the parcel that this activation leaves. `add` runs under a lock.
    pub(crate) fn pack(&self, add: impl FnOnce(&mut Parcel)) {
        add(&mut lock(&self.shared.background).parcels.get_or_insert_default().packed);
    }

    /// Called once, when the activation ends. One that never became active returns the parcel that it has got.
    pub(super) fn take_parcel(&self, ending: Ending) -> Option<SealedParcel> {
        let Parcels { arrived, packed } = *lock(&self.shared.background).parcels.take()?;
        let keeps_memory = ending.is_moving() || arrived.is_some() && !ending.is_reset();
        let failed_starts = arrived.as_ref().map_or(0, |arrived| arrived.failed_starts.saturating_add(1));
        let mut parcel = arrived.map_or(packed, |arrived| Arc::unwrap_or_clone(arrived.parcel));
        if !keeps_memory {
            parcel.clear_memory();
        }
        if let Some(cause) = ending.loss() {
            if parcel.clear_memory() {
                self.report_loss(Loss::MovedState, &cause);
            }
            if parcel.flush.take_if(|_| ending.unsaved() == Unsaved::GivenUp).is_some() {
                self.report_loss(Loss::UnsavedState, &cause);
            }
        }

        let len = parcel.encoded_len();
        let limit = self.max_parcel_len();
        if len > limit {
            let cause = format_args!("it has {len} bytes, and at most {limit} can move");
            let drop_cause = if parcel.clear_memory() { self.report_unpackable(&cause) } else { None };
            if parcel.encoded_len() > limit {
                self.report_loss(Loss::UnsavedState, &cause);
                return None;
            }
            parcel.drop_cause = drop_cause;
        }
        (!parcel.is_empty()).then(|| parcel.seal(failed_starts))
    }
}
