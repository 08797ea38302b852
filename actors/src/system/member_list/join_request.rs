//! Sends a join request. `proto/internal/join.proto` has the fields that were added to its released messages.

use std::time::Duration;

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
        let asked_at = node.clock.now();
        let asked = node.peers.contact::<_, Response>(address, self, SystemActor::MemberList, deadline);
        let (id, Response { message, extension }) = asked.await.map_err(|error| match error {
            ContactError::Refused(reason) | ContactError::Blocked(reason) => ContactFailure::Refused(reason),
            ContactError::Itself => ContactFailure::Itself,
            ContactError::NotListening(reason) => ContactFailure::Absent(reason),
            error => ContactFailure::Unreachable(error.to_string()),
        })?;
        let answer = message.try_into().map_err(|error: WireError| ContactFailure::Unreachable(error.to_string()))?;
        let cluster_age = extension.cluster_age_micros.map(Duration::from_micros);
        Ok((answer, Responder { id, cluster_age, asked_at }))
    }
}

impl Response {
    pub(super) fn new(answer: &JoinAnswer, cluster_age: Option<Duration>) -> Self {
        let cluster_age_micros = cluster_age.map(|age| age.as_micros().try_into().unwrap_or(u64::MAX));
        Self { message: answer.into(), extension: ResponseExtension { cluster_age_micros } }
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
        let extended = Response::new(&JoinAnswer::NotReady, Some(Duration::ZERO));
        let bytes = extended.encode_to_vec();
        assert_eq!(JoinResponse::decode(&*bytes).unwrap(), extended.message);
        assert_eq!(Response::decode(&*bytes).unwrap().extension.cluster_age_micros, Some(0));

        let released = Response::decode(&*extended.message.encode_to_vec()).unwrap();
        assert_eq!(released.message, extended.message);
        assert_eq!(released.extension.cluster_age_micros, None);
    }
}
