//! Layer 2: the types of a single call: its message, its reply or error, and the [`ActivationHandle`] that receives it.

mod activation;
#[cfg(feature = "serde")]
pub(crate) mod atomic;
pub(crate) mod awaited;
#[cfg(feature = "serde")]
pub(crate) mod blob;
pub(crate) mod by_identity;
#[cfg(feature = "serde")]
pub(crate) mod call_error;
pub(crate) mod classification;
pub(crate) mod demand;
mod error;
#[cfg(feature = "serde")]
pub(crate) mod json;
mod keyed;
pub(crate) mod metadata;
pub(crate) mod other_codes;
pub(crate) mod outcome;
pub(crate) mod parcel;
#[cfg(feature = "serde")]
pub(crate) mod queued_read;
pub(crate) mod request_error;
pub(crate) mod reserved;
mod running;
pub(crate) mod schema;
pub(crate) mod storage_error;
pub(crate) mod trace;

use std::time::Duration;

use bytes::Bytes;
use gristmill_messages::{Payload, full_name};
use prost::{Message, Name};
use smol_str::SmolStr;
use tokio::time::Instant;

pub(crate) use self::activation::{
    ActivationHandle, ActivationStatus, Answered, Ended, Envelope, Refused, ReplyTo, SHED, Unanswered,
};
pub use self::error::{ErrorCode, GrainError};
pub(crate) use self::keyed::KeyedCall;
use self::metadata::{MetadataKey, MetadataValue};
pub(crate) use self::reserved::{Purpose, Reserved, ReservedReply};
pub(crate) use self::running::{CallMode, Deadline, EarlierCommits, Origin, RefusedKey, Running, is_same_activation};
use self::trace::w3c;

/// A protobuf message that is sent with its name, for example to a topic. Implemented for every type that implements
/// [`prost::Message`] and [`prost::Name`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` needs a name by which receivers can identify it",
    label = "not a named message",
    note = "in addition to `#[derive(Clone, PartialEq, prost::Message)]`, write: \
            impl prost::Name for {Self} {{ const NAME: &str = \"{Self}\"; const PACKAGE: &str = \"app\"; }}"
)]
pub trait NamedMessage: Message + Name {}

#[diagnostic::do_not_recommend]
impl<M: Message + Name> NamedMessage for M {}

/// A message received by a grain: the full name of a protobuf message, and its encoded bytes.
#[derive(Debug)]
pub struct Call<'a>(&'a Envelope);

/// The error returned by [`Call::decode`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The caller sent a different message type.
    #[error("unexpected message {name}")]
    OtherMessage {
        /// The full name of the received message.
        name: String,
    },
    /// The message has the expected name, but cannot be decoded.
    #[error("malformed {name}: {source}")]
    Malformed {
        /// The full name of the message.
        name: String,
        /// The error from prost.
        source: prost::DecodeError,
    },
    /// The JSON of a typed topic's message is not a value of the expected type.
    #[error("invalid JSON: {problem}")]
    #[non_exhaustive]
    InvalidJson {
        /// The error from serde.
        problem: String,
    },
}

impl<'a> Call<'a> {
    pub(crate) const fn new(envelope: &'a Envelope) -> Self {
        Self(envelope)
    }

    /// Returns the full name of the message.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.message
    }

    /// Returns whether the message has the full name of `M`.
    #[must_use]
    pub fn is<M: Name>(&self) -> bool {
        self.0.message == full_name::<M>()
    }

    /// Decodes the message as an `M`.
    ///
    /// # Errors
    /// The message has another name or is malformed. `?` converts either error to a [`GrainError`].
    pub fn decode<M: Message + Name + Default>(&self) -> Result<M, DecodeError> {
        if !self.is::<M>() {
            return Err(DecodeError::OtherMessage { name: self.0.message.to_string() });
        }
        self.decode_unnamed()
    }

    /// Decodes the message without checking its name.
    #[inline]
    pub(crate) fn decode_unnamed<M: Message + Default>(&self) -> Result<M, DecodeError> {
        self.0.data.decode().map_err(|source| DecodeError::Malformed { name: self.0.message.to_string(), source })
    }

    /// Returns the encoded message.
    #[must_use]
    pub fn data(&self) -> Bytes {
        (&self.0.data).into()
    }

    pub(crate) const fn envelope(&self) -> &'a Envelope {
        self.0
    }

    /// Returns a value of the call's [metadata](MetadataKey). `None` if it is missing or has another type.
    #[must_use]
    pub fn metadata<T: MetadataValue>(&self, key: MetadataKey<T>) -> Option<T> {
        self.0.origin.metadata.get(key)
    }

    /// Returns the caller's W3C `traceparent` as it was sent, or `None` if the call starts a trace, as a scheduled call
    /// does.
    #[must_use]
    pub fn traceparent(&self) -> Option<&str> {
        Some(w3c::split(self.0.origin.trace()).0).filter(|traceparent| !traceparent.is_empty())
    }

    /// Returns the W3C `tracestate` that came with the [`traceparent`](Self::traceparent).
    #[must_use]
    pub fn tracestate(&self) -> Option<&str> {
        Some(w3c::split(self.0.origin.trace()).1).filter(|tracestate| !tracestate.is_empty())
    }

    /// Returns the time until the caller's deadline, or `None` for a one-way message.
    #[must_use]
    pub fn time_left(&self) -> Option<Duration> {
        self.0.origin.deadline.map(|deadline| deadline.end.saturating_duration_since(Instant::now()))
    }
}

/// A grain's reply: an encoded protobuf message and its full name.
#[derive(Debug, Clone)]
pub struct Reply {
    pub(crate) message: SmolStr,
    pub(crate) data: Payload,
}

impl Reply {
    /// Creates a reply from `message`. Returns a `Result` so that a handler can return it directly.
    ///
    /// # Errors
    /// Never fails.
    pub fn message<M: Message + Name>(message: &M) -> Result<Self, GrainError> {
        Ok(Self { message: SmolStr::new_static(full_name::<M>()), data: Payload::encode(message) })
    }

    /// Creates an empty reply: `google.protobuf.Empty`, which prost maps to `()`.
    ///
    /// # Errors
    /// Never fails.
    pub fn empty() -> Result<Self, GrainError> {
        Self::message(&())
    }

    /// Creates a reply from an encoded message and its full name.
    #[must_use]
    pub fn encoded(name: impl AsRef<str>, data: Bytes) -> Self {
        Self { message: SmolStr::new(name), data: data.into() }
    }

    /// Returns the full name of the message.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.message
    }

    /// Returns the encoded message.
    #[must_use]
    pub fn data(&self) -> Bytes {
        (&self.data).into()
    }
}
