//! The envelope of a call that passes through a third member: see `proto/internal/links.proto`.

use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ActivationId, MemberId, Payload};
use gristmill_transport::{Request, Target};

use super::NO_ACTIVATION;
use crate::call::Reserved;
pub(crate) use crate::call::schema::links::RelayedCall;

impl RelayedCall {
    /// Returns the request that makes a relay pass this one on.
    pub(crate) fn wrap(receiver: MemberId, request: Request) -> Request {
        let mut call = Self {
            peer: receiver.to_bytes().to_vec().into(),
            message: request.message.into(),
            data: (&request.data).into(),
            ..Self::default()
        };
        match request.target {
            Target::Activation(activation) => call.activation = activation.get(),
            Target::System(actor) => call.actor = actor.into(),
        }
        let message = Reserved::Relay.into();
        Request { target: NO_ACTIVATION, message, data: Payload::encode(&call), context: request.context }
    }

    pub(crate) fn target(&self) -> Target {
        let actor = Target::System(SystemActor::try_from(self.actor).unwrap_or_default());
        ActivationId::try_from(self.activation).map_or(actor, Target::Activation)
    }
}
