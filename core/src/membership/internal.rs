//! The complete inputs, effects and events of [`Membership`](super::Membership), for the drivers of Gristmill.
//!
//! The public enums are exhaustive and cannot grow, so new variants are added here. This module is not a stable API.
//! The rules write to `Context::out`, which holds only the public enums; a step of `handle_internal` emits the others.

use gristmill_messages::MemberId;

pub use super::join::strangers::Origin;
use super::protocol::event::Event;
use super::protocol::message::{Effect, Input};
use super::witness::{Operation, OperationOutcome};
use crate::outbox::Outbox;

/// The output of [`handle_internal`](super::Membership::handle_internal).
pub type MembershipOut = Outbox<InternalEffect, InternalEvent>;

/// Any input to the membership machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InternalInput {
    /// An input of the public API.
    Public(Input),
    /// A member that may still be up has begun its shutdown or its drain.
    PeerDeparts(MemberId),
    /// The outcome of [`InternalEffect::StartOperation`].
    OperationCompleted(OperationOutcome),
}

/// Any action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InternalEffect {
    /// An effect of the public API.
    Public(Effect),
    /// Read or write the roster of the witness, and report [`InternalInput::OperationCompleted`]. Only a node that
    /// hosts [`witness::KIND`](super::witness::KIND) requests this, before all other effects of an input.
    StartOperation(Operation),
}

/// Any event of the membership machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InternalEvent {
    /// An event of the public API.
    Public(Event),
    /// Replaces [`Event::TopologyChanged`] if this node has since met members of another cluster, which may have run
    /// the same grains.
    ClustersMerged,
}

impl From<Input> for InternalInput {
    fn from(input: Input) -> Self {
        Self::Public(input)
    }
}

impl From<Effect> for InternalEffect {
    fn from(effect: Effect) -> Self {
        Self::Public(effect)
    }
}

impl From<Event> for InternalEvent {
    fn from(event: Event) -> Self {
        Self::Public(event)
    }
}
