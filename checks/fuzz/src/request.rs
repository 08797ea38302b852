//! Copies of the two types that `transport/src/frame.rs` imports from its crate. The build fails if their fields
//! differ.

use std::sync::Arc;

use gristmill_messages::remote::{RequestContext, SystemActor};
use gristmill_messages::{ActivationId, Payload};
use smol_str::SmolStr;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Target {
    Activation(ActivationId),
    System(SystemActor),
}

#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    pub target: Target,
    pub message: SmolStr,
    pub data: Payload,
    pub context: Option<Arc<RequestContext>>,
}
