use std::sync::Arc;

use gristmill_messages::remote::{RequestContext, SystemActor};
use gristmill_messages::{ActivationId, Payload};
use smol_str::SmolStr;

/// The receiver of a request on the peer's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Target {
    /// An active grain.
    Activation(ActivationId),
    /// A system actor of the node. An actor that only a later version knows is decoded as `NoSystemActor`.
    System(SystemActor),
}

/// A message to a peer.
#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    /// The receiver.
    pub target: Target,
    /// The full name of the message.
    pub message: SmolStr,
    /// The encoded message.
    pub data: Payload,
    /// The context that the receiver's own requests inherit. A line feed and a W3C `tracestate` may follow its
    /// `traceparent`.
    pub context: Option<Arc<RequestContext>>,
}
