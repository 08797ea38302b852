//! Tells which [demand](gristmill_core::placement::demand) a message makes on an activation.

use gristmill_core::placement::demand::Trigger;
use gristmill_messages::Payload;

use super::activation::Envelope;
use super::reserved::{Reserved, is_reserved_name};

/// The trigger of a message in a mailbox. A read has others, which only the handle of its grain knows.
pub(crate) fn trigger_of(name: &str, data: impl FnOnce() -> Payload) -> Trigger {
    let Some(reserved) = Reserved::of(name) else {
        // A message of a later version is rejected.
        return if is_reserved_name(name) { Trigger::Command } else { Trigger::Call };
    };
    match reserved {
        Reserved::Keyed | Reserved::Atomic | Reserved::Start => Trigger::Call,
        Reserved::Tick => Trigger::OwnCall,
        Reserved::Wake | Reserved::Ticket | Reserved::Permitted | Reserved::Published => Trigger::Notification,
        Reserved::Job => Trigger::JobMessage,
        Reserved::Delete if data().decode::<bool>().unwrap_or_default() => Trigger::Erasure,
        Reserved::Delete | Reserved::Change | Reserved::Flush => Trigger::Command,
        // These are handled before the mailbox, or occur only as durable calls.
        Reserved::WithMetadata
        | Reserved::Probe
        | Reserved::Pull
        | Reserved::Close
        | Reserved::Heartbeat
        | Reserved::Ping
        | Reserved::Relay
        | Reserved::ByIdentity
        | Reserved::IsActive
        | Reserved::Queue
        | Reserved::Child
        | Reserved::Series
        | Reserved::Deferred => Trigger::Command,
    }
}

impl Envelope {
    pub(crate) fn trigger(&self) -> Trigger {
        if self.origin.metadata.is_implicit() {
            Trigger::OwnCall
        } else {
            trigger_of(&self.message, || self.data.clone())
        }
    }
}
