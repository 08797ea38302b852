//! The output buffer of a state machine.

use alloc::vec::Vec;
use gristmill_messages::number;

/// The effects that a machine requests, in order, and the events that it emits.
///
/// After each `handle`, the driver drains it, performs the effects in one exhaustive `match`, and publishes the events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outbox<Effect, Event> {
    effects: Vec<Effect>,
    events: Vec<Event>,
}

impl<Effect, Event> Outbox<Effect, Event> {
    /// Creates an empty outbox. Reuse it to avoid allocations.
    #[must_use]
    pub const fn new() -> Self {
        Self { effects: Vec::new(), events: Vec::new() }
    }

    /// Adds an effect.
    pub fn effect(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Adds an event.
    pub fn event(&mut self, event: Event) {
        self.events.push(event);
    }

    /// The effects, oldest first.
    #[doc(hidden)]
    #[must_use]
    pub fn effects(&self) -> &[Effect] {
        &self.effects
    }

    /// Drains the effects, oldest first.
    pub fn drain_effects(&mut self) -> impl Iterator<Item = Effect> + '_ {
        self.effects.drain(..)
    }

    /// Drains the events, oldest first.
    pub fn drain_events(&mut self) -> impl Iterator<Item = Event> + '_ {
        self.events.drain(..)
    }

    /// Whether there are no effects and no events.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.effects.is_empty() && self.events.is_empty()
    }
}

impl<Effect, Event> Default for Outbox<Effect, Event> {
    fn default() -> Self {
        Self::new()
    }
}

number! {
    /// The id of a pending request. The driver assigns one that no other pending request has.
    RequestId
}
