//! Layer 2: one call to a grain: the message on its way in, the answer on its way back, and the [`ActivationHandle`] that takes it.

mod activation;
mod error;
pub(crate) mod outcome;
pub(crate) mod request_error;
pub(crate) mod reserved;
mod running;
pub(crate) mod storage_error;
pub(crate) mod trace;

use std::time::Duration;

use bytes::Bytes;
use gristmill_messages::{Payload, full_name};
use prost::{Message, Name};
use smol_str::SmolStr;
use tokio::time::Instant;

pub(crate) use self::activation::{
    ActivationHandle, ActivationStatus, Answered, Ended, Envelope, Refused, ReplyTo, Unanswered,
};
pub use self::error::{ErrorCode, GrainError};
pub(crate) use self::reserved::{DELETE, KEYED, KeyedCall, TICKET, WAKE};
pub(crate) use self::running::{Deadline, Earlier, Origin, Running};
use self::trace::w3c;

/// A message that travels with its name, as in a topic: each type with [`prost::Message`] and [`prost::Name`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` needs a name, by which its receivers know it",
    label = "not a message with a name",
    note = "beside `#[derive(Clone, PartialEq, prost::Message)]`, write: \
            impl prost::Name for {Self} {{ const NAME: &str = \"{Self}\"; const PACKAGE: &str = \"app\"; }}"
)]
pub trait NamedMessage: Message + Name {}

#[diagnostic::do_not_recommend]
impl<M: Message + Name> NamedMessage for M {}

/// One message to a grain: a prost message by its full name, not yet decoded.
#[derive(Debug)]
pub struct Call<'a>(&'a Envelope);

/// A call that is not what the grain asked for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// It is another message. The caller sent what this grain does not know.
    #[error("unexpected message {name}")]
    OtherMessage {
        /// The full name of what came.
        name: String,
    },
    /// It is the message by name, but does not decode. The caller's fault.
    #[error("malformed {name}: {source}")]
    Malformed {
        /// The full name.
        name: String,
        /// What prost says.
        source: prost::DecodeError,
    },
}

impl<'a> Call<'a> {
    pub(crate) const fn new(envelope: &'a Envelope) -> Self {
        Self(envelope)
    }

    /// The full name of the message.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.message
    }

    /// Whether the message is an `M`, by its full name.
    #[must_use]
    pub fn is<M: Name>(&self) -> bool {
        self.0.message == full_name::<M>()
    }

    /// The message as an `M`.
    ///
    /// # Errors
    /// It is another message, or it does not decode. Either becomes a [`GrainError`](GrainError) with `?`.
    pub fn decode<M: Message + Name + Default>(&self) -> Result<M, DecodeError> {
        if !self.is::<M>() {
            return Err(DecodeError::OtherMessage { name: self.0.message.to_string() });
        }
        self.decode_unnamed()
    }

    /// The message, whatever its name is.
    #[inline]
    pub(crate) fn decode_unnamed<M: Message + Default>(&self) -> Result<M, DecodeError> {
        self.0.data.decode().map_err(|source| DecodeError::Malformed { name: self.0.message.to_string(), source })
    }

    /// The encoded message.
    #[must_use]
    pub fn data(&self) -> Bytes {
        (&self.0.data).into()
    }

    /// The caller's W3C `traceparent`, as it was sent. None for a call that starts a trace, such as a scheduled one.
    #[must_use]
    pub fn traceparent(&self) -> Option<&str> {
        Some(w3c::split(self.0.origin.trace()).0).filter(|traceparent| !traceparent.is_empty())
    }

    /// The W3C `tracestate` that came with the [`traceparent`](Self::traceparent).
    #[must_use]
    pub fn tracestate(&self) -> Option<&str> {
        Some(w3c::split(self.0.origin.trace()).1).filter(|tracestate| !tracestate.is_empty())
    }

    /// How long the caller still waits; none for a one-way message.
    #[must_use]
    pub fn time_left(&self) -> Option<Duration> {
        self.0.origin.deadline.map(|deadline| deadline.end.saturating_duration_since(Instant::now()))
    }
}

/// A grain's answer: a prost message.
#[derive(Debug, Clone)]
pub struct Reply {
    pub(crate) message: SmolStr,
    pub(crate) data: Payload,
}

impl Reply {
    /// Answers with `message`. Never fails; a `Result` so that a turn can end with it.
    ///
    /// # Errors
    /// None.
    pub fn message<M: Message + Name>(message: &M) -> Result<Self, GrainError> {
        Ok(Self { message: SmolStr::new_static(full_name::<M>()), data: Payload::encode(message) })
    }

    /// Answers with nothing to say: `google.protobuf.Empty`, which is prost's `()`.
    ///
    /// # Errors
    /// None.
    pub fn empty() -> Result<Self, GrainError> {
        Self::message(&())
    }

    /// Answers with an encoded message, given by its full name.
    #[must_use]
    pub fn encoded(name: impl AsRef<str>, data: Bytes) -> Self {
        Self { message: SmolStr::new(name), data: data.into() }
    }

    /// The full name of the message.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.message
    }

    /// The encoded message.
    #[must_use]
    pub fn data(&self) -> Bytes {
        (&self.data).into()
    }
}
