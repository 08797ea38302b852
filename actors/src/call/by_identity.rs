//! The messages of a call that is addressed by the identity of its grain: see `proto/internal/call.proto`.

use bytes::Bytes;
use gristmill_core::Address;
use gristmill_core::placement::{Unresolved, wire};
use gristmill_messages::cluster::ActivationResponse;
use gristmill_messages::{ActivationId, ClusterIdentity, Payload, TopologyHash};
use gristmill_transport::Outcome;
use prost::Message;
use smol_str::SmolStr;

use super::ReservedReply;

/// A longer call or reply is not wrapped. Its frame could exceed the limit, or be overtaken.
pub(crate) const MAX_WRAPPED_BYTES: usize = 16 * 1_024;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct CallByIdentity {
    #[prost(message, optional, tag = "1")]
    pub(crate) grain: Option<ClusterIdentity>,
    #[prost(string, tag = "2")]
    pub(crate) message: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) data: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct LocatedReply {
    #[prost(uint64, tag = "1")]
    activation: u64,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

/// What the owner has answered.
#[derive(Debug)]
pub(crate) enum Answer {
    /// The outcome of the call, and the activation if the owner has named it.
    Call(Outcome, Option<ActivationId>),
    /// The grain did not activate, so the call has not run.
    Unresolved(Unresolved),
}

impl Answer {
    pub(crate) fn into_outcome(self) -> Outcome {
        let response = |name, data| Outcome::Response { message: SmolStr::new_static(name), data };
        match self {
            Self::Call(Outcome::Response { message, data }, Some(activation)) if data.len() <= MAX_WRAPPED_BYTES => {
                let reply =
                    LocatedReply { activation: activation.get(), message: message.into(), data: (&data).into() };
                response(ReservedReply::Located.name(), Payload::encode(&reply))
            }
            Self::Call(outcome, _) => outcome,
            Self::Unresolved(unresolved) => {
                let failure = wire::to_response(&Err(unresolved), &Address::from(""), TopologyHash::default());
                response(ReservedReply::Unresolved.name(), Payload::encode(&failure))
            }
        }
    }

    fn located(data: &Payload) -> Option<Self> {
        let LocatedReply { activation, message, data } = data.decode().ok()?;
        Some(Self::Call(Outcome::Response { message: message.into(), data: data.into() }, activation.try_into().ok()))
    }

    fn unresolved(data: &Payload) -> Option<Self> {
        let response: ActivationResponse = data.decode().ok()?;
        wire::from_response(response).ok()?.err().map(Self::Unresolved)
    }
}

impl From<Outcome> for Answer {
    fn from(outcome: Outcome) -> Self {
        let answer = match &outcome {
            Outcome::Response { message, data } if message == ReservedReply::Located.name() => Self::located(data),
            Outcome::Response { message, data } if message == ReservedReply::Unresolved.name() => {
                Self::unresolved(data)
            }
            _ => return Self::Call(outcome, None),
        };
        answer.unwrap_or_else(|| Self::Call(Outcome::unknown("the owner's answer is malformed"), None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::Reserved;
    use crate::call::ReservedReply;

    fn response(name: &str, data: &'static [u8]) -> Outcome {
        Outcome::Response { message: name.into(), data: data.into() }
    }

    #[test]
    fn messages_keep_their_bytes() {
        assert_eq!(
            [Reserved::ByIdentity.name(), Reserved::IsActive.name(), ReservedReply::Unresolved.name()],
            ["+identity", "+active", "+unresolved"]
        );
        let call =
            CallByIdentity { grain: Some(ClusterIdentity::new("k", "a")), message: "m".into(), data: "d".into() };
        assert_eq!(call.encode_to_vec(), b"\x0a\x06\x0a\x01a\x12\x01k\x12\x01m\x1a\x01d");

        let located = Answer::Call(response("m", b"d"), 7.try_into().ok()).into_outcome();
        let Outcome::Response { message, data } = located else { panic!("{located:?}") };
        assert_eq!((&*message, &*data), ("+located", &b"\x08\x07\x12\x01m\x1a\x01d"[..]));
    }

    #[test]
    fn malformed_answer_is_an_unknown_outcome() {
        for name in [ReservedReply::Located.name(), ReservedReply::Unresolved.name()] {
            let answer = Answer::from(response(name, b"\xff"));
            assert!(matches!(answer, Answer::Call(Outcome::UnknownOutcome { .. }, None)), "{answer:?}");
        }
    }
}
