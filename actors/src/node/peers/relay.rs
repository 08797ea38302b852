//! The envelope of a call that passes through a third member: see `proto/internal/links.proto`.

use bytes::Bytes;
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ActivationId, MemberId, Payload};
use gristmill_transport::{Request, Target};
use smol_str::SmolStr;

use super::NO_ACTIVATION;
use crate::call::reserved::RELAY;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RelayedCall {
    /// The receiver on the way to the relay, and the caller from there on.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) peer: Vec<u8>,
    /// Set by the relay. Empty for a client.
    #[prost(string, optional, tag = "2")]
    pub(crate) caller_address: Option<String>,
    #[prost(uint64, tag = "3")]
    activation: u64,
    #[prost(int32, tag = "4")]
    actor: i32,
    #[prost(string, tag = "5")]
    pub(crate) message: String,
    #[prost(bytes = "bytes", tag = "6")]
    pub(crate) data: Bytes,
}

impl RelayedCall {
    /// Returns the request that makes a relay pass this one on.
    pub(crate) fn wrap(receiver: MemberId, request: Request) -> Request {
        let mut call = Self {
            peer: receiver.to_bytes().into(),
            message: request.message.into(),
            data: (&request.data).into(),
            ..Self::default()
        };
        match request.target {
            Target::Activation(activation) => call.activation = activation.get(),
            Target::System(actor) => call.actor = actor.into(),
        }
        let message = SmolStr::new_static(RELAY);
        Request { target: NO_ACTIVATION, message, data: Payload::encode(&call), context: request.context }
    }

    pub(crate) fn target(&self) -> Target {
        let actor = Target::System(SystemActor::try_from(self.actor).unwrap_or_default());
        ActivationId::try_from(self.activation).map_or(actor, Target::Activation)
    }
}
