//! Puts the state and the typed timers of a movable grain into its parcel, and takes them out on the next member.
//!
//! The state moves only if it is *exact*: it has every change that was acknowledged or stored, and no other. A turn
//! that was cut off has run on a clone, so only an unresolved commit prevents a move.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use gristmill_messages::logging;
use prost::Message as _;

use crate::call::parcel::Parcel;
use crate::grain::durable::turn::Scope;
use crate::grain::panic_message;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::codec::{AnyCodec, AnyState};
use crate::grain::struct_grain::shared::definition::{Method, Shape};
use crate::grain::struct_grain::shared::losses;
use crate::grain::struct_grain::shared::state::Current;
use crate::grain::typed_timer::MovedTimer;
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
    pub(super) fn unpack(&self, parcel: &Parcel, scope: &Scope) {
        let Some(memory) = &parcel.memory else { return };
        self.driver.memory.begin_arrival();
        if let Err(cause) = self.restore_state(memory, scope) {
            self.context.drop_arrived_memory(&cause);
            return;
        }
        for timer in &parcel.timers {
            self.restore_timer(MovedTimer::decode(&**timer).unwrap_or_default(), scope);
        }
    }

    /// Tells the user how to keep a changed state that is being reset. That may be intended, so it is no warning.
    pub(super) fn explain_reset(&self, advice: &'static str) {
        let identity = self.context.identity();
        if self.driver.memory.is_held() && self.driver.telemetry().losses.admit((&identity.kind, advice)) {
            logging::info!(%identity, "{advice}");
        }
    }

    fn pack_with(&self, codec: &dyn AnyCodec) -> Result<(), String> {
        let snapshot = self.driver.pipeline.exact_snapshot();
        let current = Current::of(snapshot.as_ref()).map_err(|_| "its last commit has failed or is in doubt")?;
        let memory = codec.checked_json(&*current.state)?;
        let timers = self.context.moved_timers();
        self.context.pack(|parcel| {
            parcel.memory = Some(memory);
            parcel.timers = timers;
        });
        Ok(())
    }

    fn restore_state(&self, memory: &[u8], scope: &Scope) -> Result<(), String> {
        let codec = self.definition.movable.ok_or("its kind is not movable in this version of the program")?;
        let state = contained(|| decode(codec, memory, scope))?;
        let default = self.driver.pipeline.latest_snapshot();
        let default = Current::of(default.as_ref()).map_err(|error| error.message)?;
        self.driver.end_change(default.unsaved(state).into_snapshot(), None);
        Ok(())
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
fn contained<T>(convert: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(convert))
        .unwrap_or_else(|panic| Err(format!("converting its state panicked: {}", panic_message(&*panic))))
}
