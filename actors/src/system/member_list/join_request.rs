//! Sends a join request. `proto/internal/join.proto` has the fields that were added to its released messages.

use bytes::Bytes;
use gristmill_core::Address;
use gristmill_core::membership::internal::Origin;
use gristmill_core::membership::{ContactFailure, JoinAnswer, Record, WireError};
use gristmill_messages::MemberId;
use gristmill_messages::membership::{JoinRequest, JoinResponse};
use gristmill_messages::remote::SystemActor;
use tokio::time::Instant;

use crate::call::schema::join::{self as schema, RequestExtension, ResponseExtension};
use crate::node::peers::ContactError;
use crate::node::{Node, Responder};
use crate::system::extended::Extended;

pub(super) type Request = Extended<JoinRequest, RequestExtension>;
pub(super) type Response = Extended<JoinResponse, ResponseExtension>;

impl Request {
    pub(super) fn new(joiner: &Record, origin: Option<Origin>) -> Self {
        Self { message: joiner.into(), extension: RequestExtension { origin: origin.map(encode_origin) } }
    }

    /// `None` if the record of the joiner is invalid.
    pub(super) fn into_parts(self) -> Option<(Record, Option<Origin>)> {
        Some((self.message.try_into().ok()?, self.extension.origin.map(decode_origin)))
    }

    pub(super) async fn send(
        &self,
        node: &Node,
        address: &Address,
        deadline: Instant,
    ) -> Result<(JoinAnswer, Responder), ContactFailure> {
        let asked = node.peers.contact::<_, Response>(address, self, SystemActor::MemberList, deadline);
        let (id, Response { message, extension }) = asked.await.map_err(|error| match error {
            ContactError::Refused(reason) | ContactError::Blocked(reason) => ContactFailure::Refused(reason),
            ContactError::Itself => ContactFailure::Itself,
            ContactError::NotListening(reason) => ContactFailure::Absent(reason),
            error => ContactFailure::Unreachable(error.to_string()),
        })?;
        let answer = message.try_into().map_err(|error: WireError| ContactFailure::Unreachable(error.to_string()))?;
        Ok((answer, Responder { id, is_founder: extension.is_founder }))
    }
}

impl Response {
    pub(super) fn new(answer: &JoinAnswer, is_founder: bool) -> Self {
        Self { message: answer.into(), extension: ResponseExtension { is_founder } }
    }
}

fn encode_origin(Origin { former_member, is_seed, addresses }: Origin) -> schema::Origin {
    schema::Origin {
        former_member: former_member.map(|id| Bytes::copy_from_slice(&id.to_bytes())).unwrap_or_default(),
        is_seed,
        addresses: addresses.iter().map(|address| address.as_str().into()).collect(),
    }
}

fn decode_origin(schema::Origin { former_member, is_seed, addresses }: schema::Origin) -> Origin {
    let bits = former_member.as_ref().try_into().ok().map(u128::from_be_bytes);
    let addresses = addresses.into_iter().map(Address::from).collect();
    Origin { former_member: bits.map(MemberId::new), is_seed, addresses }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn released_and_extended_messages_read_each_other() {
        let extended = Response::new(&JoinAnswer::NotReady, true);
        let bytes = extended.encode_to_vec();
        assert_eq!(JoinResponse::decode(&*bytes).unwrap(), extended.message);
        assert!(Response::decode(&*bytes).unwrap().extension.is_founder);

        let released = Response::decode(&*extended.message.encode_to_vec()).unwrap();
        assert_eq!(released.message, extended.message);
        assert!(!released.extension.is_founder);
    }
}
