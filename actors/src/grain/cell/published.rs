//! The step of a cell that receives a message of a stored topic.

use std::sync::Arc;

use gristmill_core::topic::log::Published;

use super::Cell;
use super::transactions::InternalStep;
use crate::call::storage_error::changed_nothing;
use crate::call::{Call, Envelope, GrainError};
use crate::grain::Grain;
use crate::persistence::Driver;
use crate::telemetry::activity::Source;

impl<G: Grain> Cell<G> {
    /// Runs the handler if the message is the next one of its topic, and otherwise tells the topic why not.
    pub(super) async fn handle_published(
        &self,
        driver: &Arc<Driver>,
        message: &Envelope,
    ) -> Result<InternalStep, GrainError> {
        let published: Published = Call::new(message).decode_unnamed()?;
        let position =
            self.run("read a subscription", None, &mut self.running(), || driver.position_in(&published.topic)).await;
        let position = position.map_err(GrainError::internal)?.map_err(changed_nothing)?;
        if !self.may_resume(message).await {
            return Ok(InternalStep::Done);
        }
        Ok(match driver.begin_published(published, position) {
            Ok(call) => InternalStep::Call(Box::new(call), Source::Topic),
            Err(answer) => {
                // The answer may depend on pending commits, so it waits for them like that of any turn.
                self.end_turn(answer);
                InternalStep::Done
            }
        })
    }
}
