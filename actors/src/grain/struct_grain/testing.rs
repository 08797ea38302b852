//! Support for the test kit, whose tests call the methods of a grain directly.

use std::any::Any;
use std::time::Duration;

use gristmill_core::transaction::Outgoing;

use super::client::request::Request;
use super::host::changes::activate;
use super::host::handle::create_driver;
use super::shared::definition::{GrainState, View};
use super::shared::erased::Definition;
use crate::call::GrainError;
use crate::call::json::{self, Value};
use crate::grain::GrainContext;
use crate::grain::durable::outgoing::OutgoingCall;
use crate::grain::durable::turn::Turn;
use crate::grain::typed_timer::TimerCommand;
use crate::runtime::erased::wrong_type;

/// Creates the view of a grain that a test calls directly. Its turn is open, and is never committed.
///
/// # Errors
/// The name of the context is not valid for the grain, or its stored state cannot be loaded.
pub async fn test_view<G: GrainState>(context: &GrainContext) -> Result<View<G>, GrainError> {
    let Ok(view) = open_view(Definition::of::<G>(), context).await?.downcast() else { wrong_type() };
    Ok(*view)
}

async fn open_view(definition: &'static Definition, context: &GrainContext) -> Result<Box<dyn Any>, GrainError> {
    let driver = create_driver(definition, context);
    let view = activate(definition, context, driver).await?;
    driver.pipeline.begin_change();
    Ok(view)
}

/// Returns the text of a typed name.
pub fn name_text<N: Value>(name: &N) -> String {
    json::name_to_text(name)
}

/// Returns `true` if the turn has sent or scheduled an equal call, not counting fallbacks.
pub fn has_sent<G>(turn: &Turn<G>, call: impl OutgoingCall) -> bool {
    let Ok((call, hash)) = call.__capture().checked() else { return false };
    // The hash of a job may be that of its name.
    let hash = if call.job.is_some() { super::client::untyped::hash_by_value } else { hash };
    let is_equal = |outgoing: &Outgoing| match outgoing {
        Outgoing::Send(sent) | Outgoing::Schedule(_, sent) => hash(sent) == hash(&call),
        Outgoing::Cancel(..) | Outgoing::Unschedule(_) | Outgoing::Defer(_) | Outgoing::CancelDeferred(_) => false,
    };
    turn.scope.driver.pipeline.turn(|turn| turn.transaction.calls().iter().any(is_equal)).unwrap_or(false)
}

/// Returns the period of the timer that the turn has started for an equal call, unless it has stopped it again.
pub fn timer_period<G, T, E>(turn: &Turn<G>, call: Request<T, E>) -> Option<Duration> {
    match turn.requested_timer(&call.into_own(turn.identity(), "a timer").ok()?)? {
        TimerCommand::Start { period } => Some(period),
        TimerCommand::Stop => None,
    }
}
