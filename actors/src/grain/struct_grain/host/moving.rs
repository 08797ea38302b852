//! Puts the state and the typed timers of a movable grain into its parcel, and takes them out on the next member.
//!
//! The state that moves has every change that was acknowledged or stored, and no other. A turn that was cut off has run
//! on a clone. If the outcome of a commit is unknown, the states [before and after it](FinalState) both move.
//!
//! A grain that has run no change has no state to move. A timer moves with its remaining time, so the time in transit
//! does not count. Timers are restored before `on_activate`.
//!
//! # The database in a move
//! A move waits for the database only to learn the outcome of a commit. In an outage, the remaining turns that need a
//! commit fail. So does `on_deactivate`, whose commit is retried only if no other member would take the grain. What it
//! was to save stays in the state that moves.
//!
//! If a commit is still in doubt when the grain has to stop, the next owner resolves it, and the grain is unavailable
//! until then. The two states share one parcel, so each may have only half the size. The at-most-once publications of
//! that commit are lost.
//!
//! An `on_activate` that fails or is cut off runs again on the state that has arrived. If its commit was pending, its
//! durable effects can therefore be repeated.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use gristmill_core::transaction::Snapshot;
use gristmill_core::transaction::recovery::moved::FinalState;
use gristmill_messages::logging;
use prost::Message as _;

use crate::call::GrainError;
use crate::call::parcel::{MovedMemory, Parcel};
use crate::grain::durable::turn::Scope;
use crate::grain::panic_message;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::codec::{AnyCodec, AnyState};
use crate::grain::struct_grain::shared::definition::{Method, Shape};
use crate::grain::struct_grain::shared::losses;
use crate::grain::struct_grain::shared::state::Current;
use crate::grain::typed_timer::MovedTimer;
use crate::persistence::MovedActions;
use crate::telemetry::losses::Loss;

impl Activation {
    /// Whether the activation is ending, and its memory belongs to the next one.
    pub(super) fn moves_memory(&self) -> bool {
        self.definition.movable.is_some() && self.context.is_moving()
    }

    /// Called when the activation ends.
    pub(super) fn pack(&self) {
        if !self.driver.is_memory_grain() || !self.context.is_moving() || self.driver.pipeline.has_deleted() {
            return;
        }
        let Some(codec) = self.definition.movable else {
            if self.context.has_successor() {
                self.explain_reset("a move resets this memory grain: to keep its state, use #[grain(memory, movable)]");
            }
            return;
        };
        // From here on, a loss is that of a move.
        if self.driver.memory.take()
            && let Err(cause) = contained(|| self.pack_with(codec))
        {
            let cause = self.context.report_unpackable(&cause);
            self.context.pack(|parcel| parcel.drop_cause = cause);
        }
    }

    /// Called when the member gives up the activation, which may be too late for [`pack`](Self::pack).
    pub(super) fn abandon_move(&self) {
        if self.moves_memory() && self.view.initialized() && self.driver.memory.take() {
            self.context.report_loss(
                Loss::MovedState,
                &"its member has stopped before the grain's last turn or commit had ended",
            );
        }
    }

    /// Replaces the default state by the one that has arrived, and starts its timers.
    #[cold]
    pub(super) fn unpack(&self, parcel: &Parcel, scope: &Scope) -> Result<(), GrainError> {
        let Some((codec, memory)) = self.definition.movable.zip(parcel.memory.as_ref()) else { return Ok(()) };
        self.driver.memory.begin_arrival();
        let state = contained(|| decode(codec, memory, scope))
            .map_err(|error| GrainError::internal(format_args!("moved state: {error}")))?;
        let default = self.driver.pipeline.latest_snapshot();
        self.driver.end_change(Current::of(default.as_ref())?.unsaved(state).into_snapshot(), None);
        for timer in &parcel.timers {
            self.restore_timer(MovedTimer::decode(&**timer).unwrap_or_default(), scope);
        }
        Ok(())
    }

    /// Tells the user how to keep a changed state that is being reset. That may be intended, so it is no warning.
    pub(super) fn explain_reset(&self, advice: &'static str) {
        let identity = self.context.identity();
        if self.driver.memory.is_held() && self.driver.telemetry().losses.admit((&identity.kind, advice)) {
            logging::info!(%identity, "{advice}");
        }
    }

    fn pack_with(&self, codec: &dyn AnyCodec) -> Result<(), String> {
        let (FinalState { confirmed, in_doubt }, actions) =
            self.driver.pipeline.end_for_move().ok_or("its last commit has failed or is in doubt")?;
        let confirmed = self.encode_memory(codec, &confirmed)?;
        match in_doubt {
            None => self.context.pack(|parcel| parcel.set_memory(confirmed)),
            Some((evidence, state)) => {
                let if_stored = self.encode_memory_after(&actions, codec, &state)?;
                self.context.pack(|parcel| parcel.set_in_doubt(evidence, confirmed, if_stored));
            }
        }
        Ok(())
    }

    fn encode_memory(&self, codec: &dyn AnyCodec, snapshot: &Snapshot) -> Result<MovedMemory, String> {
        let current = Current::of(Some(snapshot)).map_err(|error| error.message)?;
        Ok(MovedMemory { state: Some(codec.checked_json(&*current.state)?), timers: self.context.moved_timers() })
    }

    /// The turns in doubt may have started or stopped timers, or have stopped the grain.
    fn encode_memory_after(
        &self,
        actions: &MovedActions,
        codec: &dyn AnyCodec,
        snapshot: &Snapshot,
    ) -> Result<MovedMemory, String> {
        actions.run();
        if actions.has_stop() && !self.context.has_begun_hook() {
            return Ok(MovedMemory::default());
        }
        self.encode_memory(codec, snapshot)
    }

    fn restore_timer(&self, timer: MovedTimer, scope: &Scope) {
        let is_called = |it: &&Method| it.name == timer.method && it.shape == Shape::Change && !it.is_prost;
        match self.definition.methods.iter().find(is_called) {
            Some(method) => self.context.restore_timer(method.name, timer),
            None => losses::report_unknown(scope, "a moved grain", [format!("the timer of `{}`", timer.method)]),
        }
    }
}

fn decode(codec: &dyn AnyCodec, json: &[u8], scope: &Scope) -> Result<Arc<AnyState>, String> {
    let state = codec.decode_strictly(json)?;
    let unknown = codec.untyped().unknown(json, codec.as_value(&*state));
    losses::report_unknown(scope, format_args!("a moved state `{}`", codec.type_name()), unknown);
    Ok(state.into())
}

/// Catches a panic of the user's `Serialize`, `Deserialize` or `Drop`.
pub(super) fn contained<T>(convert: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(convert))
        .unwrap_or_else(|panic| Err(format!("converting its state panicked: {}", panic_message(&*panic))))
}
