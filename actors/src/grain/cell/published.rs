//! The steps of a cell that concern typed topics.

use std::sync::Arc;

use gristmill_core::placement::demand::Trigger;
use gristmill_core::topic::log::Published;
use gristmill_core::transaction::subscription::DeferredMessage;

use super::Cell;
use super::transactions::InternalStep;
use crate::call::storage_error::changed_nothing;
use crate::call::{Call, Envelope, GrainError, Reply};
use crate::persistence::Driver;
use crate::telemetry::activity::Source;

impl Cell {
    /// Runs the handler if the message is the next one of its topic, and otherwise tells the topic why not.
    pub(super) async fn handle_published(
        &self,
        driver: &Arc<Driver>,
        message: &Envelope,
        published: Published,
    ) -> Result<InternalStep, GrainError> {
        let state =
            self.run("read a subscription", None, &mut self.running(), || driver.subscriber_state(&published)).await;
        let state = state.map_err(GrainError::internal)?.map_err(changed_nothing)?;
        if !self.may_resume(message).await {
            return Ok(InternalStep::Done);
        }
        let is_active = self.context.beginning().is_active();
        if !is_active
            && driver.is_awaited(&published, state)
            && !self.carry_out(self.context.demand_as(Trigger::Work, message), driver, message).await
        {
            return Ok(InternalStep::Done);
        }
        let source = if published.entry.is_durable { Source::Topic } else { Source::LiveTopic };
        Ok(match driver.begin_published(published, state, is_active) {
            Ok(call) => InternalStep::Call(Box::new(call), source),
            Err(answer) => {
                // The answer may depend on pending commits, so it waits for them like that of any turn.
                self.end_turn(answer);
                InternalStep::Done
            }
        })
    }

    /// Runs the handler of a deferred message, in the turn that its durable call has begun.
    pub(super) async fn handle_deferred(&self, driver: &Arc<Driver>, call: &Envelope) -> InternalStep {
        let message: DeferredMessage = match Call::new(call).decode_unnamed() {
            Ok(message) => message,
            Err(error) => return self.end_deferred(Err(error.into())),
        };
        let read = || async { driver.position_in(&message.topic).await.map_err(GrainError::internal) };
        let position = self.run("read a subscription", None, &mut self.running(), read).await;
        self.await_lease().await;
        if !self.may_begin_turn() {
            return InternalStep::Done;
        }
        match driver.begin_deferred(&message, position.map_err(GrainError::internal).flatten()) {
            Ok(Some(call)) => InternalStep::Call(Box::new(call), Source::Topic),
            Ok(None) => self.end_deferred(Reply::empty()),
            Err(error) => self.end_deferred(Err(error)),
        }
    }

    /// Delays the end of the activation until its at-most-once publications have left.
    pub(super) async fn await_publications(&self) {
        let node = self.context.cluster.original_node();
        // The publications of a commit that moves would never leave.
        let moves_commit = self.context.known_driver().is_some_and(|it| it.is_movable() && !it.pipeline.is_settled());
        if !moves_commit {
            node.topics.work.await_publications(self.context.activation, node.config.request_timeout).await;
        }
    }

    fn end_deferred(&self, answer: Result<Reply, GrainError>) -> InternalStep {
        self.end_turn(answer);
        InternalStep::Done
    }
}
