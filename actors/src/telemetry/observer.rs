//! Reports each [`Activity`] to the simulation that runs on this thread. Without one, a hook only reads a flag.

use std::cell::{Cell, RefCell};
use std::fmt::Display;

use gristmill_core::placement::{DeactivationReason, Unresolved};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::Reminder;

use super::activity::{Activity, ActivityKind, Source, json_excerpt};
use crate::call::reserved::is_reserved_kind;
use crate::call::{Ended, Envelope, GrainError};

#[cfg(feature = "serde")]
pub(crate) mod struct_grain;

type Observer = Box<dyn Fn(Activity)>;

thread_local! {
    /// Cheaper to read than [`OBSERVER`], which has a destructor.
    static IS_OBSERVED: Cell<bool> = const { Cell::new(false) };
    static OBSERVER: RefCell<Option<Observer>> = const { RefCell::new(None) };
}

/// Sets the observer of all nodes on this thread. It is called synchronously, and must not call into a node.
pub fn observe(observer: impl Fn(Activity) + 'static) {
    OBSERVER.set(Some(Box::new(observer)));
    IS_OBSERVED.set(true);
}

pub(crate) fn activated(grain: &ClusterIdentity) {
    report(grain, || ActivityKind::Activated);
}

pub(crate) fn activation_ended(grain: &ClusterIdentity, ended: &Ended) {
    report(grain, || match ended {
        Ended::Deactivated(_, reason) => ActivityKind::Deactivated { reason: describe(*reason).into() },
        Ended::NotActivated(_, Unresolved::ActivationFailed(error) | Unresolved::Unavailable(error)) => {
            ActivityKind::ActivationFailed { error: error.clone() }
        }
        Ended::NotActivated(_, other) => ActivityKind::ActivationFailed { error: other.to_string() },
    });
}

pub(crate) fn state_arrived(grain: &ClusterIdentity) {
    report(grain, || ActivityKind::StateArrived);
}

pub(super) fn state_lost(grain: &ClusterIdentity, problem: &str, cause: &dyn Display) {
    report(grain, || ActivityKind::StateLost { problem: format!("{problem}: {cause}") });
}

pub(crate) fn aborted(grain: &ClusterIdentity) {
    report(grain, || ActivityKind::Deactivated { reason: describe(DeactivationReason::Unresponsive).into() });
}

#[inline]
pub(crate) fn turn_began(grain: &ClusterIdentity, call: &Envelope, source: Source) {
    if IS_OBSERVED.get() && !call.is_reserved() {
        notify(grain, &|| ActivityKind::TurnBegan {
            method: call.message.to_string(),
            arguments: json_excerpt(&call.data).filter(|json| json != "{}").unwrap_or_default(),
            source: timed_source(call).unwrap_or(source),
        });
    }
}

#[inline]
pub(crate) fn turn_ended(grain: &ClusterIdentity, call: &Envelope, error: impl Fn() -> Option<String>) {
    if IS_OBSERVED.get() && !call.is_reserved() {
        notify(grain, &|| ActivityKind::TurnEnded { method: call.message.to_string(), error: error() });
    }
}

/// What a turn ends with. The code of a refusal is omitted, because the method has not chosen it.
pub(crate) fn describe_error(error: &GrainError) -> String {
    #[cfg(feature = "serde")]
    if error.details.contains_key(crate::call::call_error::REFUSAL) {
        return format!("a refusal: {}", error.message);
    }
    error.to_string()
}

/// A hosted actor may answer at any later time, or never, so its turn ends with the delivery.
#[inline]
pub(crate) fn delivered(grain: &ClusterIdentity, call: &Envelope) {
    turn_began(grain, call, Source::Direct);
    turn_ended(grain, call, || None);
}

const fn describe(reason: DeactivationReason) -> &'static str {
    match reason {
        DeactivationReason::Idle => "idle",
        DeactivationReason::MemoryPressure => "its member exceeds its memory budget",
        DeactivationReason::OwnershipMoved => "moves to another member",
        DeactivationReason::ShuttingDown => "its member shuts down",
        DeactivationReason::Panicked => "panicked",
        DeactivationReason::Unresponsive => "aborted",
        DeactivationReason::Discarded => "discarded",
        _ => "stopped",
    }
}

/// Timers and reminders send the same message, but only the call of a reminder has a deadline.
fn timed_source(call: &Envelope) -> Option<Source> {
    let reminder: Reminder = call.data.decode().ok()?;
    let source = if call.origin.deadline.is_some() { Source::Reminder } else { Source::Timer };
    (reminder.method == call.message && reminder.due > 0).then_some(source)
}

#[inline]
fn report(grain: &ClusterIdentity, kind: impl Fn() -> ActivityKind) {
    if IS_OBSERVED.get() {
        notify(grain, &kind);
    }
}

#[cold]
fn notify(grain: &ClusterIdentity, kind: &dyn Fn() -> ActivityKind) {
    if is_reserved_kind(&grain.kind) {
        return;
    }
    // This fails if a grain is dropped while its thread exits.
    let _ = OBSERVER.try_with(|observer| {
        if let Some(observer) = &*observer.borrow() {
            observer(Activity { grain: grain.clone(), kind: kind() });
        }
    });
}
